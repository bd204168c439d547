//! Shows what a route would send. It has no access to the targets.

use tiebeam_admin::Problem;
use tiebeam_api::route::{RouteOutcome, RouteSource, RouteTest, RouteTestResult};
use tiebeam_topic_host::read_problem;
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::{Offset, ReadError, ReadOptions, Start, Topics};

use crate::rule::{Input, Rule};
use crate::stored::source_topics;

/// The number of records of one test. A higher number is refused.
const RECORDS_MAX: usize = 100;

/// The number of recent records that a test takes by default.
const RECORDS_DEFAULT: usize = 10;

/// The number of recent events among which a test looks for those of the route's kinds. Older ones aren't found.
const EVENTS_SEARCHED: usize = 10_000;

/// The size of the records that a test reads from a topic, in bytes.
const READ_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The length at which the output for a record is cut, in bytes.
const OUTPUT_BYTES_MAX: usize = 64 * 1024;

/// Applies a route to the given values, or else to the `last` records of its source.
pub(crate) async fn run(
    topics: &Topics,
    RouteTest { route, values, .. }: RouteTest,
    last: Option<u32>,
    now_ms: i64,
) -> Result<Vec<RouteTestResult>, Problem> {
    let rule = Rule::new(route, 0).map_err(|error| Problem::invalid(format!("the route is not valid: {error}")))?;

    let count = match (last, values.len()) {
        (None, 0) => RECORDS_DEFAULT,
        (Some(last), 0) => last as usize,
        (None, given) => given,
        (Some(_), _) => return Err(Problem::invalid("a test takes either values or the last records")),
    };
    if !(1..=RECORDS_MAX).contains(&count) {
        return Err(Problem::invalid(format!("a test takes 1 to {RECORDS_MAX} records, not {count}")));
    }

    let mut inputs = if values.is_empty() { recent(topics, &rule, count).await? } else { given(&rule, values, now_ms) };
    crate::decoding::decode(topics, &rule, &mut inputs).await.map_err(Problem::unavailable)?;
    let results = move || inputs.into_iter().map(|input| result(&rule, input, now_ms)).collect();
    tiebeam_world::blocking(results).await.map_err(Problem::internal)
}

fn given(rule: &Rule, values: Vec<String>, now_ms: i64) -> Vec<Input> {
    let topic = source_topics(&rule.spec).pop_first().unwrap_or_default();
    let input = |(number, value): (u64, String)| {
        let record = Record { offset: Offset::ZERO.advance(number), timestamp_ms: now_ms, ..Record::new(value) };
        Input { topic: topic.to_owned(), incarnation: 0, partition: 0, record, decoded: None }
    };
    (0..).zip(values).map(input).collect()
}

/// Returns up to `count` records from the ends of the source's partitions, the oldest first.
async fn recent(topics: &Topics, rule: &Rule, count: usize) -> Result<Vec<Input>, Problem> {
    let is_of_events = matches!(rule.spec.from, RouteSource::Events(_));
    let depth = if is_of_events { EVENTS_SEARCHED } else { count };
    let mut inputs = Vec::new();
    for topic in source_topics(&rule.spec) {
        let mut cursor = match topics.cursor(topic, Start::End, None).await {
            Err(ReadError::Topic(TopicError::NotFound(_))) if is_of_events => continue,
            cursor => cursor.map_err(read_problem)?,
        };
        for offset in cursor.0.values_mut() {
            *offset = Offset::ZERO.advance(offset.get().saturating_sub(depth as u64));
        }

        let records_max = depth * cursor.0.len();
        let options = ReadOptions { records_max, bytes_max: READ_BYTES_MAX, ..ReadOptions::default() };
        let records = topics.read(topic, &cursor, &options).await.map_err(read_problem)?.records;
        let input =
            |(partition, record)| Input { topic: topic.to_owned(), incarnation: 0, partition, record, decoded: None };
        inputs.extend(records.into_iter().filter(|(_, record)| rule.has_kind(record)).map(input));
    }

    inputs.sort_by_key(|input| input.record.timestamp_ms);
    Ok(inputs.split_off(inputs.len().saturating_sub(count)))
}

fn result(rule: &Rule, input: Input, now_ms: i64) -> RouteTestResult {
    let mut result = RouteTestResult::default();
    result.partition = input.partition;
    result.offset = input.record.offset.get();

    let (outcome, output) = match rule.apply(input, now_ms) {
        Ok(Some(message)) => {
            let value = message.record.value.unwrap_or_default();
            (RouteOutcome::Sent, String::from_utf8_lossy(&value[..value.len().min(OUTPUT_BYTES_MAX)]).into_owned())
        }
        Ok(None) => (RouteOutcome::Filtered, String::new()),
        Err(error) => (RouteOutcome::Failed, error.to_string()),
    };
    result.outcome = outcome;
    result.output = output;
    result
}
