//! Reads entries from memory, or from the disk and verifies them.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::ReadError;
use super::blob::{BLOB_LOCATION_BYTES, BLOB_OWNER_BYTES, BlobLocation};
use super::entry::{Entry, Location, SplitEntry};
use super::group::{EntrySource, Group};
use super::open_log::OpenLog;
use crate::format::{RECORD_HEADER_BYTES, RecordKind, verify};

/// The largest number of bytes that one call reads from consecutive records.
const RUN_BYTES_MAX: u64 = 1 << 20;

/// Reads the records at `locations`, which are all in one segment. The writer uses it to move entries.
pub(crate) fn read_located(
    group: &Group,
    shared: &OpenLog,
    locations: &[(u64, Location)],
) -> Result<Vec<Entry>, ReadError> {
    let mut entries = Vec::with_capacity(locations.len());
    for (index, location) in locations {
        load_run(group, shared, *index, &[*location], &mut entries)?;
    }
    Ok(entries.into_iter().map(Entry::from).collect())
}

pub(super) fn read(
    group: &Group,
    shared: &OpenLog,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<Vec<SplitEntry>, ReadError> {
    let attempt = || {
        if let Some(error) = shared.queue.failure() {
            return Err(ReadError::Stopped(error));
        }
        let plan = plan(group, &range, bytes_max)?;
        load(group, shared, range.start, &plan)
    };
    match attempt() {
        // A truncation or purge removed the segment after the plan was made. A new plan takes that into account.
        Err(ReadError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => attempt(),
        result => result,
    }
}

fn plan(group: &Group, range: &Range<u64>, bytes_max: usize) -> Result<Vec<EntrySource>, ReadError> {
    let state = group.lock();
    if range.is_empty() {
        return Ok(Vec::new());
    }
    if range.start <= state.purged {
        return Err(ReadError::Purged { group: group.id, index: range.start, first: state.purged + 1 });
    }

    let mut plan = Vec::new();
    let mut bytes = 0;
    for index in range.start..range.end.min(state.last + 1) {
        let found = state.find(index);
        bytes += match &found {
            EntrySource::Memory(entry) => entry.len(),
            EntrySource::Disk(location) | EntrySource::DiskWithBlob(location, _) => location.length as usize,
        };
        if bytes > bytes_max && !plan.is_empty() {
            break;
        }
        plan.push(found);
    }
    Ok(plan)
}

fn load(group: &Group, shared: &OpenLog, first: u64, plan: &[EntrySource]) -> Result<Vec<SplitEntry>, ReadError> {
    let mut entries = Vec::with_capacity(plan.len());
    while entries.len() < plan.len() {
        let index = first + entries.len() as u64;
        match &plan[entries.len()] {
            EntrySource::Memory(entry) => entries.push(entry.clone()),
            EntrySource::Disk(location) => {
                let run = run(*location, &plan[entries.len() + 1..]);
                load_run(group, shared, index, &run, &mut entries)?;
            }
            EntrySource::DiskWithBlob(location, blob) => {
                entries.push(Entry { index, payload: load_with_blob(group, shared, index, *location, blob)? }.into());
            }
        }
    }
    Ok(entries)
}

fn load_with_blob(
    group: &Group,
    shared: &OpenLog,
    index: u64,
    location: Location,
    blob: &BlobLocation,
) -> Result<Bytes, ReadError> {
    let inside_bytes = location.length as usize - blob.outside_bytes();
    let record = Location { length: (BLOB_LOCATION_BYTES + inside_bytes) as u32, ..location };
    let mut records = Vec::with_capacity(1);
    load_run(group, shared, index, &[record], &mut records)?;
    let mut payload = vec![0; location.length as usize];
    let (inside, outside) = payload.split_at_mut(inside_bytes);
    inside.copy_from_slice(&records[0].body[BLOB_LOCATION_BYTES..]);
    let read = shared.files.open_blobs(blob.file);
    let path = shared.files.blob_path(blob.file);
    match read.and_then(|file| file.read_at(outside, blob.offset + BLOB_OWNER_BYTES as u64)) {
        Ok(()) if blob.matches(outside) => Ok(payload.into()),
        Err(source) if source.kind() != io::ErrorKind::UnexpectedEof => Err(ReadError::Io { path, source }),
        _ => Err(ReadError::Corrupt { group: group.id, index, path, offset: blob.offset }),
    }
}

/// Returns `first` and the locations in `rest` that directly follow it in the same segment.
fn run(first: Location, rest: &[EntrySource]) -> Vec<Location> {
    let mut run = vec![first];
    let mut end = end_of(first);
    for found in rest {
        let EntrySource::Disk(next) = *found else { break };
        let adjacent = next.segment == first.segment && u64::from(next.offset) == end;
        if !adjacent || end_of(next) - u64::from(first.offset) > RUN_BYTES_MAX {
            break;
        }
        end = end_of(next);
        run.push(next);
    }
    run
}

/// Reads the records at `run`, which lie in one segment, with a single call. Verifies them, and adds them to `entries`
/// as the entries from index `first` on.
fn load_run(
    group: &Group,
    shared: &OpenLog,
    first: u64,
    run: &[Location],
    entries: &mut Vec<SplitEntry>,
) -> Result<(), ReadError> {
    let segment = run[0].segment;
    let start = u64::from(run[0].offset);
    let bytes = end_of(run[run.len() - 1]) - start;
    let mut buffer = vec![0; usize::try_from(bytes).expect("a run is at most one record plus a megabyte")];

    let corrupt =
        |index, offset| ReadError::Corrupt { group: group.id, index, path: shared.files.path(segment), offset };
    shared.files.get(segment).and_then(|file| file.read_at(&mut buffer, start)).map_err(|source| {
        match source.kind() {
            io::ErrorKind::UnexpectedEof => corrupt(first, start),
            _ => ReadError::Io { path: shared.files.path(segment), source },
        }
    })?;

    let buffer = Bytes::from(buffer);
    for (index, location) in (first..).zip(run) {
        let offset = u64::from(location.offset);
        let from = usize::try_from(offset - start).expect("within the buffer");
        let record = buffer.slice(from..from + RECORD_HEADER_BYTES + location.length as usize);

        let head = verify(segment, offset, &record).ok_or_else(|| corrupt(index, offset))?;
        let is_entry = matches!(head.kind, RecordKind::Entry | RecordKind::Moved | RecordKind::EntryWithBlob);
        if !is_entry || (head.group, head.index) != (group.id, index) {
            return Err(corrupt(index, offset));
        }
        entries.push(Entry { index, payload: record.slice(RECORD_HEADER_BYTES..) }.into());
    }
    Ok(())
}

fn end_of(location: Location) -> u64 {
    u64::from(location.offset) + RECORD_HEADER_BYTES as u64 + u64::from(location.length)
}
