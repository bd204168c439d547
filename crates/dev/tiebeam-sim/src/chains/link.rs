//! The links of a chain, and the names of their parts.

use serde::{Deserialize, Serialize};

/// How items get from one topic to the next, or to the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[non_exhaustive]
pub enum LinkKind {
    /// A consumer group publishes them.
    Group,
    /// A consumer group publishes them with a delay.
    Delay,
    /// The worker of a queue publishes them.
    Queue,
    /// Transactions publish them and move an offset. Others abort.
    Transaction,
    /// A route publishes them.
    Route,
    /// A route calls a durable actor, whose call, message or timer publishes them.
    Actor,
    /// A consumer group starts a workflow in Rust for each, and sends it the item as a signal.
    Workflow,
    /// The same with a deployed definition.
    Definition,
    /// A route starts a definition for each, whose only task publishes it.
    Task,
    /// A route starts a definition with two parallel children. One approves the item, and the other publishes it.
    Family,
    /// The same with workflows in Rust.
    RustFamily,
    /// A route starts a definition whose task waits for a worker, which publishes the item.
    Activity,
    /// A route starts a definition whose task sends its token to a service, which publishes the item and calls back.
    Callback,
    /// A route with a `workflow_id` starts a `Map`, of which one iteration approves the item and one publishes it.
    Map,
}

impl LinkKind {
    /// Returns whether it can be the last link. The other kinds can only write to a topic.
    pub(super) const fn can_call_service(self) -> bool {
        !matches!(self, Self::Delay | Self::Transaction | Self::Route | Self::Actor)
    }
}

/// The kind of reader that a link has in its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Group,
    Queue,
    Route,
}

/// Carries items from the topic with its index to the next one, or to the service.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Link {
    pub(super) index: usize,
    pub(super) kind: LinkKind,
    /// Whether it calls the service instead of publishing.
    pub(super) is_last: bool,
    /// Whether the script ends the process that runs its worker.
    pub(super) may_lose_worker: bool,
}

impl Link {
    /// Returns the name of its group, queue or route.
    pub(super) fn name(self) -> String {
        link_name(self.index)
    }

    pub(super) fn source(self) -> String {
        topic_name(self.index)
    }

    pub(super) fn target(self) -> String {
        topic_name(self.index + 1)
    }

    pub(super) const fn reader(self) -> Reader {
        match self.kind {
            LinkKind::Queue => Reader::Queue,
            LinkKind::Group | LinkKind::Delay | LinkKind::Transaction | LinkKind::Workflow | LinkKind::Definition => {
                Reader::Group
            }
            LinkKind::Route
            | LinkKind::Actor
            | LinkKind::Task
            | LinkKind::Family
            | LinkKind::RustFamily
            | LinkKind::Activity
            | LinkKind::Callback
            | LinkKind::Map => Reader::Route,
        }
    }

    pub(super) const fn has_workflows(self) -> bool {
        matches!(
            self.kind,
            LinkKind::Workflow
                | LinkKind::Definition
                | LinkKind::Task
                | LinkKind::Family
                | LinkKind::RustFamily
                | LinkKind::Activity
                | LinkKind::Callback
                | LinkKind::Map
        )
    }
}

pub(super) fn topic_name(index: usize) -> String {
    format!("topic-{index}")
}

pub(super) fn link_name(index: usize) -> String {
    format!("link-{index}")
}
