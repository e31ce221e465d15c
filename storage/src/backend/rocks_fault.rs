//! Converts RocksDB's errors to faults that name the affected file and tell the
//! operator what to do.

use crate::error::Fault;
use std::path::Path;

/// The prefix of RocksDB's errors for ENOSPC.
const NO_SPACE: &str = "IO error: No space left on device";
/// The end of the text for EDQUOT, whose beginning and case depend on the C library.
const NO_QUOTA: &str = "quota exceeded";
/// The prefix of RocksDB's errors for ENOENT.
const NO_FILE: &str = "IO error: No such file or directory";
/// The prefix of RocksDB's errors for corrupt data.
const CORRUPTION: &str = "Corruption";
/// RocksDB appends this text, with the manifest's path between the two parts, to every error that
/// occurs while it opens a store. The damage may be in the manifest, or in a file that the manifest
/// lists.
const MANIFEST_HINT: (&str, &str) = ("  The file ", " may be corrupted.");
/// The error for a damaged properties block of a table file. RocksDB doesn't say which file.
const TABLE_PROPERTIES: &str = "properties unsorted";

/// Converts a RocksDB error to a `Fault`.
pub(super) fn fault(error: rocksdb::Error) -> Fault {
    classify(error.into_string())
}

/// Treats a user's exhausted quota as a full disk. That suits only files outside of the database,
/// because RocksDB can't resume after this error.
pub(super) fn quota_as_full_disk(fault: Fault) -> Fault {
    match fault {
        Fault::Backend(text) if text.to_lowercase().contains(NO_QUOTA) => Fault::DiskFull(text),
        other => other,
    }
}

fn classify(mut text: String) -> Fault {
    if text.starts_with(NO_SPACE) {
        return Fault::DiskFull(text);
    }
    if text.starts_with(CORRUPTION) || text.starts_with(NO_FILE) && text.contains("/MANIFEST-") {
        if let Some((what, list)) = text.split_once(MANIFEST_HINT.0) {
            let list = list.trim_end().trim_end_matches(MANIFEST_HINT.1);
            text = match what.contains(".sst") {
                // A manifest whose end is damaged lists files that were deleted later.
                true if what.contains(NO_FILE) => format!("{what}, although {list} lists it"),
                true => what.to_owned(),
                false if what.contains(TABLE_PROPERTIES) => {
                    format!("{what}, in one of the .sst files that {list} lists")
                }
                false => format!("{what}, in {list} or in one of the files that it lists"),
            };
        }
        return Fault::DamagedFiles(text.trim_end_matches(['.', ' ']).to_owned());
    }
    Fault::Backend(text)
}

/// Like [`fault`], but adds the directory of the store if the error doesn't name a file in that
/// directory. Errors can lack that path while a store is being opened, and when RocksDB's message
/// says only "a directory".
pub(super) fn fault_in(store: &Path, error: rocksdb::Error) -> Fault {
    fault_of_text(store, error.into_string())
}

/// Like [`fault_in`], for errors from RocksDB functions that the `rocksdb` crate doesn't wrap.
pub(super) fn fault_of_text(store: &Path, text: String) -> Fault {
    classify(with_path(store, text))
}

fn with_path(store: &Path, text: String) -> String {
    let place = store.display().to_string();
    if text.contains(&place) {
        return text;
    }
    // RocksDB never says which blob file contains a damaged value.
    let file = if text.contains("Blob") || text.contains("blob") {
        "a .blob file of "
    } else {
        ""
    };
    format!("{}, in {file}{place}", text.trim_end_matches(['.', ' ']))
}

/// Fails if the file `CURRENT` is missing in an existing store. RocksDB would
/// otherwise create a new, empty database.
pub(super) fn check_current(store: &Path) -> Result<(), Fault> {
    let current = store.join("CURRENT");
    if current.exists() {
        return Ok(());
    }
    let io = |error| Fault::Backend(format!("{}: {error}", store.display()));
    for entry in std::fs::read_dir(store).map_err(io)? {
        let name = entry.map_err(io)?.file_name();
        if name.to_string_lossy().ends_with(".sst") {
            return Err(Fault::MissingFile {
                path: current.display().to_string(),
                existing: name.display().to_string(),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ADVICE;

    /// When RocksDB opens a damaged store, it blames the manifest, even if another file is damaged.
    /// Our message must name the right file and tell the operator what to do.
    #[test]
    fn corruption_errors_name_the_file_and_the_remedy() {
        let mismatch = "Corruption: block checksum mismatch in /d/000102.sst offset 26240";
        let text = format!("{mismatch}  The file /d/MANIFEST-000116 may be corrupted.");
        assert_eq!(
            classify(text).to_string(),
            format!("storage engine: {mismatch}. {ADVICE}")
        );
        let text = "Corruption: checksum mismatch  The file /d/MANIFEST-000116 may be corrupted.";
        let message = classify(text.to_owned()).to_string();
        let expected =
            "checksum mismatch, in /d/MANIFEST-000116 or in one of the files that it lists. Put";
        assert!(message.contains(expected), "{message}");
        let message = classify(text.replace("checksum mismatch", TABLE_PROPERTIES)).to_string();
        assert!(message.contains("in one of the .sst files"), "{message}");
    }

    #[test]
    fn a_missing_table_names_the_manifest_too() {
        let text = format!(
            "Corruption: {NO_FILE}: /d/000128.sst  The file /d/MANIFEST-000135 may be corrupted."
        );
        let message = classify(text).to_string();
        assert!(
            message.contains("/d/000128.sst, although /d/MANIFEST-000135 lists it"),
            "{message}"
        );
    }

    #[test]
    fn a_missing_manifest_names_the_remedy() {
        let text = format!("{NO_FILE}: While opening a file: /d/MANIFEST-000005");
        assert!(classify(text).to_string().ends_with(ADVICE));
    }

    /// Some of RocksDB's errors name no path, only "a directory". Without the path of the store,
    /// the last log line would not say which disk has failed.
    #[test]
    fn errors_without_a_path_get_the_store_directory() {
        let with_path = |text: &str| with_path(Path::new("/d"), text.to_owned());
        assert_eq!(
            with_path("IO error: While fsync: a directory: Input/output error"),
            "IO error: While fsync: a directory: Input/output error, in /d"
        );
        assert_eq!(
            with_path("Corruption: Blob CRC mismatch"),
            "Corruption: Blob CRC mismatch, in a .blob file of /d"
        );
        let named = "IO error: While fdatasync: /d/000011.sst: Input/output error";
        assert_eq!(with_path(named), named);
    }

    #[test]
    fn a_full_disk_is_not_damage() {
        let text = "IO error: No space left on device: While appending to file: /d/000011.sst";
        let fault = classify(text.to_owned());
        assert!(matches!(fault, Fault::DiskFull(_)), "{fault}");
        let fault = classify("IO error: While fdatasync: /d/000011.sst: Input/output error".into());
        assert!(matches!(fault, Fault::Backend(_)), "{fault}");
    }

    /// RocksDB creates an empty database if `CURRENT` is missing. The member would then serve an
    /// empty store, or rebuild the state from an incomplete log.
    #[test]
    fn a_store_without_its_current_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        check_current(dir.path()).unwrap();
        std::fs::write(dir.path().join("000007.sst"), "").unwrap();
        let message = check_current(dir.path()).unwrap_err().to_string();
        assert!(
            message.contains("CURRENT: file is missing, but 000007.sst exists"),
            "{message}"
        );
        std::fs::write(dir.path().join("CURRENT"), "").unwrap();
        check_current(dir.path()).unwrap();
    }
}
