//! The server doesn't depend on the C++ library of the machine that built it.

use std::path::Path;
use sternpost_conformance::command::run;
use sternpost_conformance::{binaries, skip};

#[test]
fn the_server_contains_libstdcxx_and_what_that_needs_from_a_new_glibc() {
    let archive = run(Path::new("cc"), &["-print-file-name=libstdc++.a"]).answer;
    if !Path::new(archive.trim()).is_file() {
        return skip("libstdc++.a is not installed");
    }
    let server = binaries::sternpost().display().to_string();
    let symbols = run(Path::new("nm"), &["--dynamic", "--undefined-only", &server]).answer;
    assert!(symbols.contains("@GLIBC_"), "{symbols}");
    for name in ["@GLIBCXX_", "@CXXABI_", "arc4random@"] {
        assert!(!symbols.contains(name), "{name} is in {symbols}");
    }
}
