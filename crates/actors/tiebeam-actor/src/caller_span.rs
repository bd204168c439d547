//! Carries the span of a message's sender to the handler of the message.
//!
//! A message that is sent outside of any span carries nothing, and its sender only reads a few flags.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

use tiebeam_wire::TraceContext;
use tiebeam_world::spans;
use tracing::level_filters::LevelFilter;

/// The length of the longest chain of messages that a span follows on one node. Without a limit, an actor that sends
/// itself one message after the other would keep the span of the first sender open for ever.
pub const SPAN_MESSAGES_MAX: u8 = 64;

/// Whether the subscriber reports to [`EnteredSpans`].
static IS_COUNTED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The number of `tracing` spans that this thread has entered, if [`IS_COUNTED`].
    static ENTERED: Cell<u32> = const { Cell::new(0) };
    /// The number of messages through which the running handler has received its span.
    static CHAIN_LENGTH: Cell<u8> = const { Cell::new(0) };
}

/// Counts the `tracing` spans that each thread has entered, so that senders need not ask the subscriber.
#[doc(hidden)]
#[derive(Debug)]
pub struct EnteredSpans;

impl EnteredSpans {
    /// Promises that the global subscriber calls [`enter`](Self::enter) and [`exit`](Self::exit) for all its spans.
    pub fn rely_on_count() {
        IS_COUNTED.store(true, Ordering::Relaxed);
    }

    /// Counts a span that this thread enters.
    pub fn enter() {
        ENTERED.set(ENTERED.get().saturating_add(1));
    }

    /// Counts a span that this thread exits.
    pub fn exit() {
        ENTERED.set(ENTERED.get().saturating_sub(1));
    }
}

/// The `tracing` span and the trace within which a message was sent.
#[derive(Clone)]
pub(crate) struct CallerSpan {
    span: tracing::Span,
    trace: Option<TraceContext>,
    chain_length: u8,
}

impl CallerSpan {
    /// Returns `false` if this code certainly runs outside of any span.
    #[inline]
    pub(crate) fn may_exist() -> bool {
        let may_have_entered = if IS_COUNTED.load(Ordering::Relaxed) {
            ENTERED.get() > 0
        } else {
            LevelFilter::current() != LevelFilter::OFF
        };
        may_have_entered || spans::current().is_some()
    }

    /// Returns the span for a message that this code sends.
    pub(crate) fn current() -> Option<Self> {
        let span = tracing::Span::current();
        let trace = spans::current();
        if span.is_none() && trace.is_none() {
            return None;
        }
        let chain_length = CHAIN_LENGTH.get() + 1;
        (chain_length <= SPAN_MESSAGES_MAX).then_some(Self { span, trace, chain_length })
    }

    /// Returns the span of a message from another node.
    pub(crate) fn remote(trace: TraceContext) -> Self {
        Self { span: tracing::Span::none(), trace: Some(trace), chain_length: 0 }
    }

    /// Runs `code` within the span.
    pub(crate) fn enter<T>(&self, code: impl FnOnce() -> T) -> T {
        struct Restore(u8);
        impl Drop for Restore {
            fn drop(&mut self) {
                CHAIN_LENGTH.set(self.0);
            }
        }
        let _restore = Restore(CHAIN_LENGTH.replace(self.chain_length));
        let _entered = self.span.enter();
        match self.trace {
            Some(trace) => spans::enter(trace, code),
            None => code(),
        }
    }
}
