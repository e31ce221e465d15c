//! Compiles the rate limiter, the listeners and the functions that RocksDB's C interface lacks.

const SOURCES: [&str; 5] = [
    "src/backend/checksums.cc",
    "src/backend/disk_rate.cc",
    "src/backend/long_keys.cc",
    "src/backend/rocks/files.cc",
    "src/backend/rocks/incomplete_blobs.cc",
];

fn main() {
    let rocksdb = std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR");
    let rocksdb = rocksdb.expect("librocksdb-sys exports its directory");
    let originals = handles(&format!("{rocksdb}/rocksdb/db/c.cc"));
    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
        for copy in handles(source) {
            assert!(
                originals.contains(&copy),
                "{source} repeats a struct of RocksDB's db/c.cc that has changed there: {copy}"
            );
        }
    }
    cc::Build::new()
        .cpp(true)
        .std("c++23")
        .warnings(false)
        // Release builds of RocksDB have no type information for a subclass to refer to.
        .flag("-fno-rtti")
        .define("NDEBUG", None)
        .include(format!("{rocksdb}/rocksdb/include"))
        .files(SOURCES)
        .compile("rocksdb_extensions");
}

/// The definitions of the C interface's private structs in a file, without comments, namespaces and
/// white space.
fn handles(path: &str) -> Vec<String> {
    let text = std::fs::read_to_string(path).expect("the C++ source is readable");
    let definitions = text.split("\nstruct rocksdb_").skip(1);
    let bodies = definitions.filter_map(|rest| Some(rest.split_once("\n};")?.0));
    let code = |line: &str| line.split('/').next().unwrap_or(line).replace(' ', "");
    bodies
        .map(|body| body.replace("rocksdb::", "").lines().map(code).collect())
        .collect()
}
