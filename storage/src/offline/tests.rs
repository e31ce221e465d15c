use super::*;
use crate::{
    backend::{Backend as _, Rocks, WriteBatch},
    fixture::{self, Store, noise, text},
    ids::Revision,
    schema::rows,
};
use std::{fs, path::PathBuf};

/// A closed store with rows of each kind.
fn store() -> (tempfile::TempDir, StorageOptions) {
    let mut store = Store::rocks();
    store.grant(7);
    for number in 0..200 {
        let value = text(&noise(500, number));
        store.put(&format!("key-{}", number % 50), &value);
    }
    store.put_lease("leased", "value", 7);
    store.put("large", &"x".repeat(rows::LARGE_VALUE_BYTES));
    store.delete("key-1", "");
    store.compact(100).unwrap();
    store.machine.flusher().flush().unwrap();
    let directory = store.directory.take().unwrap();
    drop(store);
    let options = fixture::options(directory.path());
    (directory, options)
}

fn checked(options: &StorageOptions) -> Result<CheckedStore, Fault> {
    check(options, &mut |_| ())
}

#[test]
fn an_intact_store_passes_a_full_check() {
    let (_directory, options) = store();
    let mut bytes = 0;
    let found = check(&options, &mut |row| bytes += row).unwrap();
    assert_eq!((found.keys, found.installed), (51, None));
    assert!(found.events > found.keys && bytes > 100_000);
    let machine = StateMachine::open(&options).unwrap();
    let view = machine.read_handle().view();
    assert_eq!(
        (found.applied, found.digest),
        (view.applied(), view.state_digest())
    );
    assert_eq!(found.revision, view.revision());
}

#[test]
fn a_missing_or_extra_row_is_detected() {
    let newest =
        |key: &str| rows::log_key(Revision::new(if key == "large" { 203 } else { 202 }, 0));
    let (directory, options) = store();
    drop(directory);
    assert!(checked(&options).is_err(), "there is no store any more");
    for (family, key, row) in [
        (Family::Cur, b"large".to_vec(), None),
        (Family::Log, newest("large").to_vec(), None),
        (Family::Log, newest("leased").to_vec(), None),
        (
            Family::Meta,
            meta::lease_key(crate::LeaseId(7), b"leased"),
            None,
        ),
        (Family::Cur, b"more".to_vec(), Some(b"nonsense")),
    ] {
        let (_directory, options) = store();
        checked(&options).unwrap();
        let rocks = Rocks::open(&options).unwrap();
        let mut batch = WriteBatch::default();
        match row {
            Some(row) => drop(batch.put(family, &key, row)),
            None => batch.delete(family, &key),
        }
        rocks.write(&batch).unwrap();
        rocks.flush().unwrap();
        drop(rocks);
        let fault = checked(&options).unwrap_err();
        assert!(
            matches!(fault, Fault::Corrupt { .. }),
            "{family:?} {key:?}: {fault}"
        );
    }
}

#[test]
fn a_flipped_bit_is_found_wherever_it_is() {
    let (directory, options) = store();
    let tables = fs::read_dir(directory.path()).unwrap();
    let tables = tables.map(|entry| entry.unwrap().path());
    let tables: Vec<PathBuf> = tables
        .filter(|path| path.extension().is_some_and(|it| it == "sst"))
        .collect();
    assert!(!tables.is_empty());
    for table in tables {
        let intact = fs::read(&table).unwrap();
        for part in 1..8 {
            let mut bytes = intact.clone();
            bytes[intact.len() * part / 8] ^= 1;
            fs::write(&table, bytes).unwrap();
            let fault = checked(&options).unwrap_err().to_string();
            assert!(
                fault.contains(".sst"),
                "{part}/8 of {}: {fault}",
                table.display()
            );
        }
        fs::write(&table, intact).unwrap();
    }
    checked(&options).unwrap();
}

#[test]
fn defragmenting_reclaims_the_space_of_compacted_rows() {
    let (_directory, options) = store();
    let intact = checked(&options).unwrap();
    let (before, after) = defragment(&options).unwrap();
    assert!(after < before, "{before} to {after}");
    let found = checked(&options).unwrap();
    assert!(found.events < intact.events);
    assert_eq!((found.applied, found.keys), (intact.applied, intact.keys));
    defragment(&options).unwrap();
}

#[test]
fn defragmenting_leaves_no_replaced_files() {
    let (_directory, options) = store();
    // A store may contain replaced files that RocksDB has renamed, but not deleted.
    let replaced = ["000900.blob.trash", "000901.sst.trash"].map(|name| options.path.join(name));
    for path in &replaced {
        let file = std::fs::File::create(path).unwrap();
        file.set_len(1 << 30).unwrap();
    }
    defragment(&options).unwrap();
    assert!(!replaced.iter().any(|path| path.exists()));
}
