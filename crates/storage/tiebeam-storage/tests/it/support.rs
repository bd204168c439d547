use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use tiebeam_storage::fault::MemDisk;
use tiebeam_storage::{Blob, Config, Entry, GroupLog, OpenError, Recovered, StateSlot, Wal, WriteError};
use tiebeam_wire::GroupId;

pub(crate) const GROUP: GroupId = GroupId(7);
pub(crate) const FIRST_SEGMENT: &str = "/node/wal/00000000000000000001.wal";

/// Small limits, so that short workloads start new segments and read from the disk.
pub(crate) fn config() -> Config {
    Config {
        segment_bytes_max: 700,
        batch_bytes_max: 400,
        queue_writes_max: 64,
        cache_bytes_max: 0,
        ..Config::new("/node")
    }
}

/// Limits that a test never reaches, so that there is only one segment.
pub(crate) fn single_segment_config() -> Config {
    Config::new("/node")
}

/// Returns the end of the written data in a segment whose last byte isn't 0. Allocated space follows it.
pub(crate) fn written(disk: &MemDisk, segment: &str) -> usize {
    let bytes = disk.contents(segment).expect("there is such a segment");
    bytes.iter().rposition(|byte| *byte != 0).expect("it holds something") + 1
}

pub(crate) fn open(disk: &MemDisk) -> Wal {
    try_open(disk).expect("the disk is intact").0
}

pub(crate) fn try_open(disk: &MemDisk) -> Result<(Wal, Recovered), OpenError> {
    Wal::open(config(), Arc::new(disk.clone()))
}

pub(crate) fn open_single_segment(disk: &MemDisk) -> Result<(Wal, Recovered), OpenError> {
    Wal::open(single_segment_config(), Arc::new(disk.clone()))
}

type Answer = Result<(), WriteError>;

/// Makes a write and waits until it is done.
pub(crate) fn wait(write: impl FnOnce(Box<dyn FnOnce(Answer) + Send>) -> Answer) -> Answer {
    let (sender, receiver) = mpsc::channel();
    write(Box::new(move |answer| sender.send(answer).expect("the test waits")))?;
    receiver.recv().expect("every accepted write is answered")
}

pub(crate) fn entry(index: u64, payload: impl Into<Bytes>) -> Entry {
    Entry { index, payload: payload.into() }
}

pub(crate) fn append(log: &GroupLog, payloads: &[&'static str]) -> Answer {
    let entries = (log.last_index() + 1..).zip(payloads).map(|(index, payload)| entry(index, *payload)).collect();
    wait(|done| log.append(entries, done))
}

/// Returns the payloads of all entries.
pub(crate) fn payloads(log: &GroupLog) -> Vec<String> {
    let entries = log.read(log.first_index()..u64::MAX, usize::MAX).expect("all entries can be read");
    entries.iter().map(|entry| String::from_utf8_lossy(&entry.payload).into_owned()).collect()
}

/// The expected contents of a group's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupModel {
    pub(crate) purged: u64,
    pub(crate) entries: Vec<Bytes>,
    pub(crate) slots: BTreeMap<StateSlot, Bytes>,
}

pub(crate) type Model = BTreeMap<GroupId, GroupModel>;

#[derive(Clone, Debug)]
pub(crate) enum Op {
    Append { group: u64, count: u64, bytes: usize },
    Truncate { group: u64, back: u64 },
    Purge { group: u64, ahead: u64 },
    Put { group: u64, slot: StateSlot },
    Remove { group: u64 },
}

impl Op {
    /// Selects an operation by 64 random bits.
    pub(crate) fn draw(random: u64) -> Self {
        let group = 1 + (random >> 8) % 3;
        let small = (random >> 16) % 8;
        let bytes = usize::try_from((random >> 24) % 150).expect("small");
        match random % 16 {
            0..=6 => Self::Append { group, count: 1 + small % 4, bytes },
            7..=8 => Self::Truncate { group, back: small % 5 },
            9..=11 => Self::Purge { group, ahead: small },
            12..=13 => Self::Put { group, slot: StateSlot::Vote },
            14 => Self::Put { group, slot: StateSlot::Committed },
            _ => Self::Remove { group },
        }
    }

    pub(crate) fn is_lazy(&self) -> bool {
        matches!(self, Self::Put { slot, .. } if slot.is_lazy())
    }

    /// Returns whether some of its entries may have blobs.
    pub(crate) fn has_blobs(&self) -> bool {
        matches!(self, Self::Append { bytes, .. } if *bytes > 100)
    }

    pub(crate) fn group(&self) -> GroupId {
        let (Self::Append { group, .. }
        | Self::Truncate { group, .. }
        | Self::Purge { group, .. }
        | Self::Put { group, .. }
        | Self::Remove { group }) = self;
        GroupId(*group)
    }

    /// Applies the operation to the model and to the log. `version` makes its payloads distinct from all others.
    pub(crate) fn apply(
        &self,
        version: u64,
        model: &mut Model,
        wal: &Wal,
        done: impl FnOnce(Answer) + Send + 'static,
    ) -> Answer {
        let id = self.group();
        let log = wal.group(self.group());
        let value = Bytes::from(format!("v{version}"));
        let last = |group: &GroupModel| group.purged + group.entries.len() as u64;
        let known = model.get(&id).cloned().unwrap_or_default();

        match self {
            Self::Append { count, bytes, .. } => {
                let group = model.entry(id).or_default();
                let first = last(group) + 1;
                let text = |index| Bytes::from(format!("{id}/{index}/v{version}{}", ".".repeat(*bytes)));
                group.entries.extend((first..first + count).map(text));
                let blob_of = |entry: &Entry| {
                    let blob = Blob { bytes: *bytes, begins_file: entry.index.is_multiple_of(5) };
                    (self.has_blobs() && !entry.index.is_multiple_of(3)).then_some(blob)
                };
                let entries = (first..first + count).map(|index| entry(index, text(index))).collect();
                log.append_with_blobs(entries, blob_of, done)
            }
            Self::Truncate { back, .. } => {
                let after = last(&known).saturating_sub(*back);
                if let Some(group) = model.get_mut(&id) {
                    group.entries.truncate(usize::try_from(after.saturating_sub(group.purged)).expect("small"));
                }
                log.truncate_after(after, done)
            }
            Self::Purge { ahead, .. } => {
                let upto = known.purged + ahead;
                if *ahead > 0 {
                    let group = model.entry(id).or_default();
                    group.entries.drain(..group.entries.len().min(usize::try_from(*ahead).expect("small")));
                    group.purged = upto;
                    group.slots.insert(StateSlot::Purged, value.clone());
                }
                log.purge(upto, value, done)
            }
            Self::Put { slot, .. } => {
                model.entry(id).or_default().slots.insert(*slot, value.clone());
                log.put_state(*slot, value, done)
            }
            Self::Remove { .. } => {
                model.remove(&id);
                log.remove(done)
            }
        }
    }
}

/// Reads the whole log.
pub(crate) fn observe(wal: &Wal) -> Model {
    wal.groups().into_iter().map(|id| (id, observe_group(&wal.group(id)))).collect()
}

fn observe_group(log: &GroupLog) -> GroupModel {
    let first = log.first_index();
    let entries = log.read(first..u64::MAX, usize::MAX).expect("all entries can be read");
    assert_eq!(log.last_index(), first - 1 + entries.len() as u64);
    assert!((first..).zip(&entries).all(|(index, entry)| entry.index == index), "indexes are consecutive");
    let slots = [StateSlot::Vote, StateSlot::Committed, StateSlot::Purged];
    GroupModel {
        purged: first - 1,
        entries: entries.into_iter().map(|entry| entry.payload).collect(),
        slots: slots.into_iter().filter_map(|slot| Some((slot, log.state(slot)?))).collect(),
    }
}
