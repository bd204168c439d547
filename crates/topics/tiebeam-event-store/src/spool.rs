//! Keeps the cluster's own events in memory and in a file until their topic has them.

mod file;

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tiebeam_events::{Event, EventRecorder, Pending};
use tiebeam_storage::disk::Disk;
use tiebeam_world::lock;
use tokio::sync::Notify;

use self::file::{FRAME_BYTES, Frame, SpoolFile};
use crate::topics::Source;

/// The node has dropped events: its buffer or spool file was full, the file was damaged, or the node stopped before the
/// events of its programs were stored.
///
/// Damage at the beginning or the end of the file counts as one event, since the node can't tell how many it has lost
/// there.
///
/// Data: `source`: `cluster` or `user`; `count`.
const EVENTS_DROPPED_EVENT: &str = "events.dropped";

/// The most bytes that wait in the spool. A full spool drops new events.
const SPOOL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The part of the spool that only audit entries may use. So other events are dropped first.
const AUDIT_RESERVE_BYTES: usize = 2 * 1024 * 1024;

/// The file is replaced when it is this much larger than the waiting events.
const OBSOLETE_BYTES_MAX: usize = 1024 * 1024;

/// The cluster's own events that this node has recorded, and that aren't known to be stored.
#[derive(Debug)]
pub(crate) struct Spool {
    recorder: EventRecorder,
    queue: Mutex<Queue>,
    /// Locked before `queue`, and only by blocking work.
    file: Mutex<SpoolFile>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    entries: VecDeque<Entry>,
    /// The size of the entries' frames.
    bytes: usize,
    /// The stream of this start of the node, and the number of its next event.
    stream: u64,
    next_number: u64,
    /// Positions count all entries since the start. This is that of the first entry.
    front: u64,
    /// The position up to which the file has the entries.
    saved: u64,
    /// Whether the node has ever had a spool file.
    has_file: bool,
    /// The dropped events that no event reports yet, and the same number as the file has it.
    unreported: u64,
    unreported_in_file: u64,
    /// The number of events that the buffer has given out or dropped.
    taken: u64,
}

#[derive(Debug)]
struct Entry {
    stream: u64,
    number: u64,
    event: Pending,
    /// Whether the buffer has counted the event as recorded.
    is_counted: bool,
    /// The value of [`Queue::taken`] after the event.
    taken: u64,
}

/// The oldest events of the spool, which belong to one stream.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unsent {
    pub(crate) stream: u64,
    pub(crate) first: u64,
    pub(crate) events: Vec<Bytes>,
}

impl Spool {
    /// Loads the events that earlier starts have left in `dir`. Blocks.
    pub(crate) fn open(recorder: EventRecorder, disk: Arc<dyn Disk>, dir: &Path, stream: u64) -> Self {
        let file = SpoolFile::new(disk, dir);
        let mut queue = Queue { stream, ..Queue::default() };
        let read = file.read(2 * SPOOL_BYTES_MAX).unwrap_or_else(|error| {
            tracing::error!(%error, dir = %dir.display(), "spool of events can't be read, its events are lost");
            None
        });
        queue.has_file = read.is_some();
        queue.load(read.unwrap_or_default(), &recorder, dir);
        queue.report_drops(&recorder);
        Self { recorder, queue: Mutex::new(queue), file: Mutex::new(file), arrived: Notify::new() }
    }

    /// Moves all events from the recorder's buffer into the spool's memory.
    pub(crate) fn fill(&self) {
        let buffer = self.recorder.cluster_buffer();
        let mut queue = lock(&self.queue);
        let Some(taken) = buffer.take(usize::MAX) else { return };
        let first = taken.end - taken.events.len() as u64;
        let dropped_by_buffer = first - queue.taken;

        let mut dropped = 0;
        for (end, event) in (first + 1..).zip(taken.events) {
            queue.taken = end;
            let bytes_max = if event.is_audit { SPOOL_BYTES_MAX } else { SPOOL_BYTES_MAX - AUDIT_RESERVE_BYTES };
            if queue.bytes + FRAME_BYTES + event.json.len() <= bytes_max {
                queue.push_new(event).is_counted = true;
            } else {
                dropped += 1;
            }
        }

        if dropped > 0 && queue.unreported == 0 {
            tracing::warn!("spool of events is full: the cluster's new events are dropped until it stores them again");
        }
        buffer.count(0, dropped);
        queue.unreported += dropped_by_buffer + dropped;
        queue.report_drops(&self.recorder);
        self.arrived.notify_one();
    }

    /// Returns whether the node has ever had a spool file.
    pub(crate) fn has_file(&self) -> bool {
        lock(&self.queue).has_file
    }

    /// Brings the file up to date, and releases the audit entries that wait for it. Blocks.
    pub(crate) fn save(&self) -> io::Result<()> {
        let mut file = lock(&self.file);
        let queue = lock(&self.queue);

        let len = file.len().filter(|len| *len <= (queue.bytes + OBSOLETE_BYTES_MAX) as u64);
        let is_obsolete = queue.saved <= queue.front && queue.unreported_in_file == 0;
        let kept = if is_obsolete { file.len().map(|_| 0) } else { len };
        let skipped = kept.map_or(0, |_| queue.saved.saturating_sub(queue.front) as usize);

        let mut frames = Vec::new();
        for Entry { stream, number, event, .. } in queue.entries.iter().skip(skipped) {
            Frame { stream: *stream, number: *number, json: event.json.clone() }.write_to(&mut frames);
        }
        let end = queue.front + queue.entries.len() as u64;
        let unreported = queue.unreported;
        if unreported.max(queue.unreported_in_file) > 0 {
            Frame { stream: 0, number: unreported, json: Bytes::new() }.write_to(&mut frames);
        }
        drop(queue);

        match kept {
            Some(kept) => file.append(kept, &frames)?,
            None => file.replace(&frames)?,
        }

        let mut queue = lock(&self.queue);
        queue.release_audit_entries(end);
        queue.saved = end;
        queue.unreported_in_file = unreported;
        queue.has_file = true;
        Ok(())
    }

    /// Releases the audit entries without writing them, while the cluster's version allows no file.
    pub(crate) fn skip_saving(&self) {
        let mut queue = lock(&self.queue);
        let end = queue.front + queue.entries.len() as u64;
        queue.release_audit_entries(end);
        queue.saved = end;
    }

    /// Waits for events, and returns the oldest ones: at least one, and otherwise up to `bytes_max`.
    pub(crate) async fn unsent(&self, bytes_max: usize) -> Unsent {
        loop {
            if let Some(unsent) = lock(&self.queue).unsent(bytes_max) {
                return unsent;
            }
            self.arrived.notified().await;
        }
    }

    /// Removes the oldest `count` events, which the topic has. Returns whether there was room for a report of dropped
    /// events now, which is yet to be saved.
    pub(crate) fn confirm(&self, count: usize) -> bool {
        let buffer = self.recorder.cluster_buffer();
        let mut queue = lock(&self.queue);
        let stored: Vec<Entry> = queue.entries.drain(..count).collect();
        queue.front += count as u64;
        queue.bytes -= stored.iter().map(|entry| FRAME_BYTES + entry.event.json.len()).sum::<usize>();
        let has_reported = queue.report_drops(&self.recorder);
        if queue.entries.is_empty() {
            queue.entries.shrink_to_fit();
        }
        buffer.count(stored.iter().filter(|entry| entry.is_counted).count() as u64, 0);
        buffer.complete(stored.last().map_or(0, |entry| entry.taken));
        for waiter in stored.into_iter().filter_map(|entry| entry.event.waiter) {
            // The caller may have stopped waiting.
            let _ = waiter.send(None);
        }
        has_reported
    }
}

impl Queue {
    /// Adds the events of the file in `dir`, and reports those that are damaged as dropped.
    fn load(&mut self, mut file: Bytes, recorder: &EventRecorder, dir: &Path) {
        let mut damaged_ends = 0;
        while !file.is_empty() {
            let (bytes, frame) = Frame::take_next(&mut file);
            if bytes > 0 {
                tracing::warn!(bytes, dir = %dir.display(), "skipping a torn or damaged part of the spool of events");
                let count = frame.as_ref().map_or(0, |next| self.fill_gap(next, bytes / FRAME_BYTES, recorder));
                damaged_ends += u64::from(count == 0);
            }
            match frame {
                Some(Frame { stream: 0, number, .. }) => self.unreported = number,
                Some(frame) => self.push_loaded(frame),
                None => {}
            }
        }
        // At the ends of a stream no numbers show how many events are missing.
        self.unreported += damaged_ends;
    }

    /// Adds a report in place of each event that is missing between the last entry and `next`, up to `count_max`.
    /// Returns their number. A report has the number of its event, so the topic takes it only if it lacks that event.
    fn fill_gap(&mut self, next: &Frame, count_max: usize, recorder: &EventRecorder) -> usize {
        let Some(last) = self.entries.back().filter(|last| last.stream == next.stream) else { return 0 };
        let Ok(json) = recorder.encode_system(dropped(Source::Cluster, 1)) else { return 0 };
        let missing = (last.number + 1..next.number).take(count_max);
        let reports: Vec<_> = missing.map(|number| Frame { stream: next.stream, number, json: json.clone() }).collect();
        let count = reports.len();
        for report in reports {
            self.push_loaded(report);
        }
        count
    }

    fn push_loaded(&mut self, Frame { stream, number, json }: Frame) {
        let event = Pending { json, is_audit: false, waiter: None };
        self.push(Entry { stream, number, event, is_counted: false, taken: 0 });
    }

    fn push(&mut self, entry: Entry) {
        self.bytes += FRAME_BYTES + entry.event.json.len();
        self.entries.push_back(entry);
    }

    fn push_new(&mut self, event: Pending) -> &mut Entry {
        self.push(Entry { stream: self.stream, number: self.next_number, event, is_counted: false, taken: self.taken });
        self.next_number += 1;
        self.entries.back_mut().expect("an entry was just added")
    }

    /// Reports the dropped events, once the spool has so much room that one report covers the whole overflow.
    /// Returns whether it has.
    fn report_drops(&mut self, recorder: &EventRecorder) -> bool {
        let is_due = self.unreported > 0 && self.bytes <= SPOOL_BYTES_MAX / 2;
        if is_due {
            let report = report_drops(Source::Cluster, std::mem::take(&mut self.unreported));
            if let Ok(json) = recorder.encode_system(report) {
                self.push_new(Pending { json, is_audit: false, waiter: None });
            }
        }
        is_due
    }

    fn release_audit_entries(&mut self, end: u64) {
        let [from, to] = [self.saved, end].map(|position| position.saturating_sub(self.front) as usize);
        let audit = self.entries.range_mut(from..to).filter(|entry| entry.event.is_audit);
        for waiter in audit.filter_map(|entry| entry.event.waiter.take()) {
            // The caller may have stopped waiting.
            let _ = waiter.send(None);
        }
    }

    fn unsent(&self, bytes_max: usize) -> Option<Unsent> {
        let &Entry { stream, number: first, .. } = self.entries.front()?;
        let mut bytes = 0;
        let follows = |(number, entry): &(u64, &Entry)| {
            bytes += entry.event.json.len();
            (entry.stream, entry.number) == (stream, *number) && (*number == first || bytes <= bytes_max)
        };
        let events = (first..).zip(&self.entries).take_while(follows).map(|(_, entry)| entry.event.json.clone());
        Some(Unsent { stream, first, events: events.collect() })
    }
}

/// Logs that `count` events of `source` were dropped, and returns the event that says so.
pub(crate) fn report_drops(source: Source, count: u64) -> Event {
    tracing::warn!(source = source.name(), count, "events were dropped before the cluster had stored them");
    dropped(source, count)
}

fn dropped(source: Source, count: u64) -> Event {
    Event::new(EVENTS_DROPPED_EVENT).data(&serde_json::json!({ "source": source.name(), "count": count }))
}

#[cfg(test)]
mod tests;
