//! A run: the index of up to 256 consecutive blocks of events.
//!
//! The file of a run holds:
//!
//! ```text
//! [length of the header: u32][CRC-32C of the header: u32][header][postings]
//! ```
//!
//! A posting `[term: u32][block: u8]` says that a block has an event with that term. Postings are sorted, and the
//! header locates the bucket of those whose terms share their highest byte. Numbers are little-endian.

use std::io;
use std::ops::Range;

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};
use tiebeam_storage::disk::DiskFile;
use tiebeam_wire::codec;

use crate::filter::{Fields, Filter};

const VERSION: u8 = 1;

/// A block gets no further events when it has this many, or this many bytes.
const BLOCK_EVENTS: u64 = 256;
const BLOCK_BYTES: usize = 64 * 1024;

/// A run gets no further blocks when it has this many, or this many postings.
const RUN_BLOCKS: usize = 256;
const RUN_POSTINGS: usize = 120_000;

const POSTING_BYTES: usize = 5;
const BUCKETS: usize = 256;

/// No valid header or bucket is larger.
const READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Consecutive events, which a query reads together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Block {
    offsets: Range<u64>,
    earliest_ms: i64,
    latest_ms: i64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    blocks: Vec<Block>,
    /// For each bucket, the number of postings up to its end, and its checksum.
    buckets: Vec<(u32, u32)>,
}

/// The newest run, which is in memory.
#[derive(Debug)]
pub(super) struct OpenRun {
    pub(super) offsets: Range<u64>,
    blocks: Vec<Block>,
    /// Each term with its block. Those before `closed` have no repetitions.
    postings: Vec<(u32, u8)>,
    closed: usize,
    /// The size of the last block; `None` if it gets no further events.
    block_bytes: Option<usize>,
}

impl OpenRun {
    pub(super) const fn new(start: u64) -> Self {
        Self { offsets: start..start, blocks: Vec::new(), postings: Vec::new(), closed: 0, block_bytes: None }
    }

    pub(super) const fn is_full(&self) -> bool {
        self.block_bytes.is_none() && (self.blocks.len() >= RUN_BLOCKS || self.postings.len() >= RUN_POSTINGS)
    }

    /// Adds the record at `offset` to a run that isn't full.
    pub(super) fn add(&mut self, offset: u64, json: &[u8]) {
        if self.block_bytes.is_none() {
            self.blocks.push(Block { offsets: offset..offset, earliest_ms: i64::MAX, latest_ms: i64::MIN });
        }

        let number = self.blocks.len() - 1;
        let block = &mut self.blocks[number];
        let bytes = self.block_bytes.unwrap_or(0) + json.len();
        block.offsets.end = offset + 1;
        self.offsets.end = offset + 1;

        if let Some(event) = Fields::parse(json) {
            block.earliest_ms = block.earliest_ms.min(event.at_ms);
            block.latest_ms = block.latest_ms.max(event.at_ms);
            for term in event.terms() {
                self.postings.push((term, number as u8));
            }
        }

        self.block_bytes = (bytes < BLOCK_BYTES && offset + 1 - block.offsets.start < BLOCK_EVENTS).then_some(bytes);
        if self.block_bytes.is_none() {
            let mut added = self.postings.split_off(self.closed);
            added.sort_unstable_by_key(|(term, _)| *term);
            added.dedup();
            self.postings.extend(added);
            self.closed = self.postings.len();
        }
    }

    /// Returns the offsets of the blocks that may have matching events.
    pub(super) fn select(&self, filter: &Filter) -> Vec<Range<u64>> {
        let blocks_with =
            |term| Ok(self.postings.iter().filter(|(posted, _)| *posted == term).map(|(_, at)| *at).collect());
        select(&self.blocks, filter, blocks_with).unwrap_or_default()
    }

    /// Returns the file of a full run.
    pub(super) fn encode(&mut self) -> Vec<u8> {
        self.postings.sort_unstable();
        let mut postings = Vec::new();
        let mut buckets = Vec::new();
        let mut rest = &self.postings[..];
        for bucket in 0..BUCKETS {
            let (members, later) = rest.split_at(rest.partition_point(|(term, _)| bucket_of(*term) == bucket));
            let start = postings.len();
            for (term, block) in members {
                postings.put_u32_le(*term);
                postings.put_u8(*block);
            }
            buckets.push(((postings.len() / POSTING_BYTES) as u32, crc32c::crc32c(&postings[start..])));
            rest = later;
        }
        let header = codec::encode(VERSION, &Header { blocks: self.blocks.clone(), buckets });
        let [length, checksum] = [header.len() as u32, crc32c::crc32c(&header)].map(u32::to_le_bytes);
        [&length[..], &checksum, &header, &postings].concat()
    }
}

/// Returns the offsets of the blocks of a run's file that may have matching events.
pub(super) fn select_in_file(file: &dyn DiskFile, filter: &Filter) -> io::Result<Vec<Range<u64>>> {
    let mut prefix = [0; 8];
    file.read_at(&mut prefix, 0)?;
    let mut prefix = &prefix[..];
    let length = prefix.get_u32_le() as usize;
    let checksum = prefix.get_u32_le();
    let header: Header = codec::decode(VERSION, &read_checked(file, 8, length, checksum)?).map_err(io::Error::other)?;
    select(&header.blocks, filter, |term| {
        let bucket = bucket_of(term);
        let (end, checksum) = *header.buckets.get(bucket).ok_or(io::ErrorKind::InvalidData)?;
        let start = bucket.checked_sub(1).map_or(0, |before| header.buckets[before].0);
        let [at, size] = [start, end.saturating_sub(start)].map(|count| count as usize * POSTING_BYTES);
        let postings = read_checked(file, 8 + length + at, size, checksum)?;
        let (postings, _) = postings.as_chunks::<POSTING_BYTES>();
        let found = postings.iter().filter(|posting| posting[..4] == term.to_le_bytes());
        Ok(found.map(|posting| posting[4]).collect())
    })
}

fn select(
    blocks: &[Block],
    filter: &Filter,
    blocks_with: impl Fn(u32) -> io::Result<Vec<u8>>,
) -> io::Result<Vec<Range<u64>>> {
    let mut selected: Vec<(usize, &Block)> = blocks.iter().enumerate().collect();
    selected.retain(|(_, block)| filter.overlaps(block.earliest_ms, block.latest_ms));
    for terms in filter.terms() {
        if selected.is_empty() {
            break;
        }
        let mut has_term = [false; RUN_BLOCKS];
        for term in terms {
            for block in blocks_with(term)? {
                has_term[usize::from(block)] = true;
            }
        }
        selected.retain(|(number, _)| has_term.get(*number) == Some(&true));
    }
    Ok(selected.into_iter().map(|(_, block)| block.offsets.clone()).collect())
}

const fn bucket_of(term: u32) -> usize {
    (term >> 24) as usize
}

fn read_checked(file: &dyn DiskFile, at: usize, size: usize, checksum: u32) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size.min(READ_BYTES_MAX)];
    file.read_at(&mut bytes, at as u64)?;
    if crc32c::crc32c(&bytes) == checksum { Ok(bytes) } else { Err(io::Error::other("checksum doesn't match")) }
}
