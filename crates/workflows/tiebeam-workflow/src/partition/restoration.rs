//! Fills an empty partition from a backup.
//!
//! The snapshot arrives in parts, and replaces the state when it is complete. The rows of a dump go to the store at
//! once, since they may not fit into memory; the partition counts as empty until then. No instance runs until the
//! restore starts the partition, since a parent would otherwise miss its child in a partition that isn't restored yet.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use super::dump::{self, DumpReader};
use super::export::Contents;
use super::instances::Instances;
use super::{Partition, snapshot};
use crate::limits::{DUMP_BYTES_MAX, SNAPSHOT_BYTES_MAX};

/// First byte of a [`RestoreCommand`], of its reply, and of the [`Restoration`] in a snapshot.
pub(super) const VERSION: u8 = 3;

/// A step of the restore `id`. Each may be repeated. Needs cluster version 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreCommand {
    pub(crate) id: u64,
    pub(crate) step: RestoreStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RestoreStep {
    /// Adds the bytes of the snapshot from a position on.
    Part { at: u64, bytes: Bytes },
    /// Replaces the state by the snapshot, which has this size.
    Install { bytes: u64 },
    /// Lets the instances run.
    Start,
    /// As `Start`, and offers the tasks again that workers and services held. Needs cluster version 5.
    ReleaseAndStart,
    /// Only offers those tasks again. A recovery writes it, with any id. Needs cluster version 5.
    Release,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RestoreReply {
    Received,
    Installed,
    /// The partition has data of its own. Nothing changed.
    NotEmpty,
    /// With a human-readable reason. Nothing changed.
    Invalid(String),
}

/// The last restore of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Restoration {
    #[default]
    None,
    Receiving {
        id: u64,
        parts: Vec<Bytes>,
    },
    Paused {
        id: u64,
    },
    Started {
        id: u64,
    },
    /// As `Receiving`, for a dump.
    Loading {
        id: u64,
        received: u64,
        reader: DumpReader,
    },
}

impl RestoreCommand {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    /// Reads `command`; `None` if it is another command.
    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        codec::decode(VERSION, command).ok()
    }
}

impl RestoreReply {
    pub(super) fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(VERSION, bytes)
    }
}

impl Partition {
    /// Returns the first command after a recovery, which may have lost the reports of workers and services. It offers
    /// their tasks again. Needs cluster version 5.
    #[doc(hidden)]
    #[must_use]
    pub fn recovery_command() -> Bytes {
        RestoreCommand { id: 0, step: RestoreStep::Release }.encode()
    }

    /// Returns whether the instances wait for the end of their restore.
    pub(super) const fn is_paused(&self) -> bool {
        matches!(self.restoration, Restoration::Paused { .. })
    }

    pub(super) fn apply_restore(&mut self, RestoreCommand { id, step }: RestoreCommand) -> RestoreReply {
        if step == RestoreStep::Release {
            // A restore that is under way releases the tasks at its end.
            if !self.is_loading() && !self.is_paused() {
                self.release_held_tasks();
            }
            return RestoreReply::Received;
        }

        if let Restoration::Paused { id: known } | Restoration::Started { id: known } = self.restoration
            && known == id
        {
            if step == RestoreStep::ReleaseAndStart && self.is_paused() {
                self.release_held_tasks();
            }
            if matches!(step, RestoreStep::Start | RestoreStep::ReleaseAndStart) {
                self.restoration = Restoration::Started { id };
            }
            return RestoreReply::Installed;
        }
        if self.contents() != Contents::default() {
            return RestoreReply::NotEmpty;
        }

        let received = match &self.restoration {
            Restoration::Receiving { id: known, parts } if *known == id => {
                parts.iter().map(|part| part.len() as u64).sum()
            }
            Restoration::Loading { id: known, received, .. } if *known == id => *received,
            _ => 0,
        };
        let done = match step {
            RestoreStep::Part { at, bytes } if at.saturating_add(bytes.len() as u64) <= received => Ok(None),
            RestoreStep::Part { at, bytes } if at == received && at + bytes.len() as u64 <= DUMP_BYTES_MAX => {
                self.receive(id, at, bytes).map(|()| None)
            }
            RestoreStep::Install { bytes } if bytes == received && received > 0 => self.read_received().map(Some),
            _ => return RestoreReply::Invalid(format!("step doesn't follow the {received} bytes that have arrived")),
        };

        match done {
            Ok(None) => RestoreReply::Received,
            Ok(Some(restored)) => self.install(id, restored),
            Err(error) => {
                self.abandon_restore();
                RestoreReply::Invalid(format!("snapshot can't be read: {error}"))
            }
        }
    }

    /// Makes the instances offer or send the tasks again whose reports a restore or a recovery may have lost.
    fn release_held_tasks(&mut self) {
        if tiebeam_world::mutation("keep-tasks-taken") {
            return;
        }

        let holders = self.instances.after(None).filter(|(_, instance)| !instance.held_tokens().is_empty());
        let ids: Vec<String> = holders.map(|(id, _)| id).collect();
        for id in ids {
            let Some(instance) = self.instances.get_mut(&id) else { continue };
            let tokens = instance.held_tokens();
            tracing::debug!(instance = id, tasks = tokens.len(), "held tasks are released");
            for token in tokens {
                instance.inbox.add_release(token);
                self.messages += 1;
            }

            if self.instances.wake(&id) {
                self.requeue(&id);
            }
            self.instances.settle();
        }
    }

    /// Returns whether the store has rows of a restore that isn't complete. Nothing may read or change them.
    pub(super) const fn is_loading(&self) -> bool {
        matches!(self.restoration, Restoration::Loading { .. })
    }

    /// Drops the parts that have arrived.
    pub(super) fn abandon_restore(&mut self) {
        if self.is_loading() {
            self.instances.store.clear();
        }
        self.restoration = Restoration::None;
    }

    /// Adds the part at position `at`.
    fn receive(&mut self, id: u64, at: u64, part: Bytes) -> Result<(), DecodeError> {
        if at == 0 {
            self.abandon_restore();
            self.restoration = Restoration::Receiving { id, parts: Vec::new() };
        }

        match &mut self.restoration {
            Restoration::Loading { received, reader, .. } => {
                *received += part.len() as u64;
                reader.push(&part, &mut self.instances.store)
            }
            Restoration::Receiving { .. } if at + part.len() as u64 > SNAPSHOT_BYTES_MAX => {
                Err(DecodeError::TooLarge { size: at as usize + part.len() })
            }
            Restoration::Receiving { parts, .. } => {
                parts.push(part);
                let beginning: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).take(8).collect();
                if snapshot::first_version(&beginning) != Some(dump::VERSION) {
                    return Ok(());
                }

                let all = parts.concat();
                let mut reader = DumpReader::default();
                self.instances = Instances::stored();
                let pushed = reader.push(&all, &mut self.instances.store);
                self.restoration = Restoration::Loading { id, received: all.len() as u64, reader };
                pushed
            }
            _ => Ok(()),
        }
    }

    fn read_received(&self) -> Result<Self, DecodeError> {
        match &self.restoration {
            Restoration::Loading { reader, .. } => reader.finish(self.instances.store.clone()),
            Restoration::Receiving { parts, .. } => snapshot::read(&parts.concat(), Instances::stored()),
            _ => Err(DecodeError::Empty),
        }
    }

    /// Takes over the data of `restored`. The term stays, since that of another cluster would fence this one's leaders.
    /// The other numbers only grow, since a running engine and waiting queries compare them with earlier values.
    fn install(&mut self, id: u64, restored: Self) -> RestoreReply {
        *self = Self {
            term: self.term,
            next_queue_number: self.next_queue_number.max(restored.next_queue_number),
            messages: self.messages.saturating_add(restored.messages),
            restores: self.restores + 1,
            restoration: Restoration::Paused { id },
            overload: self.overload.clone(),
            engine: self.engine.clone(),
            ..restored
        };
        self.store_versions();
        for instance in std::mem::take(&mut self.run_queue).into_values() {
            self.requeue(&instance);
            self.instances.settle();
        }
        RestoreReply::Installed
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::command::{Append, Command, Reply, Sleep};
    use crate::partition::{ExportAnswer, ExportQuery};

    fn start(partition: &mut Partition, id: &str) {
        partition.execute(Command::Start { id: id.to_owned(), definition: "d".to_owned(), input: Bytes::new() });
    }

    fn sleep(partition: &mut Partition, id: &str, term: u64) -> Reply {
        let id = id.to_owned();
        let events = Vec::new();
        let received = Vec::new();
        let sleep = Some(Sleep { until_ms: 9, seen: 0 });
        partition.execute(Command::Append(Append { id, position: 0, term, node: 1, at_ms: 1, events, received, sleep }))
    }

    fn ask(partition: &Partition, query: ExportQuery) -> ExportAnswer {
        ExportAnswer::decode(&partition.query(&query.encode())).unwrap()
    }

    fn apply(partition: &mut Partition, step: RestoreStep) -> RestoreReply {
        RestoreReply::decode(&partition.apply(1, &RestoreCommand { id: 7, step }.encode())).unwrap()
    }

    /// Exports a partition with a queued and a sleeping instance, to which a leader of term 50 has written.
    fn exported() -> Bytes {
        let mut source = Partition::new();
        ["queued", "asleep"].into_iter().for_each(|id| start(&mut source, id));
        sleep(&mut source, "asleep", 50);
        ask(&source, ExportQuery::Hold { token: 1 });
        assert!(source.is_held());
        ask(&source, ExportQuery::Freeze { token: 1 });
        assert!(!source.is_held());
        start(&mut source, "too late");
        let ExportAnswer::Bytes(bytes) = ask(&source, ExportQuery::Read { token: 1, at: 0 }) else { panic!("lost") };
        bytes
    }

    #[tokio::test(start_paused = true)]
    async fn restored_instances_wait_for_the_start_and_every_step_may_be_repeated() {
        let bytes = exported();
        let mut target = Partition::new();
        let part = |from: usize, to| RestoreStep::Part { at: from as u64, bytes: bytes.slice(from..to) };
        let install = RestoreStep::Install { bytes: bytes.len() as u64 };
        for early in [part(5, bytes.len()), install.clone(), RestoreStep::Start] {
            assert!(matches!(apply(&mut target, early), RestoreReply::Invalid(_)));
        }
        for step in [part(0, 5), part(0, 5), part(5, bytes.len()), install.clone(), part(0, 5), install] {
            assert!(matches!(apply(&mut target, step), RestoreReply::Received | RestoreReply::Installed));
            let mut copy = Partition::new();
            copy.restore(&target.snapshot()).unwrap();
            assert_eq!(copy, target);
            assert_eq!((target.queued(0, 9), target.next_wake_ms()), (Vec::new(), None));
        }
        assert_ne!(target.peek_version(), Partition::new().peek_version(), "waiting queries are tried again");
        assert_eq!(apply(&mut target, RestoreStep::Start), RestoreReply::Installed);
        target.check();
        assert_eq!((target.queued(0, 9), target.next_wake_ms()), (vec![(2, "queued".to_owned())], Some(9)));
        assert_eq!(target.status("too late"), None);
        assert_eq!(sleep(&mut target, "queued", 1), Reply::Recorded { position: 0 }, "old term fences nobody");
    }

    #[tokio::test(start_paused = true)]
    async fn restore_never_replaces_an_instance() {
        let bytes = exported();
        let mut target = Partition::new();
        apply(&mut target, RestoreStep::Part { at: 0, bytes: bytes.clone() });
        start(&mut target, "own");
        let reply = apply(&mut target, RestoreStep::Install { bytes: bytes.len() as u64 });
        assert_eq!(reply, RestoreReply::NotEmpty);
    }

    #[tokio::test(start_paused = true)]
    async fn hold_that_has_expired_or_was_passed_by_another_leader_freezes_nothing() {
        let mut partition = Partition::new();
        start(&mut partition, "a");
        ask(&partition, ExportQuery::Hold { token: 1 });
        sleep(&mut partition, "a", 2);
        assert_eq!(ask(&partition, ExportQuery::Freeze { token: 1 }), ExportAnswer::Lost);
        ask(&partition, ExportQuery::Hold { token: 2 });
        tiebeam_world::sleep(std::time::Duration::from_secs(6)).await;
        assert!(!partition.is_held());
        assert_eq!(ask(&partition, ExportQuery::Freeze { token: 2 }), ExportAnswer::Lost);
    }

    /// Sent between nodes, and stored in logs and snapshots: a change of the format needs a new version.
    #[test]
    fn restore_commands_are_golden_and_need_cluster_version_3() {
        let part = RestoreStep::Part { at: 0, bytes: Bytes::from_static(b"s") };
        let mut partition = Partition::new();
        for (step, golden) in [
            (part, &[3, 7, 0, 0, 1, b's'][..]),
            (RestoreStep::Install { bytes: 9 }, &[3, 7, 1, 9]),
            (RestoreStep::Start, &[3, 7, 2]),
        ] {
            let command = RestoreCommand { id: 7, step }.encode();
            assert_eq!(command, golden);
            assert!(partition.admit(&command, ClusterVersion::V2).is_err());
            assert_eq!(partition.admit(&command, ClusterVersion::V3), Ok(()));
            partition.apply(1, &command);
        }
        assert_eq!(
            partition.snapshot(),
            [&Partition::new().snapshot()[..], &[6, 0, 0, 0, 3, 1, 7, 1, 1, b's']].concat()
        );
        let release = RestoreCommand { id: 7, step: RestoreStep::ReleaseAndStart }.encode();
        assert_eq!(release[..], [3, 7, 3]);
        assert!(partition.admit(&release, ClusterVersion::V4).is_err());
        assert_eq!(partition.admit(&release, ClusterVersion::V5), Ok(()));
        assert_eq!(Partition::recovery_command()[..], [3, 0, 4]);
        assert!(partition.admit(&Partition::recovery_command(), ClusterVersion::V4).is_err());
        assert_eq!(ExportQuery::Read { token: 5, at: 6 }.encode(), [3, 3, 5, 6]);
    }
}
