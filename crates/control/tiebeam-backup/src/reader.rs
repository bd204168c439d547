//! Gives a source its pieces.

use std::ops::Bound;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_subsystem::backup::{BackupError, BackupReader, Piece};

use crate::blob;
use crate::manifest::Pieces;
use crate::progress::Progress;
use crate::repository::{PACKS, Repository};

pub(crate) struct SourceReader<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) pieces: &'a Pieces,
    pub(crate) progress: &'a Progress,
}

impl BackupReader for SourceReader<'_> {
    fn list(&self, prefix: &str) -> Vec<Piece> {
        pieces_below(self.pieces, prefix)
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bytes, BackupError>> {
        Box::pin(async move {
            let unknown = || BackupError::Damaged(format!("backup has no piece {name:?}"));
            let blob = *self.pieces.get(name).ok_or_else(unknown)?;
            let pack = blob.pack.to_string();
            let frame = self.repository.store.get(PACKS, &pack, Some(blob.range())).await?;
            let keys = self.repository.keys.clone();
            let content = blob::compute(move || blob.unpack(&frame?, &keys)).await?.ok_or_else(|| {
                BackupError::Damaged(format!(
                    "piece {name:?} in {PACKS}/{pack} is damaged or missing; hint: find an intact backup with \
                     `tiebeam backup verify`"
                ))
            })?;
            self.progress.add_done(content.len() as u64);
            Ok(content)
        })
    }

    fn warn(&self, warning: String) {
        self.progress.warn(warning);
    }

    fn report(&self, activity: String) {
        self.progress.report(activity);
    }
}

/// Returns the pieces whose names start with `prefix`.
pub(crate) fn pieces_below(pieces: &Pieces, prefix: &str) -> Vec<Piece> {
    let from = pieces.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    let below = from.take_while(|(name, _)| name.starts_with(prefix));
    below.map(|(name, blob)| Piece::new(name, blob.bytes.into())).collect()
}
