//! An actor that records everything it receives as text.

use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, Ctx, ExitReason, Handler, MessageTable};
use tiebeam_cluster::NodeEvent;
use tiebeam_cluster::groups::GroupEvent;
use tiebeam_cluster::names::NameConflict;
use tiebeam_cluster::presence::{PresenceEntry, PresenceEvent};
use tiebeam_cluster::services::ServiceEvent;

use crate::host::{Host, WAIT};

pub(crate) struct Recorder(Arc<Mutex<Vec<String>>>);

/// The messages that a [`Recorder`] has received.
#[derive(Clone, Default)]
pub(crate) struct Recording(Arc<Mutex<Vec<String>>>);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Record(pub(crate) u64);

/// Like [`Record`], and replies with the number of messages received so far.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RecordAndCount(pub(crate) u64);

impl Recording {
    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    /// Waits until exactly `expected` was received.
    pub(crate) async fn wait_for(&self, expected: &[String]) {
        WAIT.until_true("the recorder to receive all messages", || self.0.lock().unwrap().len() >= expected.len())
            .await;
        assert_eq!(self.all(), expected);
    }
}

pub(crate) async fn spawn_recorder(host: &Host) -> (Addr<Recorder>, Recording) {
    let recording = Recording::default();
    let system = host.system.clone();
    let args = Arc::clone(&recording.0);
    let addr = host.run(async move { system.spawn::<Recorder>(args).await.unwrap() }).await;
    (addr, recording)
}

impl Actor for Recorder {
    type Args = Arc<Mutex<Vec<String>>>;

    async fn init(recording: Arc<Mutex<Vec<String>>>, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(recording))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().cast::<Record>(1).call::<RecordAndCount>(2)
    }
}

impl Recorder {
    fn record(&self, text: String) {
        self.0.lock().unwrap().push(text);
    }
}

impl Handler<Record> for Recorder {
    type Reply = ();

    async fn handle(&mut self, Record(number): Record, _: &mut Ctx<Self>) {
        self.record(number.to_string());
    }
}

impl Handler<RecordAndCount> for Recorder {
    type Reply = u64;

    async fn handle(&mut self, RecordAndCount(number): RecordAndCount, _: &mut Ctx<Self>) -> u64 {
        self.record(number.to_string());
        self.0.lock().unwrap().len() as u64
    }
}

impl Handler<GroupEvent> for Recorder {
    type Reply = ();

    async fn handle(&mut self, event: GroupEvent, _: &mut Ctx<Self>) {
        self.record(group_event(&event));
    }
}

impl Handler<NameConflict> for Recorder {
    type Reply = ();

    async fn handle(&mut self, conflict: NameConflict, _: &mut Ctx<Self>) {
        self.record(format!("{} is {} and not {}", conflict.name, conflict.winner, conflict.loser));
    }
}

impl Handler<ServiceEvent> for Recorder {
    type Reply = ();

    async fn handle(&mut self, event: ServiceEvent, _: &mut Ctx<Self>) {
        self.record(match event {
            ServiceEvent::Added(instance) => format!("+ {}", instance.id),
            ServiceEvent::Changed { before, after } => {
                format!("{} {} > {}", after.id, before.details.weight, after.details.weight)
            }
            ServiceEvent::Removed(instance) => format!("- {}", instance.id),
        });
    }
}

impl Handler<NodeEvent> for Recorder {
    type Reply = ();

    async fn handle(&mut self, event: NodeEvent, _: &mut Ctx<Self>) {
        self.record(match event {
            NodeEvent::Up(member) => format!("up {} {}", member.node, member.incarnation),
            NodeEvent::Suspect(node, incarnation) => format!("suspect {node} {incarnation}"),
            NodeEvent::Back(node, incarnation) => format!("back {node} {incarnation}"),
            NodeEvent::Down(node, incarnation) => format!("down {node} {incarnation}"),
        });
    }
}

impl Handler<PresenceEvent> for Recorder {
    type Reply = ();

    async fn handle(&mut self, event: PresenceEvent, _: &mut Ctx<Self>) {
        self.record(presence_event(&event));
    }
}

pub(crate) fn group_event(event: &GroupEvent) -> String {
    match event {
        GroupEvent::Joined { group, member, times, .. } => format!("{group} +{times} {member}"),
        GroupEvent::Left { group, member, times, .. } => format!("{group} -{times} {member}"),
    }
}

pub(crate) fn presence_event(event: &PresenceEvent) -> String {
    let show = |present: &PresenceEntry| format!("{} {}", present.key, present.meta::<String>().unwrap());
    match event {
        PresenceEvent::Joined(present) => format!("+ {}", show(present)),
        PresenceEvent::Updated { before, after } => format!("{} > {}", show(before), show(after)),
        PresenceEvent::Left(present) => format!("- {}", show(present)),
    }
}
