//! Tells a subscriber that messages may not have reached it.
//!
//! Messages have no numbers, so a node can't know what it has missed while a publisher was out of reach. It reports
//! each moment at which that was possible.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::context::spawn;

/// How long another node may need to learn of this node's subscriptions. It usually takes 50 ms.
pub(super) const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(1);

/// Tells a subscriber that it may have missed messages, so that it can read the current state from their source.
///
/// That happens when its buffer or mailbox was full, when a message had another type, and whenever its node loses or
/// gains another node. It also happens once, after a second, if other nodes didn't know of the subscription from its start.
/// Gaps that follow each other quickly are reported as one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Missed {
    /// The name of the topic.
    pub topic: String,
}

/// Reports gaps: those of one subscription, or those of all subscriptions of a node.
#[derive(Clone, Debug, Default)]
pub(super) struct GapReporter(watch::Sender<()>);

impl GapReporter {
    pub(super) fn report(&self) {
        self.0.send_replace(());
    }

    /// Reports the gap that ends when other nodes know the subscriptions. A subscriber that read the
    /// current state any earlier could still miss a later message.
    pub(super) fn report_when_announced(&self, runtime: &Handle) {
        if self.0.receiver_count() == 0 {
            return;
        }

        let reporter = self.clone();
        drop(spawn(runtime, "cluster.gap", async move {
            tiebeam_world::sleep(ANNOUNCEMENT_TIME).await;
            reporter.report();
        }));
    }
}

/// The gaps of a subscription that its subscriber hasn't heard of yet.
#[derive(Clone, Debug)]
pub(super) struct Gaps {
    own: watch::Receiver<()>,
    of_node: watch::Receiver<()>,
}

impl Gaps {
    pub(super) fn new(own: &GapReporter, of_node: &GapReporter) -> Self {
        Self { own: own.0.subscribe(), of_node: of_node.0.subscribe() }
    }

    /// Waits for a gap. Returns `None` when the subscription has ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<()> {
        tokio::select! {
            biased;
            gap = self.own.changed() => gap.ok()?,
            gap = self.of_node.changed() => gap.ok()?,
        }

        self.own.mark_unchanged();
        self.of_node.mark_unchanged();
        Some(())
    }
}
