//! Publishes one record from a form.

use maud::{Html, html};
use tiebeam_api::GroupHealth;
use tiebeam_dashboard::{Address, Context, Done, Fields, PageError, link};
use tiebeam_topics::batch::Record;
use tiebeam_topics::{PublishError, Topics, partition_of};
use tiebeam_world::error_chain;

use super::partition::{Partition, partitions_of, select};
use super::records::record_link;
use super::topics::{find, topic_error};

pub(super) fn form(topic: &str) -> Html {
    html! {
        div.actions { details data-key="add" {
            summary { "Publish a record…" }
            form method="post" action=(link("topic", &[("name", topic), ("do", "add")])) {
                p { "All consumer groups get the record. It can't be taken back." }
                label { "Key, optional" input.mono name="key" size="30" autocomplete="off"; }
                label { "Value" textarea name="value" cols="40" {} }
                label { "Headers, optional: one per line as NAME=VALUE" textarea name="headers" cols="40" {} }
                label { "Partition" input name="partition" inputmode="numeric" size="9" placeholder="by key"; }
                button.main { "Publish this record" }
            }
        } }
    }
}

/// Publishes the record, and leads to its page once it is on the disks of a majority.
pub(super) async fn add(
    topics: Topics,
    context: &Context,
    address: &Address,
    fields: &Fields,
) -> Result<Done, PageError> {
    let topic = address.require("name")?;
    let partition = fields.optional_number("partition")?;
    let record = record(fields)?;
    let (report, meta, _) = find(&topics, context, topic).await?;
    let mut records = vec![(partition, record)];
    topics.encode_json(topic, &mut records).await.map_err(|error| publish_error(&error))?;
    require_online(&partitions_of(&report, &meta), partition, &records[0].1)?;
    let positions = topics.publish_all(topic, records).await.map_err(|error| publish_error(&error))?;
    Ok(Done::new(record_link(topic, positions[0].partition, positions[0].offset), "record-added"))
}

/// Refuses a record that can only go to offline partitions. It would wait for the timeout, and might be stored later.
fn require_online(partitions: &[Partition<'_>], number: Option<u32>, record: &Record) -> Result<(), PageError> {
    let number = number.or_else(|| Some(partition_of(record.key.as_deref()?, partitions.len() as u32)));
    if !select(partitions, number)?.iter().all(|partition| partition.health.is_some_and(GroupHealth::has_lost_majority))
    {
        return Ok(());
    }
    let subject = number.map_or_else(|| "each partition".to_owned(), |number| format!("partition {number}"));
    let hint = "hint: the topic's page names the nodes to start";
    Err(PageError::Conflict(format!("{subject} is offline, so nothing was published; {hint}")))
}

fn record(fields: &Fields) -> Result<Record, PageError> {
    // Browsers send each line break as CRLF, whatever was typed.
    let mut record = Record::new(fields.get("value").replace("\r\n", "\n"));
    if !fields.get("key").is_empty() {
        record = record.with_key(fields.get("key").to_owned());
    }
    for line in fields.get("headers").lines().filter(|line| !line.trim().is_empty()) {
        let header = line.split_once('=').filter(|(name, _)| !name.is_empty());
        let invalid = || PageError::Invalid(format!("a header is {line:?}, expected NAME=VALUE"));
        let (name, value) = header.ok_or_else(invalid)?;
        record = record.with_header(name, value.to_owned());
    }
    Ok(record)
}

fn publish_error(error: &PublishError) -> PageError {
    match error {
        PublishError::Topic(error) => topic_error(error),
        PublishError::Schema { source, .. } if !source.is_retryable() => PageError::Invalid(error_chain(error)),
        PublishError::Record { .. } | PublishError::Partition { .. } => PageError::Invalid(error_chain(error)),
        PublishError::Full { .. } => PageError::Conflict(error_chain(error)),
        _ => PageError::unavailable(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(fields: &[(&str, &str)]) -> Option<Record> {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        record(&Fields::new(fields.collect(), "")).ok()
    }

    #[test]
    fn record_for_an_offline_partition_is_refused() {
        let is_refused = |partitions, number, record: Record| {
            let (report, topic) = crate::pages::partition::tests::degraded(partitions);
            matches!(require_online(&partitions_of(&report, &topic), number, &record), Err(PageError::Conflict(_)))
        };
        let refused = [(3, Some(2)), (3, Some(1)), (3, None), (1, None)];
        assert_eq!(refused.map(|(count, at)| is_refused(count, at, Record::new(""))), [true, false, false, true]);
        for key in ["a", "b", "c", "d", "e", "f"] {
            assert_eq!(is_refused(2, None, Record::new("").with_key(key)), partition_of(key.as_bytes(), 2) == 1);
        }
    }

    #[test]
    fn record_is_published_as_it_was_typed() {
        let expected = Record::new("a\nb").with_key(" k").with_header("x", "1=2").with_header("y", "");
        assert_eq!(of(&[("key", " k"), ("value", "a\r\nb"), ("headers", "x=1=2\r\n\r\ny=")]), Some(expected));
        assert_eq!(of(&[("key", "")]), Some(Record::new("")));
        assert_eq!(of(&[("headers", "x: 1")]), None);
    }
}
