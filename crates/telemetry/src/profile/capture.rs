//! The handler of SIGPROF, which copies the state of the interrupted thread into a free slot.

#![expect(unsafe_code, reason = "a signal handler has no safe interface")]

use framehop::UnwindRegsNative;
use libc::{c_int, c_void, mcontext_t, pid_t, siginfo_t, ucontext_t};
use std::{
    io, mem, ptr,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// How much of a stack is copied. Callers beyond that are missing from the profile.
const STACK_BYTES: usize = 64 << 10;
/// A busy core fills one slot between two drains.
const SLOT_COUNT: usize = 128;

/// The standard mutex is a bare futex, so `try_lock` and unlocking are safe in a signal handler.
/// Between profiles the slots are `None`.
static SLOTS: [Mutex<Option<Sample>>; SLOT_COUNT] = [const { Mutex::new(None) }; SLOT_COUNT];
/// Sampling periods that found no free slot.
static LOST: AtomicU64 = AtomicU64::new(0);

/// The state of a thread when its timer expired.
#[derive(Default)]
pub struct Sample {
    /// The number of sampling periods that the sample stands for; 0 in a free slot.
    pub periods: u64,
    pub thread: pid_t,
    pub registers: Registers,
    /// Its first `copied` bytes are the memory from the stack pointer upwards.
    stack: Vec<u8>,
    copied: usize,
}

impl Sample {
    /// The word that was on the stack at `address`.
    pub fn stack_word(&self, address: u64) -> Option<u64> {
        let offset = usize::try_from(address.checked_sub(self.registers.sp)?).ok()?;
        let bytes = self.stack.get(offset..self.copied)?.first_chunk()?;
        Some(u64::from_ne_bytes(*bytes))
    }

    /// The kernel makes the copy, and stops without a fault where readable memory ends. If a
    /// sandbox denies the call, the sample has only its innermost frame.
    fn copy_stack(&mut self) {
        let area = |iov_base| libc::iovec {
            iov_base,
            iov_len: STACK_BYTES,
        };
        let target = area(self.stack.as_mut_ptr().cast());
        let source = area(self.registers.sp as *mut c_void);
        // SAFETY: the call writes only to `self.stack`, which has `STACK_BYTES` bytes.
        let copied = unsafe { libc::process_vm_readv(self.thread, &target, 1, &source, 1, 0) };
        self.copied = usize::try_from(copied).unwrap_or(0);
    }
}

/// The registers that unwinding starts from.
#[derive(Default)]
pub struct Registers {
    pub pc: u64,
    sp: u64,
    fp: u64,
    #[cfg(target_arch = "aarch64")]
    lr: u64,
}

#[cfg(target_arch = "x86_64")]
impl Registers {
    fn of(context: &mcontext_t) -> Self {
        let numbers = [libc::REG_RIP, libc::REG_RSP, libc::REG_RBP];
        let [pc, sp, fp] = numbers.map(|number| context.gregs[number as usize].cast_unsigned());
        Self { pc, sp, fp }
    }

    pub fn for_unwinder(&self) -> UnwindRegsNative {
        UnwindRegsNative::new(self.pc, self.sp, self.fp)
    }
}

#[cfg(target_arch = "aarch64")]
impl Registers {
    fn of(context: &mcontext_t) -> Self {
        Self {
            pc: context.pc,
            sp: context.sp,
            fp: context.regs[29],
            lr: context.regs[30],
        }
    }

    pub fn for_unwinder(&self) -> UnwindRegsNative {
        // Pointer authentication signs return addresses in the bits that user addresses don't use.
        let mask = framehop::aarch64::PtrAuthMask::from_max_known_address(self.sp | self.pc);
        UnwindRegsNative::new_with_ptr_auth_mask(mask, self.lr, self.sp, self.fp)
    }
}

/// Owns the memory of the slots.
pub struct Capture(());

impl Capture {
    /// Installs the handler. It stays installed, because a late SIGPROF would end the process.
    pub fn start() -> io::Result<Self> {
        // SAFETY: zeros are a valid `sigaction`, and `on_signal` is async-signal-safe and has the
        // signature that `SA_SIGINFO` requires.
        let installed = unsafe {
            let mut action: libc::sigaction = mem::zeroed();
            action.sa_sigaction = on_signal as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
            libc::sigaction(libc::SIGPROF, &action, ptr::null_mut())
        };
        if installed != 0 {
            return Err(io::Error::last_os_error());
        }
        reset_slots(|| {
            Some(Sample {
                stack: vec![0; STACK_BYTES],
                ..Sample::default()
            })
        });
        LOST.store(0, Relaxed);
        Ok(Self(()))
    }

    /// Visits and frees the filled slots. Returns the periods that were lost since the last call.
    pub fn drain(&self, mut visit: impl FnMut(&Sample)) -> u64 {
        for mut slot in SLOTS.iter().filter_map(|slot| slot.try_lock().ok()) {
            if let Some(sample) = slot.as_mut().filter(|sample| sample.periods > 0) {
                visit(sample);
                sample.periods = 0;
            }
        }
        LOST.swap(0, Relaxed)
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        reset_slots(|| None);
    }
}

fn reset_slots(content: impl Fn() -> Option<Sample>) {
    for slot in &SLOTS {
        *slot.lock().unwrap_or_else(PoisonError::into_inner) = content();
        slot.clear_poison();
    }
}

extern "C" fn on_signal(_: c_int, info: *mut siginfo_t, context: *mut c_void) {
    // SAFETY: the kernel passes valid pointers, and `errno` belongs to this thread.
    unsafe {
        if (*info).si_code != libc::SI_TIMER {
            return;
        }
        let errno = *libc::__errno_location();
        // A long system call delays the signal, and the periods in between count as overruns.
        let periods = 1 + u64::from((*info).si_overrun().unsigned_abs());
        let registers = Registers::of(&(*context.cast::<ucontext_t>()).uc_mcontext);
        store(libc::syscall(libc::SYS_gettid) as pid_t, registers, periods);
        *libc::__errno_location() = errno;
    }
}

fn store(thread: pid_t, registers: Registers, periods: u64) {
    for mut slot in SLOTS.iter().filter_map(|slot| slot.try_lock().ok()) {
        if let Some(sample) = slot.as_mut().filter(|sample| sample.periods == 0) {
            (sample.thread, sample.registers, sample.periods) = (thread, registers, periods);
            return sample.copy_stack();
        }
    }
    LOST.fetch_add(periods, Relaxed);
}
