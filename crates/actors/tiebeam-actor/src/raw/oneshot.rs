//! A oneshot channel without tokio's overhead, for the replies to calls.
//!
//! Invariants: both ends own the memory, and the last one to be dropped frees it. The waker belongs to the receiver
//! while the state is `EMPTY`, or while the receiver has switched it back from `WAITING`. It belongs to the sender from
//! `WAITING` until `WAKING` ends. The value belongs to the sender until it is sent, and then to the receiver.

use std::alloc::Layout;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::ptr::NonNull;
use std::task::{Context, Poll, Waker};

use super::block_pool;
use super::sync::{AtomicU8, Ordering, UnsafeCell, spin_loop};

/// Nothing was sent, and the receiver has stored no waker.
const EMPTY: u8 = 0;
/// The receiver has stored a waker.
const WAITING: u8 = 1;
/// The sender is taking the waker, which lasts a few instructions.
const WAKING: u8 = 2;
/// The value was sent, and the sender was dropped.
const SENT: u8 = 3;
/// The sender was dropped without a value.
const UNSENT: u8 = 4;
/// The receiver was dropped.
const UNWANTED: u8 = 5;

struct Shared<T> {
    state: AtomicU8,
    waker: UnsafeCell<Option<Waker>>,
    value: UnsafeCell<Option<T>>,
}

/// Sends the value.
pub(crate) struct Sender<T>(Option<End<T>>);

/// Receives the value, or `None` if the sender was dropped without one.
pub(crate) struct Receiver<T>(Option<End<T>>);

/// A pointer to the memory that both ends own.
struct End<T>(NonNull<Shared<T>>);

// SAFETY: the states determine which end may access the shared memory, and a `T` moves from one end to the other.
unsafe impl<T: Send> Send for End<T> {}
// SAFETY: a shared reference to an end only reads the state.
unsafe impl<T: Send> Sync for End<T> {}

/// Creates a channel.
pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let shared = block_pool::allocate(Layout::new::<Shared<T>>()).cast::<Shared<T>>();
    let value = Shared { state: AtomicU8::new(EMPTY), waker: UnsafeCell::new(None), value: UnsafeCell::new(None) };
    // SAFETY: the memory has this layout and belongs to nobody else.
    unsafe { shared.write(value) };
    (Sender(Some(End(shared))), Receiver(Some(End(shared))))
}

impl<T> End<T> {
    const fn shared(&self) -> &Shared<T> {
        // SAFETY: only the last end frees the memory, and `free` consumes that end.
        unsafe { self.0.as_ref() }
    }

    /// Frees the shared memory.
    ///
    /// # Safety
    /// The other end was dropped.
    unsafe fn free(self) {
        // SAFETY: this is the only owner, and the memory came from the block pool with this layout.
        unsafe {
            self.0.drop_in_place();
            block_pool::release(self.0.cast(), Layout::new::<Shared<T>>());
        }
    }

    fn take_waker(&self) -> Option<Waker> {
        // SAFETY: called only by the end that owns the waker in the current state.
        self.shared().waker.with_mut(|waker| unsafe { (*waker).take() })
    }

    fn set_waker(&self, new: &Waker) {
        // SAFETY: the receiver calls this in the state `EMPTY`, in which it owns the waker.
        self.shared().waker.with_mut(|waker| unsafe {
            match &mut *waker {
                Some(waker) => waker.clone_from(new),
                none => *none = Some(new.clone()),
            }
        });
    }
}

impl<T> Sender<T> {
    /// Sends the value. It is dropped if the receiver was dropped.
    pub(crate) fn send(mut self, value: T) {
        let Some(end) = self.0.take() else { return };
        // SAFETY: the value belongs to the sender until it is sent.
        end.shared().value.with_mut(|slot| unsafe { *slot = Some(value) });
        finish(end, SENT);
    }

    /// Returns whether the receiver was dropped.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.as_ref().is_none_or(|end| end.shared().state.load(Ordering::Relaxed) == UNWANTED)
    }
}

/// Ends the sender's part: publishes `state` and wakes the receiver.
fn finish<T>(end: End<T>, state: u8) {
    loop {
        let shared = end.shared();
        match shared.state.load(Ordering::Acquire) {
            EMPTY => {
                // From here on the receiver may free the memory.
                if shared.state.compare_exchange(EMPTY, state, Ordering::Release, Ordering::Relaxed).is_ok() {
                    return;
                }
            }
            WAITING => {
                if shared.state.compare_exchange(WAITING, WAKING, Ordering::Acquire, Ordering::Relaxed).is_ok() {
                    let waker = end.take_waker();
                    shared.state.store(state, Ordering::Release);
                    if let Some(waker) = waker {
                        waker.wake();
                    }
                    return;
                }
            }
            // SAFETY: in the only remaining state the receiver was dropped.
            _ => return unsafe { end.free() },
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if let Some(end) = self.0.take() {
            finish(end, UNSENT);
        }
    }
}

impl<T> Receiver<T> {
    /// Returns the value if it was sent, and `Some(None)` if none will come.
    pub(crate) fn try_take(&mut self) -> Option<Option<T>> {
        let end = self.0.as_ref()?;
        let value = match end.shared().state.load(Ordering::Acquire) {
            // SAFETY: the value belongs to the receiver once it is sent.
            SENT => end.shared().value.with_mut(|slot| unsafe { (*slot).take() }),
            UNSENT => None,
            _ => return None,
        };
        if let Some(end) = self.0.take() {
            // SAFETY: in both states the sender was dropped.
            unsafe { end.free() };
        }
        Some(value)
    }
}

impl<T> Future for Receiver<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        loop {
            if let Some(value) = self.try_take() {
                return Poll::Ready(value);
            }

            let Some(end) = &self.0 else { return Poll::Ready(None) };
            let state = &end.shared().state;
            match state.load(Ordering::Relaxed) {
                EMPTY => {
                    end.set_waker(cx.waker());
                    if state.compare_exchange(EMPTY, WAITING, Ordering::Release, Ordering::Relaxed).is_ok() {
                        return Poll::Pending;
                    }
                }
                // Another task may poll now, so take the old waker back.
                WAITING => drop(state.compare_exchange(WAITING, EMPTY, Ordering::Acquire, Ordering::Relaxed)),
                _ => spin_loop(),
            }
        }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        while self.try_take().is_none() {
            let Some(end) = &self.0 else { return };
            let state = &end.shared().state;
            match state.load(Ordering::Relaxed) {
                EMPTY => {
                    drop(end.take_waker());
                    if state.compare_exchange(EMPTY, UNWANTED, Ordering::Release, Ordering::Relaxed).is_ok() {
                        return;
                    }
                }
                WAITING => drop(state.compare_exchange(WAITING, EMPTY, Ordering::Acquire, Ordering::Relaxed)),
                _ => spin_loop(),
            }
        }
    }
}

impl<T> Unpin for Receiver<T> {}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Receiver")
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sender")
    }
}
