//! Spans of traced requests: which part of a request ran where and when.
//!
//! A [`TraceContext`] travels with requests and messages between nodes. Code that handles one runs [`within`] its span,
//! so that the messages that it sends belong to the same request. Nothing is recorded until [`install`] was called.

use std::cell::Cell;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::task::{Context, Poll};

use pin_project_lite::pin_project;
pub use tiebeam_wire::TraceContext;

use crate::{random, read_lock, write_lock};

/// A span that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishedSpan {
    /// The request, and the id of the span.
    pub context: TraceContext,
    /// The span that sent the request. `None` for the first span of a request.
    pub parent: Option<u64>,
    /// The name of the operation.
    pub name: String,
    /// When it began, in nanoseconds since 1970.
    pub began_ns: u64,
    /// When it ended, in nanoseconds since 1970.
    pub ended_ns: u64,
    /// The attributes, named by OpenTelemetry's semantic conventions where one applies.
    pub attributes: Vec<(&'static str, String)>,
    /// Why it failed; `None` if it succeeded.
    pub error: Option<String>,
}

/// Receives the spans of this process. Must not block.
pub type Sink = Arc<dyn Fn(FinishedSpan) + Send + Sync>;

static SINK: RwLock<Option<Sink>> = RwLock::new(None);
/// One of this many requests is recorded; 0 if there is no sink.
static ONE_IN: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static CURRENT: Cell<Option<TraceContext>> = const { Cell::new(None) };
}

/// Records spans from now on, and passes them to `sink`. Of the requests that arrive without a context, one in `one_in`
/// is recorded.
pub fn install(sink: Sink, one_in: u64) {
    *write_lock(&SINK) = Some(sink);
    ONE_IN.store(one_in.max(1), Ordering::Relaxed);
}

/// Returns the span within which this code runs.
#[inline]
#[must_use]
pub fn current() -> Option<TraceContext> {
    CURRENT.get()
}

/// Runs `code` within a span.
pub fn enter<T>(context: TraceContext, code: impl FnOnce() -> T) -> T {
    struct Restore(Option<TraceContext>);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    let _restore = Restore(CURRENT.replace(Some(context)));
    code()
}

pin_project! {
    /// Runs a future within a span. Created by [`within`].
    #[derive(Debug)]
    #[must_use = "futures do nothing unless polled"]
    pub struct Within<F> {
        context: TraceContext,
        #[pin]
        future: F,
    }
}

/// Runs `future` within a span. Tasks that it spawns are not part of the span.
pub const fn within<F: Future>(context: TraceContext, future: F) -> Within<F> {
    Within { context, future }
}

impl<F: Future> Future for Within<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        enter(*this.context, || this.future.poll(cx))
    }
}

/// A part of a request. It ends when this is dropped.
pub struct Span {
    context: TraceContext,
    /// `None` if this process records no spans. Then it only passes the context on.
    recorded: Option<Box<FinishedSpan>>,
}

impl Span {
    /// Begins the first span of a request from outside the cluster. `parent` is the context that came with the request.
    /// Returns `None` if the request isn't recorded.
    #[must_use]
    pub fn entry(parent: Option<TraceContext>, name: impl Into<String>) -> Option<Self> {
        let one_in = ONE_IN.load(Ordering::Relaxed);
        if one_in == 0 || parent.is_none() && !random().is_multiple_of(one_in) {
            return None;
        }
        let trace = parent.map_or_else(|| u128::from(random()) << 64 | u128::from(random() | 1), |parent| parent.trace);
        Some(Self::begin(trace, parent.map(|parent| parent.span), name.into()))
    }

    /// Begins a span for a request or message that a span of another node has sent.
    #[must_use]
    pub fn of(parent: TraceContext, name: impl Into<String>) -> Self {
        match ONE_IN.load(Ordering::Relaxed) {
            0 => Self { context: parent, recorded: None },
            _ => Self::begin(parent.trace, Some(parent.span), name.into()),
        }
    }

    fn begin(trace: u128, parent: Option<u64>, name: String) -> Self {
        let context = TraceContext { trace, span: random() | 1 };
        let began_ns = wall_clock_ns();
        let attributes = Vec::new();
        let error = None;
        let recorded = FinishedSpan { context, parent, name, began_ns, ended_ns: 0, attributes, error };
        Self { context, recorded: Some(Box::new(recorded)) }
    }

    /// Returns the context for the requests and messages that this span sends.
    #[must_use]
    pub const fn context(&self) -> TraceContext {
        self.context
    }

    /// Adds an attribute.
    pub fn set(&mut self, name: &'static str, value: impl fmt::Display) {
        if let Some(recorded) = &mut self.recorded {
            recorded.attributes.push((name, value.to_string()));
        }
    }

    /// Records that the work has failed.
    pub fn fail(&mut self, error: impl fmt::Display) {
        if let Some(recorded) = &mut self.recorded {
            recorded.error = Some(error.to_string());
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let Some(mut recorded) = self.recorded.take() else { return };
        recorded.ended_ns = wall_clock_ns();
        let sink = read_lock(&SINK).clone();
        if let Some(sink) = sink {
            sink(*recorded);
        }
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Span").field("context", &self.context).finish_non_exhaustive()
    }
}

#[expect(clippy::disallowed_methods, reason = "spans of several machines are compared by the time of day")]
fn wall_clock_ns() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// One test, because the sink belongs to the process.
    #[tokio::test]
    async fn spans_of_one_request_form_a_tree() {
        assert!(Span::entry(None, "before there is a sink").is_none());
        let parent = TraceContext { trace: 7, span: 8 };
        assert_eq!(Span::of(parent, "only passed on").context(), parent);

        let spans = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&spans);
        install(Arc::new(move |span| crate::lock(&sink).push(span)), 1);
        let entry = Span::entry(None, "GET /").unwrap();
        let inner = within(entry.context(), async {
            crate::sleep(std::time::Duration::from_millis(1)).await;
            let mut inner = Span::of(current().unwrap(), "read");
            inner.set("key", 5);
            inner.fail("gone");
            inner.context()
        });
        let inner = inner.await;
        let outer = entry.context();
        assert_eq!(current(), None);
        drop(entry);
        let spans = crate::lock(&spans);
        let shown: Vec<_> = spans.iter().map(|span| (span.context, span.parent, &*span.name)).collect();
        assert_eq!(shown, [(inner, Some(outer.span), "read"), (outer, None, "GET /")]);
        assert_eq!((inner.trace, &spans[0].error), (outer.trace, &Some("gone".to_owned())));
        assert!(spans[1].began_ns <= spans[0].began_ns && spans[0].ended_ns <= spans[1].ended_ns);
    }
}
