//! Keeps the items of DynamoDB tasks in keys, in the JSON of DynamoDB.

mod attributes;
mod decimal;
mod error;
mod expressions;
mod receipts;

use std::fmt::Display;

use serde_json::json;
use tiebeam_api::RESERVED_PREFIXES;
use tiebeam_kv::{Compare, Keys, Op, Txn, TxnReply, VALUE_BYTES_MAX};
use tiebeam_states::definition::Resource;
use tiebeam_states::limits::NESTING_MAX;
use tiebeam_states::value::{Fields, Value};
use tiebeam_subsystem::{Context, Occurrence};
use tiebeam_workflow::TaskError;
use tiebeam_workflow::binding::incomplete_key;

use self::attributes::{normalized, spelled_for_sdk};
pub(crate) use self::error::{ItemError, ReservedKey};
use self::expressions::Expressions;
pub(crate) use self::receipts::Receipts;
use crate::task::{BoundTask, binding_failed, failed, plain_text};

/// A `putItem` task has replaced a different item. That loses data if the task's binding lacks the sort key.
///
/// Gathered data: `tables`; `task`: the idempotency key of the last task.
const ITEM_REPLACED_EVENT: &str = "cluster.item-replaced";

/// Replaces each `{Key.ATTRIBUTE}` in the key of a binding.
pub(crate) fn fill(key: &str, attribute: impl Fn(&str) -> Result<String, ItemError>) -> Result<String, ItemError> {
    let mut pieces = key.split("{Key.");
    let first = pieces.next().unwrap_or_default().to_owned();
    if first.len() == key.len() {
        return Err(ItemError::NoPlaceholder);
    }
    pieces.try_fold(first, |filled, piece| {
        let (name, rest) = piece.split_once('}').ok_or(ItemError::UnclosedPlaceholder)?;
        Ok(format!("{filled}{}{rest}", attribute(name)?))
    })
}

/// Refuses the keys of the cluster itself, and those of settings, which include secrets.
pub(crate) fn check_writable(key: &str) -> Result<(), ReservedKey> {
    match RESERVED_PREFIXES.iter().chain(&["tiebeam/", "tables/"]).find(|prefix| tiebeam_api::reserves(prefix, key)) {
        Some(&prefix) => Err(ReservedKey { prefix }),
        None => Ok(()),
    }
}

fn is_sdk(task: &BoundTask) -> bool {
    matches!(&task.call.resource, Resource::Service { service, .. } if service.starts_with("aws-sdk:"))
}

/// Returns an error as the integration of the task names it.
fn dynamo_error(task: &BoundTask, name: Option<&str>, cause: impl Display) -> TaskError {
    let (service, general) = if is_sdk(task) { ("DynamoDb", "DynamoDb") } else { ("DynamoDB", "AmazonDynamoDB") };
    TaskError::new(format!("{service}.{}Exception", name.unwrap_or(general)), cause.to_string())
}

/// Reads or changes an item. `key` still has its placeholders for attributes.
pub(crate) async fn run(
    task: &BoundTask,
    context: &Context,
    receipts: &Receipts,
    key: &str,
) -> Result<Value, TaskError> {
    let kv = &context.kv;
    let invalid = |cause: ItemError| dynamo_error(task, None, cause);

    let given = task.parameter(if task.name.action == "putItem" { "Item" } else { "Key" }).and_then(Value::as_object);
    let given = given.ok_or_else(|| invalid(ItemError::NotGiven))?;
    let given = &normalized(given).map_err(|error| invalid(error.into()))?;
    if task.name.action != "putItem" {
        check_complete(key, given).map_err(binding_failed)?;
    }

    let is_ambiguous = may_mistake_item(task, key);
    let key = fill(key, |name| key_part(given, name)).map_err(invalid)?;
    check_writable(&key).map_err(binding_failed)?;

    let mut has_new_lease = false;
    loop {
        let receipt = match &*task.name.action {
            "getItem" => None,
            _ => receipts.for_task(context, &task.call.key, &key).await.map_err(|error| failed(&error))?,
        };
        let pair = kv.get(&key).await.map_err(|error| failed(&error))?;
        let parse = |value: &[u8]| Value::parse(std::str::from_utf8(value).ok()?).ok()?.as_object().cloned();

        // The receipt is read after the item, so that no condition is checked against the task's own change.
        if let Some(receipt) = &receipt
            && let Some(stored) = kv.get(&receipt.key).await.map_err(|error| failed(&error))?
        {
            tracing::debug!(task = task.call.key, "an earlier attempt has changed the item, so its result is returned");
            return Ok(result(task, "Attributes", parse(&stored.value)));
        }

        let before =
            pair.as_ref().map(|pair| parse(&pair.value).ok_or_else(|| ItemError::NotAnItem { key: key.clone() }));
        let before = before.transpose().map_err(invalid)?;
        if task.name.action == "getItem" {
            return Ok(result(task, "Item", before));
        }

        let (after, returned) = change(task, given, before.as_ref())?;
        let op = write_item(&key, after).map_err(invalid)?;
        let compare = vec![Compare::changed(&key, pair.map(|pair| pair.revision).unwrap_or_default())];
        let mut txn = Txn { compare, ..Txn::of(vec![op]) };
        if let Some(receipt) = &receipt {
            receipt.add_to(&mut txn, returned.clone());
        }

        match kv.txn(&txn).await.map_err(|error| failed(&error))? {
            TxnReply::Done(_) => {
                if let Some(receipt) = receipt {
                    receipt.delete_when_final(kv.clone());
                }
                if is_ambiguous && before.is_some_and(|before| before != *given) {
                    let table = &task.name.name;
                    let occurrence = Occurrence::new(ITEM_REPLACED_EVENT, "tables", table).in_series(table);
                    context.aggregator.add(occurrence, json!({ "task": task.call.key }));
                }
                return Ok(result(task, "Attributes", returned));
            }
            TxnReply::Conflict(_) => {
                tracing::debug!(task = task.call.key, "item has changed meanwhile, reading it again");
            }
            TxnReply::Invalid(reason) if has_new_lease || !reason.contains("lease") => {
                return Err(dynamo_error(task, None, reason));
            }
            TxnReply::Invalid(_) => {
                tracing::debug!(task = task.call.key, "lease of the receipt has ended, retrying with a new one");
                receipts.forget_lease();
                has_new_lease = true;
            }
        }
    }
}

/// Returns the operation that stores an item, or deletes it.
fn write_item(key: &str, item: Option<Fields>) -> Result<Op, ItemError> {
    match item.map(Value::from) {
        // Attributes share their values, so an update can make an item whose text is far larger than its memory.
        Some(item) if item.encoded_len() > VALUE_BYTES_MAX => Err(ItemError::TooLarge),
        // The result of `getItem` has one level more.
        Some(item) if item.levels() >= NESTING_MAX => Err(ItemError::TooDeep),
        Some(item) => Ok(Op::put(key, item.to_string())),
        None => Ok(Op::Delete(Keys::One(key.to_owned()))),
    }
}

/// Refuses the key of a binding that leaves out a part of an item's key, since other items would share it.
fn check_complete(key: &str, item_key: &Fields) -> Result<(), String> {
    let attributes: Vec<&str> = item_key.keys().map(|name| &**name).collect();
    incomplete_key(key, &attributes).map_or(Ok(()), Err)
}

/// Returns whether a task may take another item for its own. A `putItem` doesn't say which attributes are the table's
/// key, and a key has at most two, so a binding that names one may lack the sort key.
fn may_mistake_item(task: &BoundTask, key: &str) -> bool {
    task.name.action == "putItem" && task.text("ConditionExpression").is_none() && key.matches("{Key.").count() < 2
}

/// Returns the value of an attribute as one part of a key, so that different items never share a key.
fn key_part(item: &Fields, name: &str) -> Result<String, ItemError> {
    let value = item.get(name).ok_or_else(|| ItemError::MissingKeyPart { name: name.to_owned() })?;
    let value = ["S", "N", "B"].iter().find_map(|kind| value.get(kind));
    let value = value.ok_or_else(|| ItemError::KeyPartType { name: name.to_owned() })?;
    Ok(plain_text(value).replace('%', "%25").replace('/', "%2F"))
}

/// Returns the item after the task, and the attributes that the task asks for.
fn change(
    task: &BoundTask,
    given: &Fields,
    before: Option<&Fields>,
) -> Result<(Option<Fields>, Option<Fields>), TaskError> {
    let invalid = |cause: ItemError| dynamo_error(task, None, cause);
    let values = task.parameter("ExpressionAttributeValues").and_then(Value::as_object).map(normalized);
    let values = values.transpose().map_err(|error| invalid(error.into()))?;
    let placeholders = Value::object([
        ("ExpressionAttributeNames", task.parameter("ExpressionAttributeNames").cloned().unwrap_or_default()),
        ("ExpressionAttributeValues", values.unwrap_or_default().into()),
    ]);
    let expressions = Expressions(&placeholders);
    if let Some(condition) = task.text("ConditionExpression")
        && !expressions.holds(condition, &before.cloned().unwrap_or_default()).map_err(|error| invalid(error.into()))?
    {
        return Err(dynamo_error(task, Some("ConditionalCheckFailed"), "The conditional request failed"));
    }

    let mut updated = Vec::new();
    let after = match &*task.name.action {
        "putItem" => Some(given.clone()),
        "updateItem" => {
            let mut item = before.unwrap_or(given).clone();
            let update = task.text("UpdateExpression").unwrap_or_default();
            updated = expressions.update(update, &mut item).map_err(|error| invalid(error.into()))?;
            if let Some(name) = updated.iter().find(|name| given.contains_key(*name)) {
                return Err(invalid(ItemError::KeyPartUpdated { name: name.clone() }));
            }
            Some(item)
        }
        _ => None,
    };

    let only_updated = |mut item: Fields| {
        item.retain(|name, _| updated.contains(name));
        item
    };
    let returned = match task.text("ReturnValues").unwrap_or("NONE") {
        "NONE" => None,
        "ALL_OLD" => before.cloned(),
        "ALL_NEW" => after.clone(),
        "UPDATED_OLD" => before.cloned().map(only_updated),
        "UPDATED_NEW" => after.clone().map(only_updated),
        other => return Err(invalid(ItemError::UnknownReturnValues { given: other.to_owned() })),
    };
    Ok((after, returned))
}

fn result(task: &BoundTask, field: &str, item: Option<Fields>) -> Value {
    let item = item.map(|item| if is_sdk(task) { spelled_for_sdk(&item) } else { item });
    let metadata = ("SdkHttpMetadata", Value::object([("HttpStatusCode", Value::from(200_i64))]));
    Value::object(item.map(|item| (field, item.into())).into_iter().chain([metadata]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_of_a_binding_needs_the_sort_key_too() {
        let item_key = Value::parse(r#"{"user":{"S":"ada"},"order":{"N":"7"}}"#).unwrap();
        let check = |key| check_complete(key, item_key.as_object().unwrap());
        assert_eq!(check("orders/{Key.user}/{Key.order}"), Ok(()));
        assert!(check("orders/{Key.user}").unwrap_err().contains("{Key.order}"));
    }
}
