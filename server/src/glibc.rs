//! Supplies a function that glibc has only from 2.36 on. Debian 12's static libstdc++ calls it in
//! `std::random_device`, so the server would otherwise not start on RHEL 9 or Ubuntu 22.04.

// SAFETY: the signature and the meaning are those of glibc's function.
#[expect(unsafe_code, reason = "C++ code calls it by name")]
#[unsafe(no_mangle)]
extern "C" fn arc4random() -> u32 {
    rand::random()
}
