//! The nodes in which a bridge stores its positions, in the transactions that write its records.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tiebeam_bridge::{Origin, Outbound};

use crate::error::GraphError;
use crate::graph::Graph;
use crate::query::Query;
use crate::transaction::Transaction;

const CONSTRAINT: &str =
    "CREATE CONSTRAINT tiebeam_position IF NOT EXISTS FOR (p:TiebeamPosition) REQUIRE p.source IS UNIQUE";

const FIND_STATEMENT: &str =
    "MATCH (p:TiebeamPosition) WHERE p.bridge = $bridge AND p.statement = $statement RETURN p.source LIMIT 1";

/// Writes before it reads, so that of two overlapping runs one waits or fails.
const LOCK: &str = "UNWIND $sources AS source MERGE (p:TiebeamPosition {source: source}) \
    SET p.writes = coalesce(p.writes, 0) + 1 \
    RETURN source, coalesce(p.next, 0) AS next, coalesce(p.refused, []) AS refused";

const STORE: &str = "UNWIND $positions AS new MATCH (p:TiebeamPosition {source: new.source}) \
    SET p.next = new.next, p.refused = new.refused, p.bridge = $bridge, p.statement = $statement";

/// The positions of one bridge.
#[derive(Debug)]
pub(super) struct Positions {
    /// Distinguishes the bridge from all others that use the database.
    bridge: String,
    /// The checksum of its statement.
    statement: u32,
}

/// How far a partition is written.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Position {
    source: String,
    /// The offset after the last written record.
    next: u64,
    /// Earlier offsets that the database has refused, and whose dead letters may not be stored yet.
    refused: BTreeSet<u64>,
}

/// What an earlier transaction has done with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    New,
    Written,
    Refused,
}

/// The positions that a transaction has locked.
pub(super) struct Locked<'a> {
    positions: &'a Positions,
    by_source: BTreeMap<String, Position>,
}

impl Positions {
    pub(super) fn new(bridge: String, statement: &str) -> Self {
        Self { bridge, statement: crc32c::crc32c(statement.as_bytes()) }
    }

    /// Prepares the database, and returns whether the statement has written a record before.
    pub(super) async fn open(&self, graph: &Graph) -> Result<bool, GraphError> {
        match graph.run(CONSTRAINT).await {
            Err(GraphError::Refused { code, .. }) if code.ends_with(".Forbidden") => {
                tracing::warn!(statement = CONSTRAINT, "user may not create constraints; an administrator must");
            }
            created => created?,
        }
        Ok(!graph.query::<Value>(self.query(FIND_STATEMENT)).await?.is_empty())
    }

    pub(super) async fn lock(
        &self,
        transaction: &Transaction,
        records: &[&Outbound],
    ) -> Result<Locked<'_>, GraphError> {
        let sources: BTreeSet<_> =
            records.iter().filter_map(|outbound| Some(self.source(outbound.origin.as_ref()?))).collect();
        let found = transaction.query::<Position>(Query::new(LOCK).param("sources", sources)).await;
        let by_source =
            found.map_err(blameless)?.into_iter().map(|position| (position.source.clone(), position)).collect();
        Ok(Locked { positions: self, by_source })
    }

    fn source(&self, origin: &Origin) -> String {
        format!("{}/{}/{}", self.bridge, origin.incarnation, origin.partition)
    }

    fn query(&self, statement: &str) -> Query {
        Query::new(statement).param("bridge", &self.bridge).param("statement", self.statement)
    }
}

impl Locked<'_> {
    /// Returns the fate of a record, and moves the position past it.
    pub(super) fn advance(&mut self, outbound: &Outbound) -> Fate {
        let Some((position, offset)) = self.find(outbound) else { return Fate::New };
        if offset >= position.next {
            position.next = offset + 1;
            position.refused.remove(&offset);
            Fate::New
        } else if position.refused.contains(&offset) {
            Fate::Refused
        } else {
            Fate::Written
        }
    }

    /// Remembers a refusal. Otherwise a crash before its dead letter would make the record look written.
    pub(super) fn refuse(&mut self, outbound: &Outbound) {
        if let Some((position, offset)) = self.find(outbound).filter(|(position, offset)| *offset >= position.next) {
            position.refused.insert(offset);
        }
    }

    /// Forgets the refusals before `first`, the first record of its partition in a write. A write begins only after the
    /// dead letters of all earlier records are stored.
    pub(super) fn forget_before(&mut self, first: &Outbound) {
        if let Some((position, first)) = self.find(first) {
            position.refused.retain(|offset| *offset >= first);
        }
    }

    pub(super) async fn store(self, transaction: &Transaction) -> Result<(), GraphError> {
        let positions: Vec<_> = self.by_source.into_values().collect();
        transaction.run(self.positions.query(STORE).param("positions", positions)).await.map_err(blameless)
    }

    fn find(&mut self, Outbound { origin, record }: &Outbound) -> Option<(&mut Position, u64)> {
        Some((self.by_source.get_mut(&self.positions.source(origin.as_ref()?))?, record.offset.get()))
    }
}

/// Keeps a refusal of these statements from being taken for the fault of a record.
fn blameless(error: GraphError) -> GraphError {
    match error {
        GraphError::Refused { .. } => GraphError::Aborted(format!("position can't be stored: {error}")),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must find and read the nodes that earlier ones have left in a database.
    #[test]
    fn position_matches_golden_bytes() {
        let positions = Positions::new("routes/00000000000000ff".to_owned(), "123456789");
        let source = positions.source(&Origin { topic: "flights".into(), incarnation: 40, partition: 2 });
        let position = serde_json::to_string(&Position { source, next: 7, refused: [5].into() }).unwrap();
        assert_eq!(position, r#"{"source":"routes/00000000000000ff/40/2","next":7,"refused":[5]}"#);
        assert_eq!(positions.statement, 0xe306_9283);
    }
}
