//! Converts the rows of a result to JSON. Times become texts in ISO 8601, as Cypher writes them.

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime};
use neo4rs::{BoltDateTimeZoneId, BoltList, BoltMap, BoltNode, BoltPath, BoltType, Row};
use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde_json::{Map, Value, json};

use crate::error::GraphError;

/// Returns an object with a field for each column.
pub(crate) fn row_to_json(row: &Row) -> Result<Value, GraphError> {
    let column = |name: &str| {
        let value = row.get::<BoltType>(name).ok().and_then(|value| to_json(&value));
        let malformed =
            || GraphError::Invalid(format!("column {name:?} has a value that is malformed or out of range"));
        Ok((name.to_owned(), value.ok_or_else(malformed)?))
    };
    row.keys().into_iter().map(|name| column(&name.value)).collect::<Result<Map<_, _>, _>>().map(Value::Object)
}

fn to_json(value: &BoltType) -> Option<Value> {
    Some(match value {
        BoltType::Null(_) => Value::Null,
        BoltType::Boolean(boolean) => boolean.value.into(),
        BoltType::Integer(integer) => integer.value.into(),
        BoltType::Float(float) if float.value.is_finite() => float.value.into(),
        // JSON has no such numbers, and null would mean that the value is missing.
        BoltType::Float(float) => float.value.to_string().replace("inf", "Infinity").into(),
        BoltType::String(text) => text.value.as_str().into(),
        BoltType::Bytes(bytes) => bytes.value.to_vec().into(),
        BoltType::List(items) => list(items)?,
        BoltType::Map(fields) => map(fields)?,
        BoltType::Node(value) => node(value)?,
        BoltType::Relation(value) => relation(
            value.id.value,
            &value.typ.value,
            (value.start_node_id.value, value.end_node_id.value),
            &value.properties,
        )?,
        // It occurs only within a path.
        BoltType::UnboundedRelation(_) => return None,
        BoltType::Path(value) => path(value)?,
        BoltType::Point2D(point) => json!({ "srid": point.sr_id.value, "x": point.x.value, "y": point.y.value }),
        BoltType::Point3D(point) => {
            json!({ "srid": point.sr_id.value, "x": point.x.value, "y": point.y.value, "z": point.z.value })
        }
        BoltType::Duration(_) => duration(Deserialize::deserialize(value.into_deserializer()).ok()?).into(),
        BoltType::Date(date) => NaiveDate::try_from(date).ok()?.to_string().into(),
        BoltType::LocalTime(time) => NaiveTime::from(time).to_string().into(),
        BoltType::Time(time) => {
            let (time, offset) = <(NaiveTime, FixedOffset)>::from(time);
            format!("{time}{offset}").into()
        }
        BoltType::LocalDateTime(time) => format!("{:?}", NaiveDateTime::try_from(time).ok()?).into(),
        BoltType::DateTime(time) => DateTime::<FixedOffset>::try_from(time).ok()?.to_rfc3339().into(),
        BoltType::DateTimeZoneId(time) => zoned(time)?.into(),
    })
}

fn list(items: &BoltList) -> Option<Value> {
    items.value.iter().map(to_json).collect()
}

fn map(fields: &BoltMap) -> Option<Value> {
    fields.value.iter().map(|(name, value)| Some((name.value.clone(), to_json(value)?))).collect()
}

fn node(node: &BoltNode) -> Option<Value> {
    Some(json!({ "id": node.id.value, "labels": list(&node.labels)?, "properties": map(&node.properties)? }))
}

fn relation(id: i64, kind: &str, (start, end): (i64, i64), properties: &BoltMap) -> Option<Value> {
    Some(json!({ "id": id, "type": kind, "start": start, "end": end, "properties": map(properties)? }))
}

/// Bolt lists each node and relation of a path once. Each step is the number of a relation, from 1 and negative against
/// its direction, and the index of the next node.
fn path(path: &BoltPath) -> Option<Value> {
    let all_nodes = path.nodes();
    let all_relations = path.rels();
    let mut last = all_nodes.first()?;
    let mut nodes = vec![node(last)?];
    let mut relations = Vec::new();

    for step in path.indices().chunks(2) {
        let [number, index] = step else { return None };
        let via = all_relations.get(usize::try_from(number.value.unsigned_abs()).ok()?.checked_sub(1)?)?;
        let next = all_nodes.get(usize::try_from(index.value).ok()?)?;
        let ends = if number.value > 0 { (last.id.value, next.id.value) } else { (next.id.value, last.id.value) };
        relations.push(relation(via.id.value, &via.typ.value, ends, &via.properties)?);
        nodes.push(node(next)?);
        last = next;
    }
    Some(json!({ "nodes": nodes, "relations": relations }))
}

/// Bolt 4 sends the local time, so the hour that repeats in autumn has no offset.
fn zoned(time: &BoltDateTimeZoneId) -> Option<String> {
    let moment = match DateTime::<FixedOffset>::try_from(time) {
        Ok(moment) => moment.to_rfc3339(),
        Err(_) => format!("{:?}", NaiveDateTime::try_from(time).ok()?),
    };
    Some(format!("{moment}[{}]", time.tz_id()))
}

fn duration((months, days, seconds, nanos): (i64, i64, i64, i64)) -> String {
    let nanos = i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
    let sign = if nanos < 0 { "-" } else { "" };
    let seconds = format!("{}.{:09}", nanos.abs() / 1_000_000_000, nanos.abs() % 1_000_000_000);
    format!("P{months}M{days}DT{sign}{}S", seconds.trim_end_matches('0').trim_end_matches('.'))
}
