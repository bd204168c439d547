//! The index of one replica of a topic of events. It names the offsets at which matching events may be.
//!
//! The index only saves work. Its files aren't synced, a damaged one is built again from the topic, and events that it
//! doesn't cover are scanned. The [`Fingerprint`] of its newest event shows whether it belongs to the topic as it is
//! now. All methods block.

mod run;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_api::EventOrder;
use tiebeam_storage::disk::{Disk, is_shortage};
use tiebeam_topics::batch::Record;
use tiebeam_world::lock;

use self::run::{OpenRun, select_in_file};
use crate::filter::Filter;

/// The number of events that are scanned at a time where the index doesn't cover them.
const SCAN_EVENTS: u64 = 2_048;

#[derive(Debug)]
pub(crate) struct Index {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    is_loaded: bool,
    /// The runs in files. They are consecutive, and `open` follows them.
    runs: Vec<RunFile>,
    open: OpenRun,
    /// The checksum of the last event of `open`, if it has any.
    open_checksum: u32,
}

/// A run in a file, which is named `START-END-CHECKSUM`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RunFile {
    offsets: Range<u64>,
    /// The checksum of its last event.
    checksum: u32,
}

/// Distinguishes an event from one that another history of its topic has at the same offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    pub(crate) offset: u64,
    checksum: u32,
}

/// The result of one step through the index.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Candidates {
    /// The offsets at which matching events may be, in the order of the search.
    pub(crate) ranges: Vec<Range<u64>>,
    /// The offsets that are left to search after those.
    pub(crate) rest: Range<u64>,
}

impl Fingerprint {
    pub(crate) fn of(record: &Record) -> Self {
        let checksum = crc32c::crc32c(record.value.as_deref().unwrap_or_default());
        Self {
            offset: record.offset.get(),
            checksum: crc32c::crc32c_append(checksum, &record.timestamp_ms.to_le_bytes()),
        }
    }
}

impl Candidates {
    /// Takes a step through `rest` in `order` without an index: all offsets are candidates.
    pub(crate) fn unindexed(rest: Range<u64>, order: EventOrder) -> Self {
        let Range { start, end } = rest;
        let count = SCAN_EVENTS.min(end - start);
        let (range, rest) = match order {
            EventOrder::Newest => (end - count..end, start..end - count),
            EventOrder::Oldest => (start..start + count, start + count..end),
        };
        Self { ranges: vec![range], rest }
    }
}

impl RunFile {
    fn parse(name: &str) -> Option<Self> {
        let [start, end, checksum] = name.split('-').collect::<Vec<_>>()[..] else { return None };
        Some(Self { offsets: start.parse().ok()?..end.parse().ok()?, checksum: checksum.parse().ok()? })
    }

    fn name(&self) -> String {
        format!("{:020}-{:020}-{}", self.offsets.start, self.offsets.end, self.checksum)
    }
}

impl Index {
    pub(crate) const fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        let state = State { is_loaded: false, runs: Vec::new(), open: OpenRun::new(0), open_checksum: 0 };
        Self { disk, dir, state: Mutex::new(state) }
    }

    /// Returns the fingerprint of the newest event that the index covers.
    pub(crate) fn newest(&self) -> Option<Fingerprint> {
        let state = self.state();
        let (end, checksum) = if state.open.offsets.is_empty() {
            state.runs.last().map(|run| (run.offsets.end, run.checksum))?
        } else {
            (state.open.offsets.end, state.open_checksum)
        };
        Some(Fingerprint { offset: end - 1, checksum })
    }

    /// Removes the runs of events before `offsets`, and those that reach beyond it. Returns the next offset to add.
    pub(crate) fn retain(&self, offsets: Range<u64>) -> u64 {
        let mut state = self.state();
        self.truncate(&mut state, offsets.end);
        let expired = state.runs.partition_point(|run| run.offsets.end <= offsets.start);
        state.runs.drain(..expired).for_each(|run| self.remove(&run.name()));
        if state.open.offsets.end < offsets.start {
            state.open = OpenRun::new(offsets.start);
        }
        state.open.offsets.end
    }

    /// Adds the `records` that were read from the offset `from` on, unless the index has changed since.
    pub(crate) fn add(&self, from: u64, records: impl Iterator<Item = Record>) -> io::Result<()> {
        let mut state = self.state();
        if state.open.offsets.end != from {
            return Ok(());
        }

        let mut records = records.filter(|record| record.offset.get() >= from).peekable();
        while let Some(record) = records.next() {
            if state.open.is_full() {
                let run = RunFile { offsets: state.open.offsets.clone(), checksum: state.open_checksum };
                self.disk.create_dir(&self.dir)?;
                let written = self.disk.create(&self.dir.join(run.name()))?.write_at(&state.open.encode(), 0);
                written.inspect_err(|_| self.remove(&run.name()))?;
                state.open = OpenRun::new(run.offsets.end);
                state.runs.push(run);
            }

            state.open.add(record.offset.get(), record.value.as_deref().unwrap_or_default());
            // Only the last event of a run, or of this call, needs its checksum.
            if state.open.is_full() || records.peek().is_none() {
                state.open_checksum = Fingerprint::of(&record).checksum;
            }
        }
        Ok(())
    }

    /// Goes through `rest` in `order` until it finds candidates.
    pub(crate) fn candidates(
        &self,
        filter: &Filter,
        mut rest: Range<u64>,
        order: EventOrder,
    ) -> io::Result<Candidates> {
        let mut ranges = Vec::new();
        while ranges.is_empty() && !rest.is_empty() {
            let (covered, selected) = match order {
                EventOrder::Newest => self.select(filter, rest.end - 1)?,
                EventOrder::Oldest => self.select(filter, rest.start)?,
            };
            let within = |range: Range<u64>| range.start.max(rest.start)..range.end.min(rest.end);
            ranges = selected.into_iter().map(within).filter(|range| !range.is_empty()).collect();
            let covered = within(covered);
            match order {
                EventOrder::Newest => (rest.end, ()) = (covered.start, ranges.reverse()),
                EventOrder::Oldest => rest.start = covered.end,
            }
        }
        Ok(Candidates { ranges, rest })
    }

    /// Returns the offsets of the run that has `offset`, and its candidates.
    fn select(&self, filter: &Filter, offset: u64) -> io::Result<(Range<u64>, Vec<Range<u64>>)> {
        let state = self.state();
        if state.open.offsets.contains(&offset) {
            return Ok((state.open.offsets.clone(), state.open.select(filter)));
        }

        let run = state.runs.get(state.runs.partition_point(|run| run.offsets.end <= offset));
        let Some(run) = run.filter(|run| run.offsets.contains(&offset)).cloned() else {
            let start = offset - offset % SCAN_EVENTS;
            let indexed_end = if state.open.offsets.end <= offset { state.open.offsets.end } else { 0 };
            let uncovered = start.max(indexed_end)..start + SCAN_EVENTS;
            return Ok((uncovered.clone(), vec![uncovered]));
        };
        drop(state);

        let path = self.dir.join(run.name());
        match self.disk.open(&path).and_then(|file| select_in_file(&*file, filter)) {
            Ok(selected) => Ok((run.offsets, selected)),
            Err(error) if is_shortage(&error) => Err(error),
            Err(error) => {
                let mut state = self.state();
                // Retention may have removed it meanwhile.
                if state.runs.contains(&run) {
                    tracing::warn!(%error, path = %path.display(), "index of events is damaged, building it again");
                    self.truncate(&mut state, run.offsets.start);
                }
                drop(state);
                self.select(filter, offset)
            }
        }
    }

    /// Removes the runs that reach beyond `end`.
    fn truncate(&self, state: &mut State, end: u64) {
        if state.open.offsets.end > end {
            let kept = state.runs.partition_point(|run| run.offsets.end <= end);
            state.runs.drain(kept..).for_each(|run| self.remove(&run.name()));
            state.open = OpenRun::new(state.runs.last().map_or(0, |run| run.offsets.end));
        }
    }

    /// Locks the state. The first call finds the runs by the names of their files.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        if !std::mem::replace(&mut state.is_loaded, true) {
            for name in self.disk.list(&self.dir).unwrap_or_default() {
                let follows =
                    |run: &RunFile| state.runs.last().is_none_or(|last| last.offsets.end == run.offsets.start);
                match RunFile::parse(&name).filter(|run| !run.offsets.is_empty() && follows(run)) {
                    Some(run) => state.runs.push(run),
                    None => self.remove(&name),
                }
            }
            state.open = OpenRun::new(state.runs.last().map_or(0, |run| run.offsets.end));
        }
        state
    }

    fn remove(&self, name: &str) {
        if let Err(error) = self.disk.remove(&self.dir.join(name)) {
            tracing::debug!(%error, name, "file of the index of events can't be removed before the next start");
        }
    }
}

#[cfg(test)]
mod tests;
