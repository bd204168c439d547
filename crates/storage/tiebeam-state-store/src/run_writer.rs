//! Writes a run.

use std::io;

use tiebeam_wire::codec;

use crate::block;
use crate::buffer::Row;
use crate::files::{Draft, Files, PART_BYTES};
use crate::filter::{self, Filter};
use crate::run::{BlockRef, INDEX_VERSION, Index, Run};

/// The size of a block before compression, unless one row is larger. A read of one row decompresses its whole block.
const BLOCK_BYTES: usize = 16 * 1024;

#[derive(Debug)]
pub(crate) struct RunWriter {
    draft: Draft,
    /// The rows of the current block, and the key of the last one.
    rows: Vec<u8>,
    last_key: Vec<u8>,
    /// Blocks that aren't in the file yet.
    unwritten: Vec<u8>,
    last_keys: Vec<u8>,
    blocks: Vec<BlockRef>,
    hashes: Vec<u32>,
    row_bytes: u64,
}

impl RunWriter {
    pub(crate) fn new(files: &Files) -> io::Result<Self> {
        Ok(Self {
            draft: files.create(tiebeam_world::random())?,
            rows: Vec::new(),
            last_key: Vec::new(),
            unwritten: Vec::new(),
            last_keys: Vec::new(),
            blocks: Vec::new(),
            hashes: Vec::new(),
            row_bytes: 0,
        })
    }

    /// Adds a row whose key follows those of all earlier ones.
    pub(crate) fn add(&mut self, (key, value): &Row) -> io::Result<()> {
        if self.rows.len() + key.len() + value.as_ref().map_or(0, |value| value.len()) > BLOCK_BYTES {
            self.end_block()?;
        }
        block::put_row(&mut self.rows, key, value.as_deref());
        self.hashes.extend(filter::hash(key));
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        Ok(())
    }

    /// Completes the file and makes it durable. Returns `None` if it has no rows.
    pub(crate) fn finish(mut self, garbage_bytes: u64) -> io::Result<Option<Run>> {
        self.end_block()?;
        if self.blocks.is_empty() {
            return Ok(None);
        }
        let offset = self.offset();
        self.blocks.shrink_to_fit();
        let last_keys = self.last_keys.into_boxed_slice().into();
        let filter = Filter::new(&self.hashes);
        let row_bytes = self.row_bytes;
        let index = Index { last_keys, blocks: self.blocks, filter, row_bytes, garbage_bytes };
        block::seal(&codec::encode(INDEX_VERSION, &index), &mut self.unwritten)?;
        self.unwritten.extend_from_slice(&offset.to_le_bytes());
        self.draft.append(&self.unwritten)?;
        Ok(Some(Run { info: self.draft.written, file: self.draft.file, index }))
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let offset = self.offset();
        let key_from = self.last_keys.len() as u32;
        block::seal(&self.rows, &mut self.unwritten)?;
        self.row_bytes += self.rows.len() as u64;
        self.rows.clear();
        self.last_keys.extend_from_slice(&self.last_key);
        let bytes = (self.offset() - offset) as u32;
        self.blocks.push(BlockRef { offset, bytes, last_key: (key_from, self.last_keys.len() as u32) });
        if self.unwritten.len() >= PART_BYTES {
            self.draft.append(&self.unwritten)?;
            self.unwritten.clear();
        }
        Ok(())
    }

    const fn offset(&self) -> u64 {
        self.draft.written.bytes + self.unwritten.len() as u64
    }
}
