use super::{Change, DotStore, Value};
use crate::{CausalContext, Dot, DotSet, VisibleReplicas};

/// Reports that a chunk was created for a replica that has seen more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("chunk depends on dots that were never seen here")]
pub struct StaleChunkError;

/// A part of a state, for a replica that has sent its causal context.
///
/// A chunk covers only the dots in its delta's context. Values that the receiver has already are only referenced in
/// `kept`, which takes ranges of numbers but no keys or values. Merging a chunk removes nothing that it doesn't cover
/// (delta_crdt does, see its issue 65).
#[derive(Clone, Debug)]
pub struct StateChunk<K, V> {
    /// The values that the receiver lacks, and the context of this part.
    pub delta: DotStore<K, V>,
    /// The dots of values that the receiver has already.
    pub kept: DotSet,
    /// The start of the next chunk; `None` if this is the last.
    pub next: Option<Dot>,
}

impl<K: Ord + Clone, V: Value> DotStore<K, V> {
    /// Returns the data that a replica with the context `seen` lacks, starting after the dot `after`. The chunk covers
    /// at most `dots_max` values, at least one.
    #[must_use]
    pub fn chunk(&self, seen: &CausalContext, after: Option<Dot>, dots_max: usize) -> StateChunk<K, V> {
        let begin = after.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let mut rest = self.dots.range((begin, std::ops::Bound::Unbounded));
        let mut delta = Self::default();
        let mut kept = DotSet::default();
        let mut last = None;
        for (dot, (key, value)) in rest.by_ref().take(dots_max.max(1)) {
            last = Some(*dot);
            if seen.contains(dot) {
                kept.insert(*dot);
            } else {
                delta.insert(*dot, key.clone(), value.clone());
            }
        }
        let next = last.filter(|_| rest.next().is_some());
        delta.context = self.context.between(after, next);
        StateChunk { delta, kept, next }
    }

    /// Merges a chunk, and returns the changes that are visible with the replicas in `visible`.
    ///
    /// # Errors
    /// [`StaleChunkError`] if the chunk was created for a replica that has seen more, for example before a loss of
    /// state. Nothing was changed, and only a response to the current context can help.
    pub fn merge_chunk(
        &mut self,
        chunk: &StateChunk<K, V>,
        visible: &VisibleReplicas,
    ) -> Result<Vec<Change<K, V>>, StaleChunkError> {
        // If an unseen dot counted as seen without its value, the value would be lost for ever.
        if !self.context.covers_dots(&chunk.kept) {
            return Err(StaleChunkError);
        }
        Ok(self.merge_keeping(&chunk.delta, &chunk.kept, visible))
    }
}
