//! The future of a handler, in memory of the block pool. Most futures complete in their first poll, which knows their
//! type. The type is erased only if the future is pending.

use std::alloc::Layout;
use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::ptr::NonNull;
use std::task::{Context, Poll};

use super::block_pool::{self, SpareBlock};
use crate::panic::contain_panic;

type Erased = dyn Future<Output = ()> + Send;

/// A future that may borrow from its process. It is never moved, and is dropped with this value.
pub(crate) struct HandlerFuture(NonNull<Erased>);

// SAFETY: it owns a future that is `Send`.
unsafe impl Send for HandlerFuture {}

/// The result of polling a handler.
pub(crate) enum HandlerPoll {
    Done,
    Pending(HandlerFuture),
    Panicked(Box<dyn Any + Send>),
}

impl HandlerFuture {
    /// Stores `future` without polling it.
    ///
    /// # Safety
    /// Until this value is dropped, nobody may move, drop or use what the future borrows.
    pub(crate) unsafe fn new<'a, F: Future<Output = ()> + Send + 'a>(future: F) -> Self {
        let memory = block_pool::allocate(Layout::new::<F>()).cast::<F>();
        // SAFETY: the memory has the future's layout and belongs to nobody else.
        unsafe { memory.write(future) };
        // SAFETY: guaranteed by the caller.
        unsafe { Self::erase(memory) }
    }

    /// Erases the type of a future.
    ///
    /// # Safety
    /// As [`HandlerFuture::new`]. The future is in memory of the block pool and has no other owner.
    unsafe fn erase<'a, F: Future<Output = ()> + Send + 'a>(memory: NonNull<F>) -> Self {
        let erased: NonNull<dyn Future<Output = ()> + Send + 'a> = memory;
        // SAFETY: only the lifetime changes, and the caller guarantees that it suffices.
        Self(unsafe { std::mem::transmute::<NonNull<dyn Future<Output = ()> + Send + 'a>, NonNull<Erased>>(erased) })
    }

    /// Creates a future and polls it for the first time.
    ///
    /// # Safety
    /// As [`HandlerFuture::new`].
    #[inline]
    pub(crate) unsafe fn start<'a, F>(
        make: impl FnOnce() -> F,
        cx: &mut Context<'_>,
        spare_block: &mut SpareBlock,
    ) -> HandlerPoll
    where
        F: Future<Output = ()> + Send + 'a,
    {
        let layout = Layout::new::<F>();
        let mut memory = spare_block.allocate(layout).cast::<F>();
        let mut is_initialized = false;

        let polled = catch_unwind(AssertUnwindSafe(|| {
            // The future is created directly in its memory, so that it need not be moved there. SAFETY: the memory has
            // the future's layout and belongs to nobody else.
            unsafe { memory.write(make()) };
            is_initialized = true;
            // SAFETY: the future is not moved until it is dropped.
            unsafe { Pin::new_unchecked(memory.as_mut()) }.poll(cx)
        }));

        if let Ok(Poll::Pending) = polled {
            // SAFETY: guaranteed by the caller; the memory came from the block pool.
            return HandlerPoll::Pending(unsafe { Self::erase(memory) });
        }

        if is_initialized {
            // SAFETY: the future is dropped once.
            contain_panic(|| unsafe { memory.drop_in_place() });
        }
        // SAFETY: allocated with this layout, and its contents were dropped.
        unsafe { spare_block.release(memory.cast(), layout) };

        match polled {
            Ok(_) => HandlerPoll::Done,
            Err(panic) => HandlerPoll::Panicked(panic),
        }
    }

    /// Polls the future again.
    pub(crate) fn poll(mut self, cx: &mut Context<'_>) -> HandlerPoll {
        // SAFETY: this value is the only owner of the future, which is not moved until it is dropped.
        let pinned = unsafe { Pin::new_unchecked(self.0.as_mut()) };
        match catch_unwind(AssertUnwindSafe(|| pinned.poll(cx))) {
            Ok(Poll::Pending) => HandlerPoll::Pending(self),
            Ok(Poll::Ready(())) => {
                contain_panic(|| drop(self));
                HandlerPoll::Done
            }
            Err(panic) => {
                contain_panic(|| drop(self));
                HandlerPoll::Panicked(panic)
            }
        }
    }
}

impl Drop for HandlerFuture {
    fn drop(&mut self) {
        // SAFETY: the future is alive until the next statement.
        let _memory = Memory(self.0.cast(), Layout::for_value(unsafe { self.0.as_ref() }));
        // SAFETY: this value is the only owner, and drops the future once.
        unsafe { self.0.drop_in_place() };
    }
}

/// Releases a future's memory, even if dropping the future panics.
struct Memory(NonNull<u8>, Layout);

impl Drop for Memory {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: allocated from the block pool with this layout; the future in it was dropped.
        unsafe { block_pool::release(self.0, self.1) };
    }
}
