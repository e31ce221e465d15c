//! Runs libFuzzer inside the test binary. `scripts/fuzz.sh` builds the tests with coverage
//! instrumentation and starts this test.

#![expect(unsafe_code, reason = "libFuzzer has only a C interface")]

use super::TARGETS;
use std::{
    env,
    ffi::{CString, c_char, c_int},
    sync::OnceLock,
};

/// Environment variable with a target's name and libFuzzer's arguments, separated by spaces.
const VARIABLE: &str = "STERNPOST_FUZZ";

static TARGET: OnceLock<super::Target> = OnceLock::new();

type Callback = unsafe extern "C" fn(*const u8, usize) -> c_int;

unsafe extern "C" {
    fn LLVMFuzzerRunDriver(
        count: *mut c_int,
        arguments: *mut *mut *mut c_char,
        callback: Callback,
    ) -> c_int;
}

/// The function to which `libfuzzer_sys` passes each input.
#[allow(improper_ctypes_definitions, reason = "both sides are Rust")]
#[unsafe(no_mangle)]
extern "C" fn rust_fuzzer_test_input(input: &[u8]) -> i32 {
    TARGET.get().expect("a target was selected")(input);
    0
}

unsafe extern "C" fn input(bytes: *const u8, length: usize) -> c_int {
    // SAFETY: libFuzzer passes a pointer to `length` bytes that are valid during the call.
    unsafe { libfuzzer_sys::test_input_wrap(bytes, length) }
}

#[test]
fn search() {
    let given = env::var(VARIABLE).expect("scripts/fuzz.sh sets STERNPOST_FUZZ");
    let mut words = given.split(' ');
    let name = words.next().unwrap_or_default();
    let found = TARGETS.iter().find(|(corpus, _)| corpus.ends_with(name));
    let (_, target) = found.expect("a target");
    TARGET.get_or_init(|| *target);
    libfuzzer_sys::initialize(std::ptr::null(), std::ptr::null());
    let words = std::iter::once("fuzz").chain(words);
    let words = words.map(|word| CString::new(word).expect("no NUL byte").into_raw());
    let mut words: Vec<*mut c_char> = words.chain([std::ptr::null_mut()]).collect();
    let mut count = c_int::try_from(words.len() - 1).expect("a few words");
    let mut arguments = words.as_mut_ptr();
    // SAFETY: there are `count` strings, which live until the process ends, followed by a null
    // pointer.
    let code = unsafe { LLVMFuzzerRunDriver(&raw mut count, &raw mut arguments, input) };
    assert_eq!(code, 0);
}
