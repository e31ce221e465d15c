//! Finds out whether a system call filter allows an optional call.
//!
//! systemd's `SystemCallFilter=` kills the process at a forbidden call, and a process can't read its
//! own filter. Containers have filters too, but allow more. So a child process tries the call.

#![expect(unsafe_code, reason = "the standard library has no fork")]

/// Whether `call` succeeds and the process survives it. Without a filter, `call` isn't tried.
///
/// # Safety
/// `call` may run after a fork, so it must be async-signal-safe.
pub(crate) unsafe fn allows(call: fn() -> bool) -> bool {
    // SAFETY: these calls take only integers, and a pointer to a local variable. The child runs
    // nothing but system calls and `call`.
    unsafe {
        if libc::prctl(libc::PR_GET_SECCOMP) <= 0 {
            return true;
        }
        let child = libc::fork();
        if child == 0 {
            // A killed child must leave no core dump.
            libc::prctl(libc::PR_SET_DUMPABLE, 0 as libc::c_ulong);
            libc::_exit((!call()).into());
        }
        let mut status = 0;
        child > 0 && libc::waitpid(child, &raw mut status, 0) == child && status == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W};

    /// Gives the calling thread a filter with this action for `getppid`.
    fn install_filter(action: u32) {
        let mut steps = [
            (BPF_LD | BPF_W | BPF_ABS, 0, 0),
            (BPF_JMP | BPF_JEQ | BPF_K, 1, libc::SYS_getppid as u32),
            (BPF_RET | BPF_K, 0, action),
            (BPF_RET | BPF_K, 0, libc::SECCOMP_RET_ALLOW),
        ]
        .map(|(code, jf, k)| libc::sock_filter {
            code: code as u16,
            jt: 0,
            jf,
            k,
        });
        let program = libc::sock_fprog {
            len: steps.len() as u16,
            filter: steps.as_mut_ptr(),
        };
        let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
        // SAFETY: the kernel copies the program during the call.
        unsafe {
            assert_eq!(
                libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64),
                0
            );
            assert_eq!(
                libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program),
                0
            );
        }
    }

    #[test]
    fn only_a_call_that_passes_the_filter_is_allowed() {
        for (action, is_allowed) in [
            (libc::SECCOMP_RET_ALLOW, true),
            (libc::SECCOMP_RET_ERRNO | libc::EPERM as u32, false),
            (libc::SECCOMP_RET_KILL_PROCESS, false),
        ] {
            let filtered = std::thread::spawn(move || {
                install_filter(action);
                // SAFETY: the closure makes only a system call without arguments.
                unsafe { allows(|| libc::syscall(libc::SYS_getppid) >= 0) }
            });
            assert_eq!(filtered.join().unwrap(), is_allowed, "{action:x}");
        }
    }
}
