//! Combines runs, so that reads look at few files and deleted rows free their space.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::files::{Files, PART_BYTES};
use crate::run::Run;
use crate::run_writer::RunWriter;
use crate::scan::{Layer, Merged};
use crate::store::{Rewrite, Store};

/// The smallest number of runs that are merged. A larger one means fewer writes, and more files for each read.
const RUNS_MIN: usize = 4;

/// A merge of the newest runs of a store. It proceeds in short steps, so that the stores of a node can take turns.
#[derive(Debug)]
pub struct Merge {
    inputs: Vec<Arc<Run>>,
    rows: Merged<'static>,
    /// Whether an older run may have the rows that the inputs delete.
    keeps_deletions: bool,
    writer: Option<RunWriter>,
}

impl Merge {
    /// Returns the merge that is due, if any. It takes each run that is no larger than all newer ones together. So a
    /// row is written again only when its file at least doubles, and the number of files grows with the logarithm of
    /// the size. It takes all runs if half of their rows are garbage.
    #[must_use]
    pub fn due(store: &Store) -> Option<Self> {
        let mut newer_bytes = 0;
        let mut count = 0;
        for (at, run) in store.runs.iter().enumerate() {
            if run.info.bytes <= newer_bytes {
                count = at + 1;
            }
            newer_bytes += run.info.bytes;
        }
        let garbage_bytes = garbage_bytes(&store.runs);
        if garbage_bytes > 0 && 2 * garbage_bytes >= store.runs.iter().map(|run| run.index.row_bytes).sum() {
            count = store.runs.len();
        } else if count < RUNS_MIN {
            return None;
        }
        let inputs = store.runs[..count].to_vec();
        let rows = Merged::new(inputs.iter().map(|run| Box::new(run.from(&[])) as Layer<'_>));
        Some(Self { inputs, rows, keeps_deletions: count < store.runs.len(), writer: None })
    }

    /// Returns the size of the files that it replaces, which is about the most that it writes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.inputs.iter().map(|run| run.info.bytes).sum()
    }

    /// Merges about a megabyte. Blocks. The result of the last step is for [`Store::adopt`].
    ///
    /// # Errors
    /// The error of the disk, also if it has too little room, or [`io::ErrorKind::InvalidData`] if an input is corrupt.
    /// The store is unchanged.
    pub fn step(mut self, files: &Files) -> io::Result<ControlFlow<Rewrite, Self>> {
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => {
                files.check_room(self.bytes())?;
                RunWriter::new(files)?
            }
        };

        let mut bytes = 0;
        while bytes < PART_BYTES {
            let Some(row) = self.rows.next_row()? else {
                let garbage = if self.keeps_deletions { garbage_bytes(&self.inputs) } else { 0 };
                let run = writer.finish(garbage)?.map(Arc::new);
                return Ok(ControlFlow::Break(Rewrite { buffers: Vec::new(), runs: self.inputs, run }));
            };

            let (key, value) = &row;
            bytes += key.len() + value.as_ref().map_or(0, |value| value.len());
            if value.is_some() || self.keeps_deletions {
                writer.add(&row)?;
            }
        }
        Ok(ControlFlow::Continue(Self { writer: Some(writer), ..self }))
    }
}

fn garbage_bytes(runs: &[Arc<Run>]) -> u64 {
    runs.iter().map(|run| run.index.garbage_bytes).sum()
}
