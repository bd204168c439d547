//! Decides whether a record is sent, and with which value and idempotency key. It has no I/O.

use bytes::Bytes;
use tiebeam_api::route::{RouteSource, RouteSpec, RouteTarget};
use tiebeam_api::{EventView, is_kind_within};
use tiebeam_expressions::jsonata::{self, Environment, Expression, Relaxed};
use tiebeam_expressions::random::Random;
use tiebeam_expressions::value::{Fields, Value};
use tiebeam_topics::batch::{Header, Record};
use tiebeam_topics::catalog::{RESTORED_EVENT_HEADER, is_event_topic};
use tiebeam_topics::item::ItemId;
use tiebeam_wire::checksum::crc32c;
use tiebeam_workflow::FailureNotice;
use tiebeam_workflow::limits::ID_BYTES_MAX;

/// The size of the values of a batch beyond which no further record is added, in bytes.
const BATCH_BYTES: usize = 1024 * 1024;

/// Marks a record that stems from the failure of a workflow. Unlike the value, it survives transforms on its way
/// through topics. It is [`HANDLER`] if that workflow was started for another failure, and otherwise `workflow`.
const FAILURE_HEADER: &str = "tiebeam-failure-of";
const HANDLER: &str = "handler";

/// A route with its parsed expressions.
#[derive(Debug)]
pub(crate) struct Rule {
    pub(crate) spec: RouteSpec,
    id: u64,
    filter: Option<Expression>,
    /// Whether the filter reads the value, so that it can't judge a deletion on its way to a topic.
    passes_deletions: bool,
    /// The filter's conditions on the key. Only these apply to a deletion, which has no value.
    key_filter: Option<Relaxed>,
    transform: Option<Expression>,
    workflow_id: Option<Expression>,
    /// Converts the result of the filter as JSONata converts a condition.
    to_boolean: Expression,
}

/// A record with its origin.
#[derive(Debug)]
pub(crate) struct Input {
    pub(crate) topic: String,
    /// Distinguishes the topic that first stored the record from others with its name. A restore keeps it.
    pub(crate) incarnation: u64,
    pub(crate) partition: u32,
    pub(crate) record: Record,
    /// The value as JSON, if it was written with a registered schema.
    pub(crate) decoded: Option<Bytes>,
}

/// A record on its way to the target.
#[derive(Debug)]
pub(crate) struct Message {
    /// A workflow instance gets it as its id.
    pub(crate) idempotency_key: String,
    /// The record's partition in the source.
    pub(crate) partition: u32,
    /// The record with its transformed value.
    pub(crate) record: Record,
}

/// Describes why a route can't run, or can't handle a record. Another attempt wouldn't help.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RuleError {
    #[error(transparent)]
    Spec(#[from] tiebeam_api::deployment::InvalidSpec),
    #[error("{key}: {error}{}", .error.at.map(|at| format!(" (character {at})")).unwrap_or_default())]
    Expression { key: &'static str, error: jsonata::Error },
    #[error("the value is not JSON: {0}")]
    NotJson(String),
    #[error("transform: it has no result; hint: check the names of its fields, or leave such records out by filter")]
    NoResult,
    #[error("workflow_id: its result is not a number or a text of 1 to {ID_BYTES_MAX} bytes")]
    WorkflowId,
}

impl Rule {
    /// Checks a spec, and parses its expressions. `id` is that of the stored route.
    pub(crate) fn new(spec: RouteSpec, id: u64) -> Result<Self, RuleError> {
        spec.check()?;
        let parse = |key, text: &str| Expression::parse(text).map_err(|error| RuleError::Expression { key, error });
        let filter = spec.filter.as_deref().map(|text| parse("filter", text)).transpose()?;
        let transform = spec.transform.as_deref().map(|text| parse("transform", text)).transpose()?;
        let workflow_id = spec.workflow_id.as_deref().map(|text| parse("workflow_id", text)).transpose()?;
        let passes_deletions = spec.to.topic().is_some() && filter.as_ref().is_some_and(Expression::may_read_input);
        let key_filter = filter.as_ref().and_then(|filter| filter.relax("record", "key"));
        let to_boolean = parse("filter", "$boolean($result)")?;
        Ok(Self { spec, id, filter, passes_deletions, key_filter, transform, workflow_id, to_boolean })
    }

    /// Returns whether the route needs values as JSON.
    pub(crate) const fn reads_values(&self) -> bool {
        self.filter.is_some() || self.transform.is_some() || !matches!(self.spec.to, RouteTarget::Topic(_))
    }

    /// Returns the message for a record, or none if the route leaves it out.
    pub(crate) fn apply(&self, mut input: Input, now_ms: i64) -> Result<Option<Message>, RuleError> {
        // A restore must not send the alerts of the last weeks again.
        if is_event_topic(&input.topic) && input.record.header(RESTORED_EVENT_HEADER).is_some() {
            return Ok(None);
        }

        let (mut idempotency_key, seed) = self.identify(&input);
        let starts_workflow = self.spec.to.is_workflow();
        if starts_workflow || self.spec.to.topic().is_some() {
            mark_failure(&mut input);
        }
        let mut mark = "";
        if starts_workflow && let Some(failed) = input.record.header(FAILURE_HEADER) {
            // A handler that always fails would otherwise start itself for ever.
            if failed == HANDLER {
                return Ok(None);
            }
            mark = FailureNotice::HANDLER_MARK;
        }
        idempotency_key.push_str(mark);

        // Only a topic can take the bytes of a schema.
        if input.decoded.is_some() && !matches!(self.spec.to, RouteTarget::Topic(_)) {
            input.record.value = input.decoded.take();
        }

        let partition = input.partition;
        // The filter may have let an earlier value of the deleted key through.
        let is_deletion = input.record.value.is_none() && input.record.key.is_some();
        let has_expression = self.filter.is_some() || self.transform.is_some() || self.workflow_id.is_some();
        if is_deletion && self.passes_deletions || !has_expression {
            let is_selected = self.has_kind(&input.record) && self.may_select_key(&input, now_ms);
            return Ok(is_selected.then_some(Message { idempotency_key, partition, record: input.record }));
        }
        if !self.has_kind(&input.record) {
            return Ok(None);
        }

        let value = input.decoded.as_deref().or(input.record.value.as_deref()).map(parse).transpose()?;
        let variables = Fields::from_iter([("record".into(), describe(&input, &idempotency_key))]);
        // Each attempt gets the same numbers, since receivers may refuse a known key with another body.
        let mut random = Random::new([seed, self.id ^ u64::from(crc32c(idempotency_key.as_bytes()))]);
        let mut evaluate = |key, expression: &Expression, variables: &Fields| {
            let result = expression.evaluate(value.as_ref(), variables, Environment { now_ms, random: &mut random });
            result.map_err(|error| RuleError::Expression { key, error })
        };

        if let Some(filter) = &self.filter {
            let result = evaluate("filter", filter, &variables)?.map(|result| ("result".into(), result));
            if evaluate("filter", &self.to_boolean, &Fields::from_iter(result))? != Some(Value::Bool(true)) {
                return Ok(None);
            }
        }

        let mut record = input.record;
        // In a compacted topic, a record without a value deletes its key, so it must stay as it is.
        let is_tombstone = value.is_none() && self.spec.to.topic().is_some();
        if let Some(transform) = self.transform.as_ref().filter(|_| !is_tombstone) {
            let result = evaluate("transform", transform, &variables)?.ok_or(RuleError::NoResult)?;
            record.value = Some(result.to_string().into());
        }
        if let Some(expression) = &self.workflow_id {
            idempotency_key = to_workflow_id(evaluate("workflow_id", expression, &variables)?)? + mark;
        }
        Ok(Some(Message { idempotency_key, partition, record }))
    }

    /// Applies the rule to the first inputs, at least one. Stops before a later input that fails.
    pub(crate) fn apply_batch(&self, inputs: Vec<Input>, now_ms: i64) -> Result<Vec<Option<Message>>, RuleError> {
        let mut messages = Vec::new();
        let mut bytes = 0;
        for input in inputs {
            let message = match self.apply(input, now_ms) {
                Ok(message) => message,
                Err(error) if messages.is_empty() => return Err(error),
                Err(_) => break,
            };
            bytes += message.as_ref().and_then(|message| message.record.value.as_ref()).map_or(0, Bytes::len);
            messages.push(message);
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        Ok(messages)
    }

    /// Returns false for an event of a kind that the route doesn't list.
    pub(crate) fn has_kind(&self, record: &Record) -> bool {
        #[derive(serde::Deserialize)]
        struct Event {
            kind: String,
        }
        let RouteSource::Events(kinds) = &self.spec.from else { return true };
        let event = serde_json::from_slice::<Event>(record.value.as_deref().unwrap_or_default());
        event.is_ok_and(|event| kinds.iter().any(|prefix| is_kind_within(&event.kind, prefix)))
    }

    /// Returns false if the filter lets no record with this key through.
    fn may_select_key(&self, input: &Input, now_ms: i64) -> bool {
        let Some(key_filter) = &self.key_filter else { return true };
        let variables = Fields::from_iter([("record".into(), describe(input, ""))]);
        key_filter.may_hold(&variables, Environment { now_ms, random: &mut Random::new([0, self.id]) })
    }

    /// Returns the idempotency key of a record, and a seed for its random numbers. All copies of an item get the same.
    fn identify(&self, input: &Input) -> (String, u64) {
        match ItemId::carried_by(&input.record) {
            Some(item) => {
                let id = ItemId::derive("route", &[&self.id.to_be_bytes(), &item.to_bytes()]);
                (format!("{}.{id}", self.spec.name), id.to_u64())
            }
            None => (self.key_of_place(input), input.record.offset.get() ^ u64::from(input.partition) << 48),
        }
    }

    /// Returns `ROUTE.PARTITION.OFFSET.CHECKSUM`. A receiver drops a record whose key it knows, so the checksum covers
    /// all cases in which an offset is used again: a new route or topic with an old name, a restore and a recovery.
    /// The key and the value distinguish records without a timestamp. Headers don't count, since a dead
    /// letter may lose them.
    fn key_of_place(&self, input: &Input) -> String {
        let Input { incarnation, partition, record, .. } = input;
        let [key, value] =
            [&record.key, &record.value].map(|field| u64::from(crc32c(field.as_deref().unwrap_or_default())));
        let origin = [self.id, *incarnation, record.timestamp_ms.cast_unsigned(), key, value].map(u64::to_le_bytes);
        format!("{}.{partition}.{}.{:08x}", self.spec.name, record.offset, crc32c(origin.as_flattened()))
    }
}

/// Adds [`FAILURE_HEADER`] to the event of a failed workflow.
fn mark_failure(Input { topic, record, .. }: &mut Input) {
    if is_event_topic(topic)
        && let Ok(event) = serde_json::from_slice::<EventView>(record.value.as_deref().unwrap_or_default())
        && [FailureNotice::FAILED_KIND, FailureNotice::STUCK_KIND].contains(&event.kind.as_str())
    {
        let failed = if event.data["handler"].as_bool() == Some(true) { HANDLER } else { "workflow" };
        record.headers.push(Header { key: FAILURE_HEADER.to_owned(), value: Some(failed.into()) });
    }
}

fn to_workflow_id(result: Option<Value>) -> Result<String, RuleError> {
    match result {
        Some(Value::String(text)) if (1..=ID_BYTES_MAX).contains(&text.len()) => Ok(text.to_string()),
        Some(number) if number.as_f64().is_some() && !number.is_longer_than(ID_BYTES_MAX) => Ok(number.to_string()),
        _ => Err(RuleError::WorkflowId),
    }
}

fn parse(bytes: &[u8]) -> Result<Value, RuleError> {
    let text = std::str::from_utf8(bytes).map_err(|error| RuleError::NotJson(error.to_string()))?;
    Value::parse(text.trim_start_matches('\u{feff}')).map_err(|error| RuleError::NotJson(error.to_string()))
}

/// Returns the variable `$record`.
fn describe(Input { topic, partition, record, .. }: &Input, idempotency_key: &str) -> Value {
    let text = |bytes: &Option<Bytes>| {
        bytes.as_ref().map_or(Value::Null, |bytes| Value::from(&*String::from_utf8_lossy(bytes)))
    };
    Value::object([
        ("topic", topic.as_str().into()),
        ("partition", u64::from(*partition).into()),
        ("offset", record.offset.get().into()),
        ("timestamp_ms", record.timestamp_ms.into()),
        ("key", text(&record.key)),
        ("headers", Value::object(record.headers.iter().map(|header| (header.key.as_str(), text(&header.value))))),
        ("idempotency_key", idempotency_key.into()),
    ])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tiebeam_topics::Offset;

    use super::*;

    fn spec(filter: Option<&str>, transform: Option<&str>) -> RouteSpec {
        let mut spec = RouteSpec::new("big", RouteSource::Topic("orders".into()), RouteTarget::Topic("out".into()));
        spec.filter = filter.map(str::to_owned);
        spec.transform = transform.map(str::to_owned);
        spec
    }

    fn input(value: Option<&[u8]>) -> Input {
        let value = value.map(Bytes::copy_from_slice);
        let offset = Offset::ZERO.advance(15);
        let record = Record { offset, timestamp_ms: 1_000, value, ..Record::default() };
        let record = record.with_key("ada").with_header("shop", "paris");
        Input { topic: "orders".into(), incarnation: 40, partition: 2, record, decoded: None }
    }

    #[test]
    fn restored_events_are_left_out() {
        let is_sent = |topic: &str, header| {
            let Input { record, .. } = input(Some(b"{}"));
            let input = Input { topic: topic.into(), record: record.with_header(header, ""), ..input(None) };
            Rule::new(spec(None, None), 7).unwrap().apply(input, 0).unwrap().is_some()
        };
        assert!(!is_sent(tiebeam_events::CLUSTER_TOPIC, RESTORED_EVENT_HEADER));
        assert!(is_sent(tiebeam_events::CLUSTER_TOPIC, "other") && is_sent("orders", RESTORED_EVENT_HEADER));
    }

    #[test]
    fn failure_of_a_handler_of_failures_is_sent_on_but_starts_no_workflow() {
        let event = |is_handler: bool| {
            let data = serde_json::json!({ "handler": is_handler });
            let event = format!(r#"{{"kind":"cluster.workflow-failed","at_ms":5,"node":"a","data":{data}}}"#);
            Input { topic: tiebeam_events::CLUSTER_TOPIC.into(), ..input(Some(event.as_bytes())) }
        };
        let through_topic = |event: Input| {
            let message = Rule::new(spec(None, Some("{'node': node}")), 7).unwrap().apply(event, 0).unwrap().unwrap();
            Input { record: message.record, ..input(None) }
        };
        let start = RouteSpec::new("big", RouteSource::Topic("orders".into()), RouteTarget::Workflow("notify".into()));
        let start = Rule::new(start, 7).unwrap();
        assert_eq!(through_topic(event(true)).record.header("tiebeam-failure-of").unwrap(), "handler");
        for first in [event(false), through_topic(event(false))] {
            assert!(start.apply(first, 0).unwrap().unwrap().idempotency_key.ends_with(FailureNotice::HANDLER_MARK));
        }
        for of_handler in [event(true), through_topic(through_topic(event(true)))] {
            assert!(start.apply(of_handler, 0).unwrap().is_none());
        }
    }

    /// Returns the value that is sent, `filtered`, or the error.
    fn outcome(spec: RouteSpec, value: &str) -> String {
        match Rule::new(spec, 7).and_then(|rule| rule.apply(input(Some(value.as_bytes())), 0)) {
            Ok(Some(message)) => String::from_utf8(message.record.value.unwrap().into()).unwrap(),
            Ok(None) => "filtered".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn filter_selects_by_value_key_and_headers() {
        let order = r#"{"total": 120, "items": [{"count": 2}], "notes": []}"#;
        for filter in ["total > 100", "items[count > 1]", "$record.key = 'ada' and $record.headers.shop = 'paris'"] {
            assert_eq!(outcome(spec(Some(filter), None), order), order, "{filter}");
        }
        for filter in ["total > 200", "missing > 1", "items[count > 2]", "notes", "0"] {
            assert_eq!(outcome(spec(Some(filter), None), order), "filtered", "{filter}");
        }
    }

    #[test]
    fn transform_keeps_large_integers_and_repeats_its_random_numbers() {
        let transform = r#"{ "id": id, "at": [$record.partition, $record.offset] }"#;
        let sent = outcome(spec(None, Some(transform)), "\u{feff}{\"id\": 9007199254740993}\r\n");
        assert_eq!(sent, r#"{"id":9007199254740993,"at":[2,15]}"#);
        let uuid = || outcome(spec(None, Some("$uuid()")), "{}");
        assert_eq!((uuid().len(), uuid()), (38, uuid()));
    }

    #[test]
    fn errors_name_the_expression() {
        for (spec, value, expected) in [
            (spec(Some("total >"), None), "{}", "filter: S0"),
            (spec(Some("total > 1"), None), r#"{"total": "many"}"#, "filter: T2009"),
            (spec(Some("true"), None), "plain text", "the value is not JSON: expected value at line 1"),
            (spec(None, Some("missing")), "{}", "transform: it has no result"),
            (spec(None, Some("($f := function($n) { $f($n + 1) }; $f(0))")), "{}", "transform: U1001"),
        ] {
            let error = outcome(spec, value);
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn batch_ends_before_a_record_that_fails_and_at_its_size() {
        let rule = Rule::new(spec(Some("$ != 0"), None), 7).unwrap();
        let sent = |values: &[&str]| {
            let inputs = values.iter().map(|value| input(Some(value.as_bytes()))).collect();
            Some(rule.apply_batch(inputs, 0).ok()?.iter().map(Option::is_some).collect::<Vec<_>>())
        };
        assert_eq!(sent(&["1", "0", "2", "no JSON", "3"]).unwrap(), [true, false, true]);
        assert_eq!(sent(&["no JSON", "3"]), None);
        let large = format!("\"{}\"", "a".repeat(BATCH_BYTES / 2));
        assert_eq!(sent(&[&large, &large, "1"]).unwrap(), [true, true]);
    }

    #[test]
    fn binary_values_and_tombstones_pass_unchanged() {
        for (transform, value) in [(None, Some(&b"\xff\x00"[..])), (Some(r#"{ "id": id }"#), None)] {
            let message = Rule::new(spec(None, transform), 7).unwrap().apply(input(value), 0).unwrap().unwrap();
            assert_eq!(message.record, input(value).record);
        }
    }

    #[test]
    fn deletions_pass_the_filter_on_their_way_to_a_topic() {
        let mut spec = spec(Some("country = 'DE'"), None);
        let is_sent = |spec| Rule::new(spec, 7).unwrap().apply(input(None), 0).unwrap().is_some();
        assert!(is_sent(spec.clone()));
        spec.to = RouteTarget::Workflow("ship".into());
        assert!(!is_sent(spec));
    }

    #[test]
    fn filter_that_reads_no_value_judges_deletions_too() {
        let is_sent = |filter| Rule::new(spec(Some(filter), None), 7).unwrap().apply(input(None), 0).unwrap().is_some();
        for filter in ["$record.key = 'bob'", "$contains($record.key, /^b/)", "$record.headers[shop in ['rome']]"] {
            assert!(!is_sent(filter), "{filter}");
        }
        for filter in ["$record.key = 'ada'", "$ > 1", "$count(items) > 1", "$record[key = $$.owner]", "'a'.b"] {
            assert!(is_sent(filter), "{filter}");
        }
    }

    #[test]
    fn deletion_is_left_out_only_if_its_key_alone_rules_it_out() {
        for (filter, is_sent) in [
            ("$record.key = 'bob' and total > 1", false),
            ("total > 1 and ($contains($record.key, /^b/) or $record.key in ['eve'] and paid)", false),
            ("$not(paid or $split($record.key, 'd')[0] = 'a')", false),
            ("$record.key = 'bob' ? total > 1 : false", false),
            ("$record.key = 'ada' and total > 1", true),
            ("$record.key = 'bob' or total > 1", true),
            ("$not(paid and $record.key = 'ada')", true),
            ("$record.key = owner", true),
            ("$record.headers.shop = 'rome' and paid", true),
            ("$contains($record.key)", true),
            ("$contains(/a/)", true),
            ("$substring(0, 1) = 'a'", true),
            ("$replace('a', 'b') = 'bb'", true),
            ("$exists($match(/a/))", true),
            ("($has := $contains; $has('a'))", true),
            ("$substring($record.key, 1) = 'ob'", false),
            ("$record.key ~> $contains('b')", false),
            ("paid and $number($record.key) > 1", true),
            ("[$record := owner] and $record.key = 'bob'", true),
        ] {
            let message = Rule::new(spec(Some(filter), None), 7).unwrap().apply(input(None), 0).unwrap();
            assert_eq!(message.is_some(), is_sent, "{filter}");
        }
    }

    #[test]
    fn events_are_selected_by_whole_words_of_their_kind() {
        let mut spec = spec(None, Some("kind"));
        spec.from = RouteSource::Events(vec!["node".into(), "alarm.raised".into()]);
        let outcomes = ["node.left", "nodes", "alarm.raised", "alarm.cleared"]
            .map(|kind| outcome(spec.clone(), &format!(r#"{{"kind": "{kind}"}}"#)));
        assert_eq!(outcomes, ["\"node.left\"", "filtered", "\"alarm.raised\"", "filtered"]);
    }

    #[test]
    fn copies_of_an_item_get_one_golden_key_and_the_same_random_numbers() {
        let send = |id, offset| {
            let mut input = input(Some(b"{}"));
            input.record.offset = Offset::ZERO.advance(offset);
            ItemId::derive("task", &[b"a/1"]).attach(&mut input.record);
            let message = Rule::new(spec(None, Some("$uuid()")), id).unwrap().apply(input, 0).unwrap().unwrap();
            (message.idempotency_key, message.record.value)
        };
        assert_eq!(send(7, 1).0, "big.0ce0545a0e3f3ecfd29e50dc223ac475");
        assert_eq!(send(7, 1), send(7, 2));
        assert_ne!(send(7, 1).0, send(8, 1).0, "a route that is created again has keys of its own");
    }

    /// Users may choose equal values, and earlier releases have sent the key of the place for such records.
    #[test]
    fn header_idempotency_key_does_not_identify_a_record() {
        let Input { record, .. } = input(None);
        let input = Input { record: record.with_header("idempotency-key", "1"), ..input(None) };
        assert_eq!(Rule::new(spec(None, None), 7).unwrap().identify(&input).0, "big.2.15.a2d74e1c");
    }

    #[test]
    fn workflow_id_comes_from_the_record_before_its_transform() {
        let start = |expression: &str, input| {
            let mut spec = spec(None, Some("{}"));
            spec.to = RouteTarget::Workflow("ship".into());
            spec.workflow_id = Some(expression.to_owned());
            Rule::new(spec, 7).unwrap().apply(input, 0).map(|message| message.unwrap().idempotency_key)
        };
        let order = || input(Some(br#"{"id": 7}"#));
        assert_eq!(start("'order-' & id", order()).unwrap(), "order-7");
        assert_eq!(start("id", order()).unwrap(), "7");
        assert_eq!(start("$pad('', 256, 'a')", order()).unwrap().len(), ID_BYTES_MAX);
        for unfit in ["missing", "''", "$", "$pad('', 257, 'a')"] {
            assert!(matches!(start(unfit, order()), Err(RuleError::WorkflowId)), "{unfit}");
        }

        let failure = Input { record: order().record.with_header(FAILURE_HEADER, "workflow"), ..order() };
        assert_eq!(start("id", failure).unwrap(), format!("7{}", FailureNotice::HANDLER_MARK));
    }

    /// Nodes of different versions must compute the same key, and no two records may share one.
    #[test]
    fn idempotency_key_is_golden_and_differs_if_an_offset_is_used_again() {
        let key = |id, change: fn(&mut Input)| {
            let mut input = input(None);
            change(&mut input);
            Rule::new(spec(None, None), id).unwrap().identify(&input).0
        };
        assert_eq!(key(7, |_| {}), "big.2.15.a2d74e1c");
        let keys = [
            key(7, |_| {}),
            key(8, |_| {}),
            key(7, |of| of.incarnation += 1),
            key(7, |of| of.record.timestamp_ms += 1),
            key(7, |of| of.record.key = Some("bob".into())),
            key(7, |message| message.record.value = Some("tea".into())),
        ];
        assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len());
    }
}
