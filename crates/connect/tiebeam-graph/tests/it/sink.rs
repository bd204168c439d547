//! Batches, rejections and positions.

use serde_json::json;
use tiebeam_bridge::{BridgeError, Origin, Outbound, Progress, Sink};
use tiebeam_graph::{Graph, GraphSink};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Record;

use crate::mock::{COMMIT, Fault, Mock, RUN};
use crate::queries::column;
use crate::settings::arcadedb;

const ANY: &str = "UNWIND $records AS record CREATE ()";
const POISON: &str = "\"poison\"";

/// Makes the records of a partition from the offset `first` on.
fn records(partition: u32, first: u64, values: &[&str]) -> Vec<Outbound> {
    let record = |(offset, value): (u64, &&str)| Outbound {
        origin: Some(Origin { topic: "t".into(), incarnation: 9, partition }),
        record: Record { offset: Offset::new(offset).unwrap(), ..Record::new(value.to_string()) },
    };
    (first..).zip(values).map(record).collect()
}

/// Returns the indexes of the rejected records.
async fn write(sink: &GraphSink, records: &[Outbound]) -> Result<Vec<usize>, BridgeError> {
    Ok(sink.write(records).await?.iter().map(|rejection| rejection.index).collect())
}

async fn with_positions(graph: &Graph, bridge: &str, statement: &str) -> GraphSink {
    let sink = GraphSink::open(graph, statement).await.unwrap();
    sink.with_positions(bridge.to_owned(), Progress::default()).await.unwrap()
}

/// Returns a statement that adds each value to the node with `label`, and that is refused for 0.
async fn summing(graph: &Graph, label: &str) -> String {
    graph.run(&*format!("CREATE (:{label} {{n: 0}})")).await.unwrap();
    format!("UNWIND $records AS r MATCH (s:{label}) SET s.n = s.n + r.value * r.value / r.value")
}

#[tokio::test]
async fn batches_end_at_their_count_and_their_size() {
    let mock = Mock::start([], None).await;
    let sink = GraphSink::open(&mock.graph("30s"), ANY).await.unwrap().batch(4);
    assert_eq!(write(&sink, &records(0, 0, &["1"; 9])).await, Ok(vec![]));
    assert_eq!(mock.requests(COMMIT).len(), 3);
    let large = format!("\"{}\"", "x".repeat(600_000));
    assert_eq!(write(&sink, &records(0, 9, &[&large, &large, "1"])).await, Ok(vec![]));
    assert_eq!(mock.requests(COMMIT).len(), 5);
}

#[tokio::test]
async fn refused_records_are_rejected_only_once_the_statement_has_written_one() {
    let mock = Mock::start([], None).await;
    let sink = GraphSink::open(&mock.graph("30s"), ANY).await.unwrap();
    let error = write(&sink, &records(0, 0, &[POISON; 2_000])).await.unwrap_err().0;
    assert!(
        error.starts_with("statement has failed for every record so far") && error.contains("TypeError"),
        "{error}"
    );
    assert!(mock.requests(RUN).len() < 400, "it gives up after 100 records");
    let mixed = records(0, 0, &[POISON, "1", "{", "18446744073709551615", POISON, "2"]);
    assert_eq!(write(&sink, &mixed).await, Ok(vec![0, 2, 3, 4]));
    assert_eq!(write(&sink, &records(0, 6, &[POISON])).await, Ok(vec![0]));
}

#[tokio::test]
async fn record_is_not_blamed_for_a_race_or_for_missing_rights() {
    let race = (COMMIT, Fault::Fail("Neo.ClientError.Schema.ConstraintValidationFailed"));
    let mock = Mock::start([race, (COMMIT, Fault::Fail("Neo.ClientError.Security.Forbidden"))], None).await;
    let sink = GraphSink::open(&mock.graph("30s"), ANY).await.unwrap();
    let error = write(&sink, &records(0, 0, &["1"])).await.unwrap_err().0;
    assert!(error.starts_with("records can't be written") && error.contains("Forbidden"), "{error}");
}

#[tokio::test]
async fn wrong_statement_rejects_no_record() {
    skip_without_server!();
    let graph = arcadedb().get("db");
    let error = GraphSink::open(&graph, "UNWIND $records AS r CREAT ()").await.unwrap_err().0;
    assert!(error.starts_with("statement is wrong") && error.contains("SyntaxError"), "{error}");
    let good = with_positions(&graph, "wrong", "UNWIND $records AS r CREATE (:Wrong {n: r.value})").await;
    assert_eq!(write(&good, &records(0, 0, &["1"])).await, Ok(vec![]));
    // The bridge is applied again with a mistake that only shows with records.
    let wrong = with_positions(&graph, "wrong", "UNWIND $records AS r CREATE (:Wrong {n: r})").await;
    let error = write(&wrong, &records(0, 0, &["1", "2", "{", "3"])).await.unwrap_err().0;
    assert!(error.starts_with("statement has failed for every record so far"), "{error}");
}

#[tokio::test]
async fn replay_repeats_no_effect_and_loses_no_dead_letter() {
    skip_without_server!();
    let graph = arcadedb().get("db");
    let statement = summing(&graph, "Replayed").await;
    let first = [records(0, 0, &["1", "0", "2", "{"]), records(1, 5, &["4"])].concat();
    assert_eq!(write(&with_positions(&graph, "replay", &statement).await, &first).await, Ok(vec![1, 3]));
    // The node dies before it has stored dead letters or offsets, and its successor reads a longer page.
    let sink = with_positions(&graph, "replay", &statement).await;
    let second = records(0, 4, &["8"]);
    assert_eq!(write(&sink, &[first, second].concat()).await, Ok(vec![1, 3]));
    let sink = with_positions(&graph, "replay", &statement).await;
    assert_eq!(write(&sink, &records(0, 5, &["0"])).await, Ok(vec![0]), "the statement is known to work");
    assert_eq!(write(&sink, &records(0, 6, &["0", "16"])).await, Ok(vec![0]));
    assert_eq!(column(&graph, "MATCH (s:Replayed) RETURN s.n AS n").await, json!([31]));
    // Later versions must read these nodes.
    let stored = "MATCH (p:TiebeamPosition {bridge: 'replay'}) \
                  RETURN [p.source, p.next, p.refused, p.statement] AS n ORDER BY p.source";
    let checksum = crc32c::crc32c(statement.as_bytes());
    let expected = json!([["replay/9/0", 8, [6], checksum], ["replay/9/1", 6, [], checksum]]);
    assert_eq!(column(&graph, stored).await, expected);
}

#[tokio::test]
async fn overlapping_runs_write_each_record_once() {
    skip_without_server!();
    let graph = arcadedb().get("db");
    let statement = "UNWIND $records AS r CREATE (:Overlapped {n: r.offset})";
    let all = records(0, 0, &["1"; 300]);
    let run = async |sink: GraphSink| {
        // The run that loses the race for a new position fails, and its supervisor starts it again.
        let result = write(&sink, &all).await;
        assert_eq!(if result.is_ok() { result } else { write(&sink, &all).await }, Ok(vec![]));
    };
    let first = with_positions(&graph, "overlap", statement).await.batch(7);
    let second = with_positions(&graph, "overlap", statement).await.batch(11);
    tokio::join!(run(first), run(second));
    let offsets = column(&graph, "MATCH (o:Overlapped) RETURN o.n AS n ORDER BY n").await;
    assert_eq!(offsets, json!((0..300).collect::<Vec<_>>()));
}

#[tokio::test]
async fn statement_sees_key_headers_and_time_and_null_for_a_tombstone() {
    skip_without_server!();
    let graph = arcadedb().get("db");
    let statement = "UNWIND $records AS r \
                     CREATE (:Seen {key: r.key, by: r.headers.by, at: r.timestamp, gone: r.value IS NULL})";
    let record = Record { timestamp_ms: 5, ..Record::default() }.with_key("k").with_header("by", "ada");
    assert_eq!(write(&GraphSink::open(&graph, statement).await.unwrap(), &[record.into()]).await, Ok(vec![]));
    let seen = column(&graph, "MATCH (s:Seen) RETURN properties(s) AS n").await;
    assert_eq!(seen, json!([{ "key": "k", "by": "ada", "at": 5, "gone": true }]));
}
