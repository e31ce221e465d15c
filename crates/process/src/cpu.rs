//! Ends the process with an explanation on a CPU that lacks x86-64-v2, for which it is compiled.
//!
//! The check can't wait for `main`: the constructors of the C and C++ libraries run earlier, and may
//! already use those instructions.

#![expect(
    unsafe_code,
    reason = "the check runs before the standard library is ready"
)]

use std::arch::x86_64::__cpuid;

/// SSE3, SSSE3, CMPXCHG16B, SSE4.1, SSE4.2 and POPCNT, in ECX of leaf 1.
const FEATURES: u32 = 1 | 1 << 9 | 1 << 13 | 1 << 19 | 1 << 20 | 1 << 23;
/// LAHF and SAHF, in ECX of leaf 0x8000_0001.
const EXTENDED_FEATURES: u32 = 1;
const MESSAGE: &str = "Sternpost needs a CPU with x86-64-v2 (SSE4.2 and POPCNT), which this one lacks: \
    in a virtual machine, choose the CPU model host or x86-64-v2.\n";

#[used]
#[unsafe(link_section = ".preinit_array")]
static BEFORE_CONSTRUCTORS: extern "C" fn() = check;

/// Uses only integer instructions. `is_x86_feature_detected!` would return true without a check,
/// because the features are enabled at compile time.
extern "C" fn check() {
    let missing = (FEATURES & !__cpuid(1).ecx) | (EXTENDED_FEATURES & !__cpuid(0x8000_0001).ecx);
    if missing != 0 {
        // SAFETY: the pointer and the length are those of a constant.
        unsafe {
            libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len());
            libc::_exit(1);
        }
    }
}
