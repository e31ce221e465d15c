//! Expands snapshots that are compressed with gzip, zstd or zip. The content decides, not the name.
//!
//! bbolt needs random access, so the snapshot is expanded into the temporary directory. That file
//! has no name, so not even a killed process leaves it behind.

use super::{
    frames::{Codec, Frames},
    packing::{HEAD_BYTES, Packed, ZIP_MAGIC, is_bolt},
};
use anyhow::{anyhow, bail, ensure};
use flate2::read::DeflateDecoder;
use rawzip::{CompressionMethod, RECOMMENDED_BUFFER_SIZE, ZipArchive};
use std::{
    env,
    fmt::Display,
    fs::File,
    io::{Read, Write as _},
    os::unix::fs::FileExt as _,
};

/// The most that a snapshot may expand to, even if there is more space.
const BYTES_MAX: u64 = 1 << 40;
/// The share of the free space that a snapshot may take. A member may be running on the same disk.
const FREE_PERCENT_MAX: u64 = 90;
/// The most entries in a zip file. Some tools put a few small files next to the snapshot.
const ZIP_ENTRIES_MAX: usize = 64;
/// Holds both meta pages of a bbolt file, with pages of up to 64 KiB.
const BUFFER_BYTES: usize = 128 << 10;
/// A copy of a member's database is longer than its header says, because bbolt grows the file in
/// advance: by 16 MiB, or on Windows to at most twice its size.
const UNUSED_BYTES_MIN: u64 = 32 << 20;
const UNPACK: &str = "unpack it, and name the snapshot";

/// The temporary directory can't take an expanded snapshot. The snapshot itself may be intact.
#[derive(Debug, thiserror::Error)]
#[error(
    "can't expand it in {dir}: {0}; set TMPDIR to a writable directory with space for the snapshot",
    dir = env::temp_dir().display()
)]
pub struct NoSpace(String);

/// Returns a file that isn't compressed: `file` itself, or its expanded content.
pub fn expand(file: File) -> anyhow::Result<File> {
    expand_up_to(file, BYTES_MAX)
}

pub(super) fn expand_up_to(file: File, bytes_max: u64) -> anyhow::Result<File> {
    let mut head = [0; HEAD_BYTES];
    file.read_at(&mut head, 0)?;
    if let Some(packed) = Packed::of(&head) {
        bail!("the file is {packed}");
    }
    if head.starts_with(ZIP_MAGIC) {
        let found = unzip(file, bytes_max)?;
        return found.ok_or_else(|| anyhow!("the zip file has no plain snapshot: {UNPACK}"));
    }
    if Codec::of(&head).is_none() {
        return Ok(file);
    }
    let mut content = Frames::new(file)?;
    let head = read_head(&mut content)?;
    match Packed::of(&head) {
        Some(packed) => bail!("the decompressed file is {packed}"),
        None if is_bolt(&head) => copy_snapshot(head, content, bytes_max),
        None => bail!("the compressed file is damaged or not a snapshot: {UNPACK}"),
    }
}

/// Expands the only snapshot in a zip file. The names of the entries are never used.
fn unzip(file: File, bytes_max: u64) -> anyhow::Result<Option<File>> {
    let mut buffer = vec![0; RECOMMENDED_BUFFER_SIZE];
    let archive = ZipArchive::from_file(file, &mut buffer).map_err(damaged)?;
    let mut entries = archive.entries(&mut buffer);
    let mut found = None;
    for _ in 0..=ZIP_ENTRIES_MAX {
        let Some(header) = entries.next_entry().map_err(damaged)? else {
            return Ok(found);
        };
        ensure!(
            !header.flags().is_encrypted(),
            "the zip file has a password: {UNPACK}"
        );
        let entry = archive.get_entry(header.wayfinder()).map_err(damaged)?;
        let content: Box<dyn Read> = match header.compression_method() {
            CompressionMethod::STORE => Box::new(entry.reader()),
            CompressionMethod::DEFLATE => Box::new(DeflateDecoder::new(entry.reader())),
            method => bail!("the zip file uses the method {method}: {UNPACK}"),
        };
        let mut content = entry.verifying_reader(content);
        let head = read_head(&mut content)?;
        if is_bolt(&head) {
            ensure!(
                found.is_none(),
                "the zip file has several snapshots: {UNPACK}"
            );
            found = Some(copy_snapshot(head, content, bytes_max)?);
        }
    }
    bail!("the zip file has more than {ZIP_ENTRIES_MAX} entries: {UNPACK}")
}

/// Copies `head` and `rest` to a temporary file, but not much more than the snapshot's header declares.
fn copy_snapshot(mut head: Vec<u8>, mut rest: impl Read, bytes_max: u64) -> anyhow::Result<File> {
    let mut meta_pages = rest.by_ref().take(BUFFER_BYTES as u64);
    meta_pages.read_to_end(&mut head).map_err(damaged)?;
    let declared = sternpost_bolt::declared_bytes(&head).unwrap_or(0);
    let plausible = declared.saturating_add(declared.max(UNUSED_BYTES_MIN));
    let mut copy = tempfile::tempfile().map_err(no_space)?;
    let space = usable_bytes(&copy);
    let check = |bytes: u64| {
        ensure!(
            bytes <= plausible,
            "the file expands far beyond the {declared} bytes that its header declares: {UNPACK}"
        );
        ensure!(
            bytes <= bytes_max,
            "the file expands to more than {bytes_max} bytes: {UNPACK}"
        );
        ensure!(
            bytes <= space,
            NoSpace(format!(
                "it needs more than {space} bytes, {FREE_PERCENT_MAX} % of the free space"
            ))
        );
        anyhow::Ok(())
    };
    check(declared)?;
    let mut content = head.as_slice().chain(rest);
    let (mut buffer, mut bytes) = (vec![0; BUFFER_BYTES], 0);
    loop {
        let read = content.read(&mut buffer).map_err(damaged)?;
        if read == 0 {
            return Ok(copy);
        }
        bytes += read as u64;
        check(bytes)?;
        copy.write_all(&buffer[..read]).map_err(no_space)?;
    }
}

/// Reads the bytes that show the format.
fn read_head(content: &mut impl Read) -> anyhow::Result<Vec<u8>> {
    let mut head = Vec::new();
    let read = content.take(HEAD_BYTES as u64).read_to_end(&mut head);
    read.map_err(damaged)?;
    Ok(head)
}

/// How much a new file may grow. Some file systems report no size.
fn usable_bytes(file: &File) -> u64 {
    match rustix::fs::fstatvfs(file) {
        Ok(it) if it.f_blocks > 0 => {
            it.f_bavail.saturating_mul(it.f_frsize) / 100 * FREE_PERCENT_MAX
        }
        _ => u64::MAX,
    }
}

fn damaged(error: impl Display) -> anyhow::Error {
    // zstd's errors have no type. This one comes from an intact file of `zstd --long=28` or more.
    if error.to_string().contains("too much memory") {
        anyhow!("the file needs a zstd window of more than 128 MiB: {UNPACK}")
    } else {
        anyhow!("the compressed file is cut or damaged ({error}): use another copy")
    }
}

fn no_space(error: impl Display) -> NoSpace {
    NoSpace(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use std::io::Seek as _;
    use sternpost_bolt::Writer;

    /// Each has the head of a snapshot, followed by 1,000 times `x`.
    const FILES: [&[u8]; 4] = [
        include_bytes!("../../corpus/compression/gzip"),
        include_bytes!("../../corpus/compression/zstd"),
        include_bytes!("../../corpus/compression/zip"),
        include_bytes!("../../corpus/compression/zip64-streamed"),
    ];

    fn content() -> Vec<u8> {
        [&[0; 16][..], b"\xed\xda\x0c\xed", &[b'x'; 1000]].concat()
    }

    /// A database with a value of this size.
    fn database(value_bytes: usize) -> Vec<u8> {
        let fill = |mut writer: Writer| {
            writer.bucket(b"key").unwrap();
            writer.put(b"a", &vec![0; value_bytes]).unwrap();
            (writer.finish().unwrap(), writer.take())
        };
        fill(Writer::writing(fill(Writer::measuring()).0)).1
    }

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        zstd::encode_all(bytes, 1).unwrap()
    }

    fn expanded(bytes: &[u8], bytes_max: u64) -> anyhow::Result<Vec<u8>> {
        let (file, mut content) = (tempfile::tempfile()?, Vec::new());
        file.write_all_at(bytes, 0)?;
        let mut file = expand_up_to(file, bytes_max)?;
        file.rewind()?;
        file.read_to_end(&mut content)?;
        Ok(content)
    }

    fn refusal(bytes: &[u8]) -> String {
        expanded(bytes, BYTES_MAX).unwrap_err().to_string()
    }

    #[test]
    fn a_file_expands_up_to_the_limit() {
        for file in FILES {
            assert_eq!(expanded(file, 1020).unwrap(), content());
            let refused = expanded(file, 1019).unwrap_err().to_string();
            assert!(refused.contains("more than 1019 bytes"), "{refused}");
        }
        // Parallel compressors write several frames.
        for file in &FILES[..2] {
            assert_eq!(
                expanded(&file.repeat(2), 2040).unwrap(),
                content().repeat(2)
            );
        }
    }

    #[test]
    fn no_cut_or_changed_file_expands_to_other_content() {
        for file in FILES {
            for at in 4..file.len() {
                assert!(refusal(&file[..at]).contains("cut or damaged"), "{at}");
                let mut changed = file.to_vec();
                changed[at] ^= 1;
                let found = expanded(&changed, BYTES_MAX).ok();
                assert!(found.is_none_or(|it| it == content()), "{at}");
            }
        }
    }

    #[test]
    fn a_large_window_is_refused_but_not_called_damage() {
        let mut file = FILES[1].to_vec();
        // The window descriptor: 2 to the power of 10 + 20.
        file[5] = 20 << 3;
        assert!(refusal(&file).contains("128 MiB"));
    }

    #[test]
    fn bytes_after_the_last_frame_are_ignored() {
        for file in FILES {
            for trailer in [&[0; 10240][..], b"pod \"backup\" deleted\n", b"\n"] {
                let found = expanded(&[file, trailer].concat(), BYTES_MAX);
                assert_eq!(found.unwrap(), content());
            }
        }
    }

    #[test]
    fn a_file_expands_only_as_far_as_its_header_allows() {
        let (database, mebibyte) = (database(1), zstd(&[0; 1 << 20]));
        let longer_by = |mebibytes| [zstd(&database), mebibyte.repeat(mebibytes)].concat();
        let of_a_member = expanded(&longer_by(17), BYTES_MAX).unwrap();
        assert_eq!(of_a_member.len(), database.len() + (17 << 20));
        let refused = refusal(&longer_by(33));
        let why = format!("beyond the {} bytes that its header", database.len());
        assert!(refused.contains(&why), "{refused}");
    }

    #[test]
    fn a_header_above_the_limit_is_refused_before_the_rest_is_expanded() {
        let beginning = zstd(&database(1 << 20)[..8192]);
        let refused = expanded(&beginning, 1 << 20).unwrap_err().to_string();
        assert!(refused.contains("expands to more than"), "{refused}");
    }

    #[test]
    fn other_formats_are_named_with_their_command() {
        let tar = [&[b'a'; 257][..], b"ustar"].concat();
        for (file, command) in [
            (&b"age-encryption.org/v1\n"[..], "`age -d"),
            (b"-----BEGIN AGE ENCRYPTED FILE-----\n", "`age -d"),
            (b"\xfd7zXZ\0\0", "`xz -d"),
            (b"BZh91AY&SY", "`bzip2 -d"),
            (b"\x04\x22\x4d\x18", "`lz4 -d"),
            (&tar, "`tar -x"),
            (STANDARD.encode(content()).as_bytes(), "`base64 -d"),
            (STANDARD.encode(FILES[2]).as_bytes(), "`base64 -d"),
        ] {
            for refused in [refusal(file), refusal(&zstd(file))] {
                let is_named = refused.contains(command) && !refused.contains("damaged");
                assert!(is_named, "{refused}");
            }
        }
    }

    #[test]
    fn a_file_must_have_exactly_one_snapshot() {
        assert!(refusal(&zstd(&[0; 1000])).contains("not a snapshot"));
        let two = include_bytes!("../../corpus/compression/zip-two-snapshots");
        assert!(refusal(two).contains("several snapshots"));
    }
}
