//! Requests to inspect the actors of a node, and their responses.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{ExitReason, Pid};
use tiebeam_views::{ActorEvent, ActorView, CrashView, SupervisedView};

/// The maximum number of actors in a list.
pub const ACTORS_MAX: u32 = 1_000;

/// The maximum number of children of supervisors in a list. Further ones are shown without their restarts.
pub const SUPERVISED_MAX: usize = 5_000;

/// The maximum time for which [`Inspect::busiest`](super::Inspect::busiest) observes actors.
pub const WATCHED_MAX: Duration = Duration::from_secs(10);

/// The version byte of requests and responses.
pub(super) const VERSION: u8 = 1;

/// A request. The order of variants and fields is part of the wire format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum InspectRequest {
    List { after: u64, count: u32 },
    Busiest { watched_ms: u32, by_queue: bool, count: u32 },
    Info(Pid),
    State(Pid),
    Suspend(Pid),
    Resume(Pid),
    Exit(Pid, ExitReason),
    Trace { pid: Pid, events_max: u64, events_per_second_max: u32 },
    Events { trace: u64 },
    Crashes,
    Supervised,
}

/// A response. The order of variants and fields is part of the wire format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum InspectResponse {
    NoProc,
    TooManyTraces,
    Done,
    Actors(Vec<ActorView>),
    State(Option<String>),
    Trace(u64),
    Events { events: Vec<ActorEvent>, lost: u64, is_over: bool },
    Crashes(Vec<CrashView>),
    Supervised(Vec<SupervisedView>),
}
