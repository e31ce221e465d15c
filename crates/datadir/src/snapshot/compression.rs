//! Expands snapshots that are compressed with gzip, zstd or zip. The content decides, not the name.
//!
//! bbolt needs random access, so the snapshot is expanded into the temporary directory. That file
//! has no name, so not even a killed process leaves it behind.

use anyhow::{anyhow, bail, ensure};
use flate2::read::{DeflateDecoder, MultiGzDecoder};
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
const BUFFER_BYTES: usize = 128 << 10;
/// The first `HEAD_BYTES` of a bbolt file end in `BOLT_MAGIC`.
const HEAD_BYTES: u64 = 20;
const BOLT_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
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
    let mut magic = [0; 4];
    file.read_at(&mut magic, 0)?;
    let expanded = match magic {
        [0x1f, 0x8b, ..] => copy_snapshot(MultiGzDecoder::new(file), bytes_max)?,
        // pzstd begins with a skippable frame. The decoder refuses windows above 128 MiB.
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
            copy_snapshot(zstd::Decoder::new(file)?, bytes_max)?
        }
        [b'P', b'K', 3, 4] => unzip(file, bytes_max)?,
        [b'a', b'g', b'e', b'-'] => bail!("the file is encrypted: decrypt it with `age -d`"),
        _ => Some(file),
    };
    expanded.ok_or_else(|| {
        anyhow!("the compressed file is damaged or not a snapshot: if it is a tar file, {UNPACK}")
    })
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
        if found.is_none() {
            found = copy_snapshot(content, bytes_max)?;
        } else if snapshot_head(&mut content)?.is_some() {
            bail!("the zip file has several snapshots: {UNPACK}");
        }
    }
    bail!("the zip file has more than {ZIP_ENTRIES_MAX} entries: {UNPACK}")
}

/// Copies `content` to a temporary file; `None` if it doesn't begin like a snapshot.
fn copy_snapshot(mut content: impl Read, bytes_max: u64) -> anyhow::Result<Option<File>> {
    let Some(head) = snapshot_head(&mut content)? else {
        return Ok(None);
    };
    let mut content = head.as_slice().chain(content);
    let mut copy = tempfile::tempfile().map_err(no_space)?;
    let space = usable_bytes(&copy);
    let (mut buffer, mut bytes) = (vec![0; BUFFER_BYTES], 0);
    loop {
        let read = content.read(&mut buffer).map_err(damaged)?;
        if read == 0 {
            return Ok(Some(copy));
        }
        bytes += read as u64;
        ensure!(
            bytes <= bytes_max,
            "the file expands to more than {bytes_max} bytes: {UNPACK}"
        );
        if bytes > space {
            bail!(NoSpace(format!(
                "it needs more than {space} bytes, {FREE_PERCENT_MAX} % of the free space"
            )));
        }
        copy.write_all(&buffer[..read]).map_err(no_space)?;
    }
}

/// Reads the first bytes; `None` if they are not those of a snapshot.
fn snapshot_head(content: &mut impl Read) -> anyhow::Result<Option<Vec<u8>>> {
    let mut head = Vec::new();
    content
        .take(HEAD_BYTES)
        .read_to_end(&mut head)
        .map_err(damaged)?;
    Ok(head.ends_with(&BOLT_MAGIC).then_some(head))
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
    match error.to_string().contains("too much memory") {
        true => anyhow!("the file needs a zstd window of more than 128 MiB: {UNPACK}"),
        false => anyhow!("the compressed file is cut or damaged ({error}): use another copy"),
    }
}

fn no_space(error: impl Display) -> NoSpace {
    NoSpace(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Seek as _;

    /// Each has the head of a snapshot, followed by 1,000 times `x`.
    const FILES: [&[u8]; 4] = [
        include_bytes!("../../corpus/compression/gzip"),
        include_bytes!("../../corpus/compression/zstd"),
        include_bytes!("../../corpus/compression/zip"),
        include_bytes!("../../corpus/compression/zip64-streamed"),
    ];

    fn content() -> Vec<u8> {
        [&[0; 16][..], &BOLT_MAGIC, &[b'x'; 1000]].concat()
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
    fn an_encrypted_file_is_not_called_damaged() {
        assert!(refusal(b"age-encryption.org/v1\n").contains("age -d"));
    }

    #[test]
    fn a_file_must_have_exactly_one_snapshot() {
        let zeros = zstd::encode_all(&[0; 1000][..], 1).unwrap();
        assert!(refusal(&zeros).contains("not a snapshot"));
        let two = include_bytes!("../../corpus/compression/zip-two-snapshots");
        assert!(refusal(two).contains("several snapshots"));
    }
}
