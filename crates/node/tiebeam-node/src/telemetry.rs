//! The log output of a node: text or JSON on standard error, the recent lines for `tiebeam logs`, and a filter that a
//! setting changes.
//!
//! [`install`] sets up all of it. A program with a subscriber of its own adds the parts that it wants:
//!
//! ```
//! # use tiebeam_node::telemetry;
//! use tracing_subscriber::prelude::*;
//!
//! tracing_subscriber::registry()
//!     .with(telemetry::live_filter("info,openraft=off"))
//!     .with(telemetry::layer())
//!     .with(tracing_subscriber::fmt::layer().compact())
//!     .init();
//! ```
//!
//! The output and the filter belong to the process, so all nodes of one process share them.
//!
//! [`Telemetry`] queries the recent metrics of the cluster.

pub(crate) mod filter;
mod layer;
mod line;
mod output;
mod recent;
mod secrets;
pub(crate) mod section;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write as _;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io};

use tiebeam_actor::EnteredSpans;
use tiebeam_api::LogLevel;
use tiebeam_secrets::READ_SECRETS;
#[doc(inline)]
pub use tiebeam_telemetry::{
    Aggregation, InvalidMetricQuery, LabelMatcher, MatchOperator, MetricFunction, MetricKind, MetricList, MetricQuery,
    MetricResult, MetricSeries, MetricView, QueryError, Telemetry, UnansweredNode,
};
use tiebeam_wire::NodeId;
use tracing::span::Id;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

use self::layer::LineLayer;
pub(crate) use self::output::dropped_lines;
pub(crate) use self::recent::{LineQuery, SelectedLines};
use self::section::{LogFormat, LogSection};

/// The filter if `TIEBEAM_TRACE` is not set. openraft logs every step of every group at `info`, and reports requests to
/// a stopping replica as errors. `tiebeam_log` logs everything that an operator needs.
const DEFAULT_FILTER: &str = "info,openraft=off,chitchat=warn,quinn=warn";

/// Whether the global subscriber is that of [`install`].
static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

/// Whether a subscriber of this process keeps recent lines.
static KEEPS_LINES: AtomicBool = AtomicBool::new(false);

/// Installs the log output to standard error. `TIEBEAM_TRACE` sets the filter, for example `info,tiebeam_log=debug`.
/// An invalid filter gets a warning. Colours are used only on a terminal, and not if `NO_COLOR` is set. Further calls
/// have no effect, nor has this one if the program has installed another subscriber.
///
/// The lines are text until a node starts whose `log.format` is `json`. Lines that can't be written are dropped, and
/// counted as `tiebeam_node_dropped_log_lines_total`.
pub fn install() {
    install_with(LogFormat::Text);
}

/// As [`install`], with this format from the first line on.
pub(crate) fn install_with(format: LogFormat) {
    let directives = std::env::var_os("TIEBEAM_TRACE").unwrap_or_else(|| DEFAULT_FILTER.into());
    let directives = directives.to_string_lossy();
    let (base, warning) = match EnvFilter::try_new(&directives) {
        Ok(base) => (base, filter::doubt(&directives)),
        Err(error) => (EnvFilter::new(DEFAULT_FILTER), Some(format!("{error}, so the default filter applies"))),
    };

    let names_openraft = base.to_string().contains("openraft");
    let (filter, mut live) = filter::reloadable(base);
    let colours = io::IsTerminal::is_terminal(&io::stderr()) && std::env::var_os("NO_COLOR").is_none();
    let text = tracing_subscriber::fmt::layer().with_writer(secrets::MaskedOutput).with_ansi(colours);
    let subscriber = tracing_subscriber::registry().with(filter).with(SpanCounter).with(LineLayer);
    if subscriber.with(text.event_format(TextUnlessJson)).try_init().is_err() {
        return;
    }

    // `tiebeam_log` would hide openraft's lines for the whole life of a replica. The filter can show them later.
    if !names_openraft && !tracing::enabled!(target: "openraft", Level::DEBUG) {
        live.extend_base("openraft=off");
    }
    tiebeam_log::show_raft_log();
    live.activate();

    EnteredSpans::rely_on_count();
    IS_INSTALLED.store(true, Ordering::Relaxed);
    KEEPS_LINES.store(true, Ordering::Relaxed);
    secrets::mask_panics();

    if format == LogFormat::Json {
        use_json();
    }
    if let Some(warning) = warning {
        report(LogLevel::Warn, format!("TIEBEAM_TRACE is {directives:?}: {warning}"));
    }
}

/// Writes an error or a warning to standard error, in the format of the log. No filter hides it.
pub(crate) fn report(level: LogLevel, message: String) {
    let line = match level {
        _ if output::is_json() => line::to_json(&line::new(level, "tiebeam_node", message)),
        LogLevel::Error => format!("error: {message}"),
        _ => format!("warning: {message}"),
    };
    // A failure can't be reported anywhere else.
    let _ = writeln!(io::stderr(), "{line}");
}

/// Returns the layer that keeps the recent lines for `tiebeam logs`, for a program with a subscriber of its own. It
/// writes nothing.
#[must_use]
pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    KEEPS_LINES.store(true, Ordering::Relaxed);
    LineLayer
}

/// Returns a filter that `tiebeam logs filter` can change, for a program with a subscriber of its own. `directives` are
/// those of `EnvFilter::new`. If there are several such filters, the setting changes the one that was made last.
#[must_use]
pub fn live_filter<S: Subscriber>(directives: &str) -> impl Layer<S> + use<S> {
    let (filter, live) = filter::reloadable(EnvFilter::new(directives));
    live.activate();
    filter
}

/// Names a node that starts in the lines from now on, and applies its section.
pub(crate) fn configure(node: NodeId, name: &str, section: &LogSection) {
    line::add_node(node, name);
    match section.format {
        LogFormat::Text => {}
        LogFormat::Json if IS_INSTALLED.load(Ordering::Relaxed) => use_json(),
        LogFormat::Json => tracing::warn!("log.format has no effect, because the program has a subscriber of its own"),
    }
}

/// The program's subscriber lacks the layer that keeps the recent lines.
#[derive(Debug, thiserror::Error)]
#[error("its program keeps no log lines; hint: add telemetry::layer to its subscriber")]
pub(crate) struct NoRecentLines;

/// Returns the recent lines of the node `name` that match `query`.
pub(crate) fn recent_lines(name: &str, query: &LineQuery) -> Result<SelectedLines, NoRecentLines> {
    if KEEPS_LINES.load(Ordering::Relaxed) { Ok(recent::RECENT.select(name, query)) } else { Err(NoRecentLines) }
}

/// Writes all lines as JSON from now on, also the reports of panics.
fn use_json() {
    static HOOK: Once = Once::new();
    output::use_json();
    HOOK.call_once(|| {
        // Not through `tracing`, because the thread may have panicked while it held a lock of the subscriber.
        std::panic::set_hook(Box::new(|panic| {
            let mut line = line::new(LogLevel::Error, "panic", READ_SECRETS.redactor().redact(&panic.to_string()));
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                line.fields.insert("backtrace".to_owned(), backtrace.to_string().into());
            }
            output::write((line::to_json(&line) + "\n").as_bytes());
        }));
    });
}

/// The usual format of `tracing_subscriber`. It writes nothing while [`LineLayer`] writes JSON.
struct TextUnlessJson;

impl<S, N> FormatEvent<S, N> for TextUnlessJson
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        if output::is_json() { Ok(()) } else { Format::default().format_event(context, writer, event) }
    }
}

/// Counts the spans that each thread has entered, so that a message outside of spans needn't ask the subscriber.
struct SpanCounter;

impl<S: Subscriber> Layer<S> for SpanCounter {
    fn on_enter(&self, _: &Id, _: Context<'_, S>) {
        EnteredSpans::enter();
    }

    fn on_exit(&self, _: &Id, _: Context<'_, S>) {
        EnteredSpans::exit();
    }
}
