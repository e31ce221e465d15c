//! Compiles the rate limiter, the listeners and the functions that RocksDB's C interface lacks.

const SOURCES: [&str; 3] = [
    "src/backend/disk_rate.cc",
    "src/backend/rocks/files.cc",
    "src/backend/rocks/incomplete_blobs.cc",
];

fn main() {
    let rocksdb = std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR");
    let rocksdb = rocksdb.expect("librocksdb-sys exports its directory");
    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
    }
    cc::Build::new()
        .cpp(true)
        .std("c++20")
        .warnings(false)
        // Release builds of RocksDB have no type information for a subclass to refer to.
        .flag("-fno-rtti")
        .define("NDEBUG", None)
        .include(format!("{rocksdb}/rocksdb/include"))
        .files(SOURCES)
        .compile("rocksdb_extensions");
}
