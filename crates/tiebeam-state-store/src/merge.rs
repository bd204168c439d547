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
    /// the size.
    #[must_use]
    pub fn due(store: &Store) -> Option<Self> {
        let (mut newer_bytes, mut count) = (0, 0);
        for (at, run) in store.runs.iter().enumerate() {
            if run.info.bytes <= newer_bytes {
                count = at + 1;
            }
            newer_bytes += run.info.bytes;
        }
        let inputs = store.runs.get(..count).filter(|inputs| inputs.len() >= RUNS_MIN)?.to_vec();
        let rows = Merged::new(inputs.iter().map(|run| Box::new(run.from(&[])) as Layer<'_>));
        Some(Self { inputs, rows, keeps_deletions: count < store.runs.len(), writer: None })
    }

    /// Merges about a megabyte. Blocks. The result of the last step is for [`Store::adopt`].
    ///
    /// # Errors
    /// The error of the disk, or [`io::ErrorKind::InvalidData`] if an input is corrupt. The store is unchanged.
    pub fn step(mut self, files: &Files) -> io::Result<ControlFlow<Rewrite, Self>> {
        let mut writer = self.writer.take().map_or_else(|| RunWriter::new(files), Ok)?;
        let mut bytes = 0;
        while bytes < PART_BYTES {
            let Some(row) = self.rows.next_row()? else {
                let run = writer.finish()?.map(Arc::new);
                return Ok(ControlFlow::Break(Rewrite { buffers: Vec::new(), runs: self.inputs, run }));
            };
            bytes += row.0.len() + row.1.as_ref().map_or(0, |value| value.len());
            if row.1.is_some() || self.keeps_deletions {
                writer.add(&row)?;
            }
        }
        Ok(ControlFlow::Continue(Self { writer: Some(writer), ..self }))
    }
}
