//! Writes records by a Cypher statement, and finds those that the database refuses.

mod positions;
mod records;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::Value;
use tiebeam_bridge::{BridgeError, Outbound, Progress, Rejection, Sink};

use self::positions::{Fate, Positions};
use self::records::{Parsed, batches, parse};
use crate::error::GraphError;
use crate::graph::Graph;
use crate::limits::{BATCH_RECORDS_MAX, UNPROVEN_REFUSALS_MAX};
use crate::query::Query;
use crate::transaction::Transaction;

/// The records of one transaction, unless a sink is told otherwise.
pub(crate) const BATCH_RECORDS_DEFAULT: usize = 1_000;

/// How often a bridge without records checks its database.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Writes records by a statement that gets them in `$records`, one transaction for each batch.
///
/// An element of `$records` has `value` (the record's JSON), `key`, `headers`, `timestamp`, `partition` and `offset`.
/// A record that isn't JSON is rejected. So is one that the database refuses, if the statement has ever succeeded with
/// another record. Until then, a refusal is an error of the sink.
#[derive(Debug)]
pub struct GraphSink {
    graph: Graph,
    statement: String,
    batch_records: usize,
    positions: Option<Positions>,
    progress: Progress,
    /// Whether the statement has written a record.
    is_proven: AtomicBool,
}

/// One call of [`Sink::write`].
struct Write<'a> {
    sink: &'a GraphSink,
    records: &'a [Outbound],
    /// The records that are rejected whatever the statement is worth.
    rejections: Vec<Rejection>,
    /// The records that the database has refused so far.
    refused: Vec<Rejection>,
}

impl GraphSink {
    /// Makes a sink that writes each record at least once, so `statement` should be idempotent.
    ///
    /// # Errors
    /// If the database can't be reached, or refuses the statement even without records.
    pub async fn open(graph: &Graph, statement: &str) -> Result<Self, BridgeError> {
        check_statement(statement).map_err(|problem| BridgeError(format!("statement: {problem}")))?;

        let sink = Self {
            graph: graph.clone(),
            statement: statement.to_owned(),
            batch_records: BATCH_RECORDS_DEFAULT,
            positions: None,
            progress: Progress::default(),
            is_proven: AtomicBool::new(false),
        };
        sink.try_without_records().await?;
        Ok(sink)
    }

    /// Sets the most records of one transaction, from 1 to 2,000. Default: 1,000.
    ///
    /// # Panics
    /// If the number is outside that range.
    #[must_use]
    pub fn batch(self, records: usize) -> Self {
        assert!((1..=BATCH_RECORDS_MAX).contains(&records), "a batch has 1 to {BATCH_RECORDS_MAX} records");
        Self { batch_records: records, ..self }
    }

    /// Commits the position of each partition with its records, under the name `bridge`, and so writes each record
    /// that has an origin once. `progress` counts those that were written before.
    ///
    /// # Errors
    /// If the database can't keep positions.
    pub async fn with_positions(self, bridge: String, progress: Progress) -> Result<Self, BridgeError> {
        let positions = Positions::new(bridge, &self.statement);
        let graph = self.graph.idempotent();
        let is_proven = positions.open(&graph).await;
        let is_proven = is_proven.map_err(|error| BridgeError::new("positions can't be read", &error))?.into();
        Ok(Self { graph, positions: Some(positions), progress, is_proven, ..self })
    }

    /// Has the database compile the statement, and rolls back whatever it does.
    async fn try_without_records(&self) -> Result<(), BridgeError> {
        let tried = self.graph.transaction(|transaction| async move {
            transaction.run(self.query(&[])).await?;
            Err::<(), _>(GraphError::Aborted(String::new()))
        });
        match tried.await {
            Ok(()) | Err(GraphError::Aborted(_)) => Ok(()),
            Err(error @ GraphError::Refused { .. }) => Err(BridgeError::new("statement is wrong", &error)),
            Err(error) => Err(BridgeError(error.to_string())),
        }
    }

    fn query(&self, elements: &[&Value]) -> Query {
        Query::new(&self.statement).param("records", elements)
    }
}

/// Returns why `statement` can't be that of a sink.
pub(crate) fn check_statement(statement: &str) -> Result<(), &'static str> {
    let problem = "doesn't use $records; hint: begin with UNWIND $records AS record";
    if statement.contains("$records") { Ok(()) } else { Err(problem) }
}

impl Sink for GraphSink {
    fn write<'a>(&'a self, records: &'a [Outbound]) -> BoxFuture<'a, Result<Vec<Rejection>, BridgeError>> {
        Box::pin(async move {
            let (parsed, rejections) = parse(records);
            Write { sink: self, records, rejections, refused: Vec::new() }.run(&parsed).await
        })
    }

    fn needs_json(&self) -> bool {
        true
    }

    fn broken(&self) -> BoxFuture<'_, BridgeError> {
        Box::pin(async move {
            loop {
                tiebeam_world::sleep(PING_INTERVAL).await;
                // This future isn't polled during a write, when a ping in it would hold its connection and time out.
                let graph = self.graph.clone();
                if let Ok(Err(error)) = tiebeam_world::spawn("graph.ping", async move { graph.ping().await }).await {
                    return BridgeError(error.to_string());
                }
            }
        })
    }
}

impl Write<'_> {
    /// Writes the batches in order, and halves each that is refused.
    async fn run(mut self, parsed: &[Parsed<'_>]) -> Result<Vec<Rejection>, BridgeError> {
        let mut pending = batches(parsed, self.sink.batch_records);
        pending.reverse();
        let mut is_checked = false;
        let mut suspect = None;
        let proof = &self.sink.is_proven;
        let is_proven = || proof.load(Ordering::Relaxed);

        while let Some(batch) = pending.pop() {
            let error = match self.commit(batch).await {
                Ok(()) => continue,
                Err(error) if may_be_fault_of_record(&error) => error,
                Err(error) => return Err(BridgeError::new("records can't be written", &error)),
            };

            if !is_checked {
                is_checked = true;
                self.sink.try_without_records().await?;
            }
            tracing::debug!(
                graph = ?self.sink.graph,
                reason = error.summary(),
                records = batch.len(),
                "batch was refused, looking for the record at fault"
            );
            match batch {
                // A race of two transactions that merge the same node also violates a constraint, but only once.
                [record] if suspect.replace(record.index) != Some(record.index) => pending.push(batch),
                [record] => self.refused.push(Rejection { index: record.index, reason: error.to_string() }),
                _ => pending.extend([&batch[batch.len() / 2..], &batch[..batch.len() / 2]]),
            }
            if self.refused.len() >= UNPROVEN_REFUSALS_MAX && !is_proven() {
                tracing::debug!(
                    graph = ?self.sink.graph,
                    refused = self.refused.len(),
                    "statement has never succeeded, giving up"
                );
                break;
            }
        }

        if let Some(Rejection { reason, .. }) = self.refused.first().filter(|_| !is_proven()) {
            return Err(BridgeError(format!("statement has failed for every record so far: {reason}")));
        }

        self.rejections.append(&mut self.refused);
        self.rejections.sort_by_key(|rejection| rejection.index);
        Ok(self.rejections)
    }

    async fn commit(&mut self, batch: &[Parsed<'_>]) -> Result<(), GraphError> {
        let fates = self.sink.graph.transaction(|transaction| self.transact(transaction, batch)).await?;
        for (Parsed { index, .. }, fate) in batch.iter().zip(fates) {
            match fate {
                Fate::New => self.sink.is_proven.store(true, Ordering::Relaxed),
                Fate::Written => self.sink.progress.skipped(1),
                Fate::Refused => {
                    let reason = "graph database refused it in an earlier run of the bridge".to_owned();
                    self.rejections.push(Rejection { index: *index, reason });
                }
            }
        }
        Ok(())
    }

    async fn transact(&self, transaction: Transaction, batch: &[Parsed<'_>]) -> Result<Vec<Fate>, GraphError> {
        let Some(positions) = &self.sink.positions else {
            transaction.run(self.sink.query(&batch.iter().map(|parsed| &parsed.element).collect::<Vec<_>>())).await?;
            return Ok(vec![Fate::New; batch.len()]);
        };

        let outbound: Vec<_> = batch.iter().map(|parsed| parsed.outbound).collect();
        let mut locked = positions.lock(&transaction, &outbound).await?;
        let mut partitions = BTreeSet::new();
        for record in self.records {
            let is_first = partitions.insert(record.origin.as_ref().map(|origin| origin.partition));
            if is_first {
                locked.forget_before(record);
            }
        }
        for rejection in &self.refused {
            locked.refuse(&self.records[rejection.index]);
        }

        let fates: Vec<_> = outbound.iter().map(|outbound| locked.advance(outbound)).collect();
        let new = batch.iter().zip(&fates).filter(|(_, fate)| **fate == Fate::New);
        let new: Vec<_> = new.map(|(parsed, _)| &parsed.element).collect();
        if !new.is_empty() {
            transaction.run(self.sink.query(&new)).await?;
            locked.store(&transaction).await?;
        }
        Ok(fates)
    }
}

/// Missing rights, a read-only database and a timeout of the server say nothing about a record. ArcadeDB reports some
/// errors of types as unknown errors.
fn may_be_fault_of_record(error: &GraphError) -> bool {
    const CLASSES: [&str; 5] = [
        "Neo.ClientError.Statement.",
        "Neo.ClientError.Schema.ConstraintV",
        "Neo.ClientError.Procedure.ProcedureCallFailed",
        "Neo.DatabaseError.Statement.",
        "Neo.DatabaseError.General.UnknownError",
    ];
    matches!(error, GraphError::Refused { code, .. } if CLASSES.iter().any(|class| code.starts_with(class)))
}
