//! Replaces the system calls from which a thread learns the time or gets entropy, so that both depend only on a seed.
//!
//! This module defines four symbols of libc, which take precedence over libc's own: `clock_gettime`, `getrandom`,
//! `getentropy` and `syscall`. On a thread that called [`begin`] they return simulated values; on other threads they
//! call the kernel.
//!
//! `syscall` is needed for two reasons. Older versions of the crate `getrandom`, which ring uses, call it by number.
//! And the standard library waits with `futex`. When a tokio runtime is idle, it waits there until its next timer is
//! due. On a simulated thread it doesn't wait; instead the time of the timer is recorded, and
//! [`take_wake_deadline_nanos`] returns it. So the simulation knows when the node must run next. A dependency may make
//! tokio wait through `parking_lot`, which names a duration instead of a time, and asks the clock whether its wait is
//! over.
//!
//! Only the wait of a parking runtime is simulated ([`parks`]). A wait for another thread is real. The functions
//! neither allocate nor lock, and simulated calls never fail.
//!
//! Further reading: ADR 0027; the crate `mad-turmoil`, which replaces clocks and entropy in the same way.
#![expect(unsafe_code, reason = "there is no other way to define symbols of libc; ADR 0027")]

use std::cell::Cell;
use std::ffi::{c_int, c_long, c_uint, c_void};
use std::slice;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The state of a simulated thread.
#[derive(Clone, Copy)]
struct World {
    /// The monotonic clock in nanoseconds.
    monotonic: u64,
    /// The wall clock in nanoseconds since 1970.
    wall: u64,
    /// The state of the random number generator (SplitMix64).
    entropy: u64,
}

thread_local! {
    /// `None` on threads that aren't simulated.
    static WORLD: Cell<Option<World>> = const { Cell::new(None) };
    /// Set while a runtime is about to park.
    static IS_PARKING: Cell<bool> = const { Cell::new(false) };
    /// When the parked runtime would have woken.
    static IDLE: Cell<Option<u64>> = const { Cell::new(None) };
    /// The next reading of the clock, by which `parking_lot` learns that its wait is over.
    static END_OF_WAIT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes this thread a simulated one. Its clocks stand still, and its entropy follows from `seed`.
pub fn begin(seed: u64) {
    WORLD.set(Some(World { monotonic: 0, wall: 0, entropy: seed }));
}

/// Restores the real clocks and entropy of this thread.
pub fn end() {
    WORLD.set(None);
}

/// Sets the clocks of this simulated thread, in nanoseconds.
pub fn set_clocks(monotonic: u64, wall: u64) {
    WORLD.with(|world| world.set(world.get().map(|w| World { monotonic, wall, ..w })));
}

/// Records that the runtime of this thread is about to park.
pub fn parks() {
    IS_PARKING.set(true);
}

/// Records that the runtime is no longer parked.
pub fn unparked() {
    IS_PARKING.set(false);
}

/// Returns when the parked runtime would have woken, in nanoseconds of its monotonic clock. `None` if no runtime has
/// parked since the last call.
pub fn take_wake_deadline_nanos() -> Option<u64> {
    IDLE.take()
}

/// Returns whether a runtime has parked since the last [`take_wake_deadline_nanos`].
#[must_use]
pub fn is_idle() -> bool {
    IDLE.get().is_some()
}

/// Fills `buffer` from the thread's random number generator. Returns `false` if the thread isn't simulated.
fn fill(buffer: &mut [u8]) -> bool {
    let Some(mut world) = WORLD.get() else { return false };
    for chunk in buffer.chunks_mut(8) {
        world.entropy = world.entropy.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = world.entropy;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        let bytes = (z ^ (z >> 31)).to_le_bytes();
        chunk.copy_from_slice(&bytes[..chunk.len()]);
    }
    WORLD.set(Some(world));
    true
}

/// Fills the buffer of a caller of libc.
///
/// # Safety
/// `buffer` must be writable for `len` bytes, unless `len` is 0.
unsafe fn fill_raw(buffer: *mut c_void, len: usize) -> bool {
    if len == 0 || buffer.is_null() {
        return WORLD.get().is_some();
    }
    // SAFETY: the caller of the libc function guarantees that the buffer is writable for `len` bytes. All values of
    // bytes are valid, and `fill` only writes them.
    fill(unsafe { slice::from_raw_parts_mut(buffer.cast::<u8>(), len) })
}

/// Replaces the libc function.
///
/// # Safety
/// As for the libc function: `buffer` is writable for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, len: usize, flags: c_uint) -> isize {
    // SAFETY: guaranteed by the caller of the libc function.
    if unsafe { fill_raw(buffer, len) } {
        return isize::try_from(len).unwrap_or(isize::MAX);
    }
    // SAFETY: the kernel checks the arguments, which come from the caller.
    unsafe {
        real_syscall(libc::SYS_getrandom, [buffer as c_long, len as c_long, c_long::from(flags), 0, 0, 0]) as isize
    }
}

/// Replaces the libc function.
///
/// # Safety
/// As for the libc function: `buffer` is writable for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getentropy(buffer: *mut c_void, len: usize) -> c_int {
    // SAFETY: guaranteed by the caller of the libc function. The kernel never returns fewer than the requested bytes if
    // these are at most 256.
    let got = unsafe { getrandom(buffer, len.min(256), 0) };
    if len <= 256 && usize::try_from(got) == Ok(len) { 0 } else { -1 }
}

/// Replaces the libc function.
///
/// # Safety
/// As for the libc function: `time` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    let Some(world) = WORLD.get() else {
        let next = next_symbol(c"clock_gettime".as_ptr(), &REAL_CLOCK);
        // SAFETY: the next symbol is libc's function of the same name, which has this signature.
        let real: unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> c_int =
            unsafe { std::mem::transmute(next) };
        // SAFETY: the arguments come from the caller.
        return unsafe { real(clock, time) };
    };
    let nanos = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => world.wall,
        _ => END_OF_WAIT.take().unwrap_or(world.monotonic),
    };
    let tv_sec = i64::try_from(nanos / 1_000_000_000).unwrap_or(i64::MAX);
    let tv_nsec = i64::try_from(nanos % 1_000_000_000).unwrap_or(0);
    // SAFETY: the caller of the libc function guarantees that `time` is writable.
    unsafe { time.write(libc::timespec { tv_sec, tv_nsec }) };
    0
}

/// Replaces the libc function, which takes as many arguments as the system call needs. The remaining ones are
/// undefined, and nobody reads them.
///
/// # Safety
/// As for the libc function: the arguments match the system call `number`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn syscall(
    number: c_long,
    a: c_long,
    b: c_long,
    c: c_long,
    d: c_long,
    e: c_long,
    f: c_long,
) -> c_long {
    match number {
        // SAFETY: the arguments of this system call are a buffer and its length.
        libc::SYS_getrandom if unsafe { fill_raw(a as *mut c_void, b as usize) } => b,
        // SAFETY: the fourth argument of a wait is null or a time; see `intercept_wait`.
        libc::SYS_futex if IS_PARKING.get() && unsafe { intercept_wait(b, d as *const libc::timespec) } => {
            // SAFETY: the pointer refers to the error number of this thread.
            unsafe { *libc::__errno_location() = libc::ETIMEDOUT };
            -1
        }
        // SAFETY: the arguments come from the caller.
        _ => unsafe { real_syscall(number, [a, b, c, d, e, f]) },
    }
}

/// Records the deadline of a runtime that waits for its next timer. Returns whether the call is such a wait.
///
/// # Safety
/// `until` must come from the caller of `futex`: it is null or readable.
unsafe fn intercept_wait(operation: c_long, until: *const libc::timespec) -> bool {
    let operation = c_int::try_from(operation).unwrap_or(0) & libc::FUTEX_CMD_MASK;
    let is_timed_wait = matches!(operation, libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) && !until.is_null();
    let Some(world) = WORLD.get().filter(|_| is_timed_wait) else { return false };
    // SAFETY: the pointer is not null, so the caller passed a time.
    let until = unsafe { until.read() };
    let nanos = u64::try_from(until.tv_sec).unwrap_or(0).saturating_mul(1_000_000_000);
    let mut nanos = nanos.saturating_add(u64::try_from(until.tv_nsec).unwrap_or(0));
    if operation == libc::FUTEX_WAIT {
        nanos = nanos.saturating_add(world.monotonic);
        END_OF_WAIT.set(Some(nanos));
    }
    IDLE.set(Some(nanos));
    true
}

/// Calls the kernel through libc.
///
/// # Safety
/// As for libc's `syscall`.
unsafe fn real_syscall(number: c_long, [a, b, c, d, e, f]: [c_long; 6]) -> c_long {
    let next = next_symbol(c"syscall".as_ptr(), &REAL_SYSCALL);
    // SAFETY: the next symbol is libc's function of the same name, which has this signature.
    let real: unsafe extern "C" fn(c_long, ...) -> c_long = unsafe { std::mem::transmute(next) };
    // SAFETY: the arguments come from the caller.
    unsafe { real(number, a, b, c, d, e, f) }
}

static REAL_CLOCK: AtomicUsize = AtomicUsize::new(0);
static REAL_SYSCALL: AtomicUsize = AtomicUsize::new(0);

/// Returns libc's own function of this name, which the one in this module hides.
fn next_symbol(name: *const std::ffi::c_char, found: &AtomicUsize) -> *mut c_void {
    let known = found.load(Ordering::Relaxed);
    if known != 0 {
        return known as *mut c_void;
    }
    // SAFETY: the name is a C string.
    let address = unsafe { libc::dlsym(libc::RTLD_NEXT, name) };
    if address.is_null() {
        // Don't panic: that would read the clock or wait, and so call this function again.
        // SAFETY: this ends the process.
        unsafe { libc::abort() }
    }
    found.store(address as usize, Ordering::Relaxed);
    address
}
