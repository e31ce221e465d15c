//! Temporary directories, which may hold decrypted data.
//!
//! Only their owner can enter them. They are removed on drop, and before a signal ends the process.
//! No process can act on SIGKILL, so each new directory also removes those that no process uses.

use parking_lot::{Mutex, MutexGuard};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM},
    flag, low_level,
};
use std::{
    env,
    fs::{self, File, Permissions},
    io::{self, Read as _},
    os::unix::{
        fs::{MetadataExt as _, PermissionsExt as _},
        net::UnixStream,
    },
    path::{Path, PathBuf},
    process,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
};

const PREFIX: &str = "sternpost-scratch-";
/// A removal fails if another thread creates a file in the directory meanwhile.
const REMOVAL_ATTEMPTS: usize = 100;

/// The directories of this process; `None` until the signals are handled.
static DIRECTORIES: Mutex<Option<Vec<PathBuf>>> = Mutex::new(None);

/// A private directory in `TMPDIR`.
pub struct Scratch {
    path: PathBuf,
    /// Its lock tells other processes that the directory is in use.
    _handle: File,
}

impl Scratch {
    /// Creates a directory. From then on, the signals that stop a command end the process, so a
    /// process that must shut down in order can't use this type.
    pub fn new() -> io::Result<Self> {
        let parent = env::temp_dir();
        Self::within(&parent).map_err(|error| {
            let text = format!(
                "{}: {error}; set TMPDIR to a writable directory with space for the data",
                parent.display()
            );
            io::Error::new(error.kind(), text)
        })
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn within(parent: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            // A failure leaves the directory as private as it was.
            let _ = remove_if_abandoned(&entry);
        }
        let mut directories = DIRECTORIES.lock();
        if directories.is_none() {
            handle_signals()?;
        }
        let paths = directories.get_or_insert_default();
        let created = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let handle = File::open(created.path())?;
        // Where directories can't be locked, no other process gets the lock either.
        let _ = handle.lock();
        let path = created.keep();
        paths.push(path.clone());
        Ok(Self {
            path,
            _handle: handle,
        })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let mut directories = DIRECTORIES.lock();
        remove(&self.path);
        if let Some(paths) = directories.as_mut() {
            paths.retain(|it| *it != self.path);
        }
    }
}

/// Lets `work` finish before a signal ends the process, once a [`Scratch`] has been created. `work`
/// must not create or drop one.
pub fn uninterrupted<T>(work: impl FnOnce() -> T) -> T {
    let directories = DIRECTORIES.lock();
    let result = work();
    MutexGuard::unlock_fair(directories);
    result
}

/// Removes a directory that a killed process of this user has left. An empty one may be so new that
/// it is not locked yet.
fn remove_if_abandoned(entry: &fs::DirEntry) -> io::Result<()> {
    if !entry.file_name().to_string_lossy().starts_with(PREFIX) {
        return Ok(());
    }
    let (path, found) = (entry.path(), entry.metadata()?);
    if !found.is_dir() || found.uid() != rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    let handle = File::open(&path)?;
    if handle.try_lock().is_ok() && fs::read_dir(&path)?.next().is_some() {
        fs::remove_dir_all(&path)?;
    }
    Ok(())
}

fn handle_signals() -> io::Result<()> {
    let (mut wakes, sender) = UnixStream::pair()?;
    let received = Arc::new(AtomicUsize::new(0));
    let last = received.clone();
    let thread = thread::Builder::new().name("scratch".to_owned());
    thread.spawn(move || {
        if wakes.read_exact(&mut [0]).is_ok() {
            end_by(last.load(SeqCst) as i32);
        }
    })?;
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        if !is_ignored(signal) {
            flag::register_usize(signal, received.clone(), signal as usize)?;
            low_level::pipe::register(signal, sender.try_clone()?)?;
        }
    }
    Ok(())
}

/// Whether the process was started with a signal ignored, as `nohup` does.
#[expect(unsafe_code, reason = "rustix can't read a signal's action")]
fn is_ignored(signal: i32) -> bool {
    // SAFETY: all zeros are a valid `sigaction`, and without a new action the call only reads.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Removes all directories, and lets the signal end the process. The lock is never released, so no
/// other thread creates a directory, or exits before the removal has finished.
fn end_by(signal: i32) {
    let directories = DIRECTORIES.lock();
    for path in directories.iter().flatten() {
        remove(path);
    }
    // The kernel delivers no fatal signal to the first process of a container.
    if process::id() != 1 {
        let _ = low_level::emulate_default_handler(signal);
    }
    low_level::exit(128 + signal)
}

fn remove(path: &Path) {
    for _ in 0..REMOVAL_ATTEMPTS {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_private_and_lasts_only_while_it_is_used() {
        let parent = tempfile::tempdir().unwrap();
        let [abandoned, other] = [format!("{PREFIX}killed"), "other".to_owned()].map(|name| {
            let path = parent.path().join(name);
            fs::create_dir(&path).unwrap();
            fs::write(path.join("data"), "").unwrap();
            path
        });
        let first = Scratch::within(parent.path()).unwrap();
        let file = first.path().join("data");
        fs::write(&file, "").unwrap();
        assert_eq!(fs::metadata(first.path()).unwrap().mode() & 0o777, 0o700);
        drop(Scratch::within(parent.path()).unwrap());
        assert!(file.exists() && other.exists() && !abandoned.exists());
        drop(first);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
    }
}
