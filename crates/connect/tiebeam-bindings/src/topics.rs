//! Publishes the messages of tasks to topics.

use std::time::Duration;

use tiebeam_states::value::{Value, canonical_bytes};
use tiebeam_topics::Topics;
use tiebeam_topics::batch::Record;
use tiebeam_topics::item::ItemId;
use tiebeam_workflow::TaskError;
use tiebeam_workflow::binding::payload;

use crate::task::{BoundTask, binding_failed, failed, plain_text};

/// The parameters that hold the message, in SQS, SNS and Kinesis.
const VALUE_FIELDS: [&str; 3] = ["MessageBody", "Message", "Data"];

/// The parameters that decide which messages stay in order.
const KEY_FIELDS: [&str; 2] = ["MessageGroupId", "PartitionKey"];

/// The header by which consumers recognise a repeated message.
const KEY_HEADER: &str = "idempotency-key";

/// A topic that no binding may write.
#[derive(Debug, thiserror::Error)]
#[error("the topic {topic} belongs to the cluster")]
pub(crate) struct ReservedTopic {
    topic: String,
}

/// Refuses the topics whose records the cluster itself acts on.
pub(crate) fn check_writable(topic: &str) -> Result<(), ReservedTopic> {
    if tiebeam_topics::internal::InternalTopic::of(topic).is_some() {
        return Err(ReservedTopic { topic: topic.to_owned() });
    }
    Ok(())
}

/// Publishes the messages of a task, and returns the result that its service gives.
pub(crate) async fn publish(task: &BoundTask, topics: &Topics, topic: &str) -> Result<Value, TaskError> {
    check_writable(topic).map_err(binding_failed)?;

    let input = &task.call.input;
    let id = &task.call.key;
    let entries = |field: &str| {
        let entries = task.parameter(field).and_then(Value::as_array);
        let entries = entries.ok_or_else(|| binding_failed(format!("{} needs the array {field}", task.name)))?;
        Ok::<_, TaskError>(entries.iter().enumerate().map(|(index, entry)| (format!("{id}/{index}"), entry)))
    };
    let with_id = |field: &str, id: &str| Value::object([(field, Value::from(id))]);

    let (mut records, result): (Vec<_>, _) = match (&*task.name.service, &*task.name.action) {
        ("sqs", "sendMessage") | ("sns", "publish") => (vec![message(input, id)?], with_id("MessageId", id)),
        ("kinesis", "putRecord") => (vec![message(input, id)?], with_id("SequenceNumber", id)),
        ("sqs", "sendMessageBatch") | ("sns", "publishBatch") => {
            let field = if task.name.service == "sqs" { "Entries" } else { "PublishBatchRequestEntries" };
            let sent = entries(field)?.map(|(id, entry)| {
                Value::object([("Id", entry.get("Id").cloned().unwrap_or_default()), ("MessageId", id.into())])
            });
            let result =
                Value::object([("Successful", sent.collect::<Vec<_>>().into()), ("Failed", Vec::new().into())]);
            (entries(field)?.map(|(id, entry)| message(entry, &id)).collect::<Result<_, _>>()?, result)
        }
        ("events" | "eventbridge", "putEvents") => {
            let ids: Vec<Value> = entries("Entries")?.map(|(id, _)| with_id("EventId", &id)).collect();
            let result = Value::object([("Entries", ids.into()), ("FailedEntryCount", 0_i64.into())]);
            (entries("Entries")?.map(|(id, entry)| (Duration::ZERO, json(entry, &id))).collect(), result)
        }
        _ => (vec![(Duration::ZERO, json(&payload(&task.call.resource, input), id))], Value::empty_object()),
    };

    // Each attempt publishes the same items. `MessageDeduplicationId` can't identify them, since SQS forgets it after
    // five minutes, and so programs use it again.
    if topics.has_item_ids().await.map_err(|error| failed(&error))? {
        for (index, (_, record)) in (0_u64..).zip(&mut records) {
            item_of(id, index, record).attach(record);
        }
    }

    for batch in records.chunk_by(|(delay, _), (other, _)| delay == other) {
        let mut records: Vec<_> = batch.iter().map(|(_, record)| (None, record.clone())).collect();
        topics.encode_json(topic, &mut records).await.map_err(|error| failed(&error))?;
        let published = match batch[0].0 {
            Duration::ZERO => topics.publish_all(topic, records).await.map(drop),
            delay => topics.publish_all_delayed(topic, records, delay).await,
        };
        published.map_err(|error| failed(&error))?;
    }
    Ok(result)
}

/// Returns the item of the message at `index` of the task with the key `id`.
///
/// The content counts, because a workflow's id may be used again. The order of its fields doesn't, as for the task's key.
fn item_of(id: &str, index: u64, record: &Record) -> ItemId {
    let key = record.key.as_deref().unwrap_or_default();
    let value = canonical_bytes(record.value.as_deref().unwrap_or_default());
    ItemId::derive("task", &[id.as_bytes(), &index.to_be_bytes(), key, &value])
}

fn json(value: &Value, id: &str) -> Record {
    Record::new(value.to_string()).with_header(KEY_HEADER, id.to_owned())
}

/// Returns the record for a message of SQS, SNS or Kinesis, with its delay.
fn message(message: &Value, id: &str) -> Result<(Duration, Record), TaskError> {
    let first = |fields: &[&str]| fields.iter().find_map(|field| message.get(field)).map(plain_text);
    let value =
        first(&VALUE_FIELDS).ok_or_else(|| binding_failed("the message has no MessageBody, Message or Data"))?;
    let id = first(&["MessageDeduplicationId"]).unwrap_or_else(|| id.to_owned());
    let mut record =
        Record { key: first(&KEY_FIELDS).map(Into::into), ..Record::new(value) }.with_header(KEY_HEADER, id);

    for field in ["Subject", "MessageStructure"] {
        if let Some(text) = first(&[field]) {
            record = record.with_header(field, text);
        }
    }
    for (name, attribute) in message.get("MessageAttributes").and_then(Value::as_object).into_iter().flatten() {
        let value = attribute.get("StringValue").or_else(|| attribute.get("BinaryValue")).unwrap_or(attribute);
        record = record.with_header(&**name, plain_text(value));
    }

    let seconds = first(&["DelaySeconds"]).map_or(Ok(0), |seconds| seconds.parse());
    Ok((Duration::from_secs(seconds.map_err(|_| binding_failed("DelaySeconds is no number of seconds"))?), record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn item_follows_from_the_content_but_not_from_the_order_of_its_fields() {
        let item = |body: &'static str| item_of("o/Send.1", 0, &Record::new(body));
        assert_eq!(item(r#"{"a":1,"b":2}"#), item(r#"{"b":2,"a":1}"#));
        assert_ne!(item(r#"{"a":1,"b":2}"#), item(r#"{"a":2,"b":1}"#));
    }
}
