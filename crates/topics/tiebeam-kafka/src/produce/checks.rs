//! Finds the single records that a topic doesn't take. Producers are told their numbers, and may send the others again.

use kafka_protocol::ResponseError;
use tiebeam_topics::TimestampLimits;
use tiebeam_topics::batch::{Record, RecordBatch};
use tiebeam_topics::catalog::Retention;
use tiebeam_topics::schema::Schemas;
use tiebeam_topics::settings::TopicSettings;

/// The most refused records of a partition that an answer lists.
const REJECTED_MAX: usize = 1_000;

/// Records that a topic doesn't take.
pub(super) struct Rejected {
    pub(super) code: ResponseError,
    /// The reason why the first one is refused.
    pub(super) reason: String,
    /// Their numbers, at most [`REJECTED_MAX`].
    pub(super) numbers: Vec<i32>,
}

/// Refuses records without a key for a compacted topic, as Kafka does: nothing could ever replace them.
pub(super) fn check_keys(batches: &[RecordBatch], retention: Retention) -> Result<(), Rejected> {
    if !retention.compact {
        return Ok(());
    }
    let fault = |record: &Record| record.key.is_none().then_some("records of a compacted topic need a key");
    check(batches, ResponseError::InvalidRecord, fault)
}

pub(super) fn check_timestamps(batches: &[RecordBatch], limits: Option<TimestampLimits>) -> Result<(), Rejected> {
    let Some(limits) = limits else { return Ok(()) };
    check(batches, ResponseError::InvalidTimestamp, |record| limits.check(record.timestamp_ms).err())
}

pub(super) async fn check_schemas(
    batches: Vec<RecordBatch>,
    schemas: &Schemas,
    topic: &str,
    settings: &TopicSettings,
) -> Result<(), Rejected> {
    let mut rejected = None;
    let mut number = 0;

    for batch in batches {
        let records: Vec<_> = batch.records().collect();
        for record in records {
            match schemas.check(topic, settings, &record).await {
                Ok(()) => {}
                // Producers repeat the batch after this code.
                Err(error) if error.is_retryable() => {
                    let code = ResponseError::RequestTimedOut;
                    let reason = error.to_string();
                    return Err(Rejected { code, reason, numbers: Vec::new() });
                }
                Err(error) => {
                    let code = ResponseError::InvalidRecord;
                    let reason = format!("record {number} is refused: {error}");
                    let numbers = &mut rejected.get_or_insert(Rejected { code, reason, numbers: Vec::new() }).numbers;
                    numbers.push(number);
                    if numbers.len() == REJECTED_MAX {
                        return rejected.map_or(Ok(()), Err);
                    }
                }
            }
            number += 1;
        }
    }
    rejected.map_or(Ok(()), Err)
}

fn check<F: ToString>(
    batches: &[RecordBatch],
    code: ResponseError,
    fault: impl Fn(&Record) -> Option<F>,
) -> Result<(), Rejected> {
    let records = (0..).zip(batches.iter().flat_map(RecordBatch::records));
    let faults = records.filter_map(|(number, record)| Some((number, fault(&record)?)));
    let (numbers, faults): (Vec<i32>, Vec<F>) = faults.take(REJECTED_MAX).unzip();
    faults.first().map_or(Ok(()), |first| Err(Rejected { code, reason: first.to_string(), numbers }))
}
