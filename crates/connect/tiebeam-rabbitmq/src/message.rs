//! Turns messages into records, and records into messages.

use std::collections::BTreeMap;
use std::str::FromStr;

use bytes::Bytes;
use lapin::BasicProperties as Properties;
use lapin::message::Delivery;
use lapin::protocol::basic::gen_properties;
use lapin::types::{AMQPValue, ShortString};
use serde_json::{Map, Value};
use tiebeam_bridge::BridgeError;
use tiebeam_topics::batch::{Header, Record};

use crate::field;

pub(crate) const EXCHANGE: &str = "amqp-exchange";
pub(crate) const ROUTING_KEY: &str = "amqp-routing-key";
pub(crate) const MESSAGE_ID: &str = "amqp-message-id";
pub(crate) const USER_ID: &str = "amqp-user-id";
pub(crate) const DELIVERY_MODE: &str = "amqp-delivery-mode";
/// The inbound bridge that has written the record.
pub(crate) const BRIDGE: &str = "amqp-bridge";
const PRIORITY: &str = "amqp-priority";
pub(crate) const TIMESTAMP: &str = "amqp-timestamp";
/// A JSON object with the types of the headers that are not strings.
const TYPES: &str = "amqp-types";

/// A header of a message that begins with this gets [`ESCAPE`] before its name, so that it can't pass for a property.
const RESERVED: &str = "amqp-";
const ESCAPE: &str = "amqp-header-";

/// The bytes of a frame with properties, besides these.
const FRAME_OVERHEAD_BYTES: u64 = 20;

/// The most bytes that a property or a header without arrays and tables takes beyond its name and its text,
/// also if it is renamed.
const FIELD_OVERHEAD_BYTES_MAX: u64 = 24;

/// The initial capacity, with which most records need no reallocation.
const USUAL_HEADERS: usize = 12;

type TextProperty = (&'static str, fn(&Properties) -> &Option<ShortString>, fn(Properties, ShortString) -> Properties);

const TEXT_PROPERTIES: [TextProperty; 10] = [
    (MESSAGE_ID, Properties::message_id, Properties::with_message_id),
    ("amqp-correlation-id", Properties::correlation_id, Properties::with_correlation_id),
    ("amqp-content-type", Properties::content_type, Properties::with_content_type),
    ("amqp-content-encoding", Properties::content_encoding, Properties::with_content_encoding),
    ("amqp-type", Properties::kind, Properties::with_type),
    ("amqp-reply-to", Properties::reply_to, Properties::with_reply_to),
    ("amqp-expiration", Properties::expiration, Properties::with_expiration),
    (USER_ID, Properties::user_id, Properties::with_user_id),
    ("amqp-app-id", Properties::app_id, Properties::with_app_id),
    ("amqp-cluster-id", Properties::cluster_id, Properties::with_cluster_id),
];

/// The parts of a message that the client can't decode, as headers of its record.
pub(crate) type Undecoded = Vec<(&'static str, Bytes)>;

/// A message that the client can send.
#[derive(Debug, PartialEq)]
pub(crate) struct Message {
    pub(crate) routing_key: ShortString,
    pub(crate) properties: Properties,
    pub(crate) body: Bytes,
}

/// The routing key of a message.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub(crate) key: &'a [u8],
    /// Whether it must be the only one. The broker takes further ones from the headers `CC` and `BCC`.
    pub(crate) is_exclusive: bool,
}

/// Why AMQP can't carry a record or a name. Another attempt wouldn't help.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EncodeError {
    #[error("header {} is not a JSON object", TYPES)]
    MalformedTypes,
    #[error("header {header} doesn't have the type that {} names", TYPES)]
    WrongType { header: String },
    #[error("header {header} must be a number that fits {number_type}")]
    NotANumber { header: String, number_type: &'static str },
    #[error("headers are nested too deeply")]
    TooDeep,
    #[error("headers take {bytes} bytes, but the broker's frame_max is {frame_bytes_max}")]
    FrameTooLarge { bytes: u64, frame_bytes_max: u64 },
    #[error("{what} must be UTF-8 text without NUL")]
    NotText { what: String },
    #[error("{what} has {bytes} bytes, but AMQP allows 255")]
    TextTooLong { what: String, bytes: usize },
}

impl From<EncodeError> for BridgeError {
    fn from(error: EncodeError) -> Self {
        Self(error.to_string())
    }
}

/// Returns the record of a message, with the value of the header `key` as its key unless that is empty.
pub(crate) fn to_record(delivery: Delivery, undecoded: Undecoded, key: &str) -> Record {
    let Delivery { exchange, routing_key, properties, data, .. } = delivery;
    let record = Record { headers: Vec::with_capacity(USUAL_HEADERS), ..Record::new(data) };
    let record = record.with_header(EXCHANGE, String::from(exchange));
    let mut record = record.with_header(ROUTING_KEY, String::from(routing_key));

    let texts = TEXT_PROPERTIES.iter().map(|(name, get, _)| (*name, get(&properties).clone().map(String::from)));
    let numbers = [
        (DELIVERY_MODE, properties.delivery_mode().map(|mode| mode.to_string())),
        (PRIORITY, properties.priority().map(|priority| priority.to_string())),
        (TIMESTAMP, properties.timestamp().map(|seconds| seconds.to_string())),
    ];
    for (name, text) in texts.chain(numbers).filter_map(|(name, text)| Some((name, text?))) {
        record = record.with_header(name, text);
    }

    let mut types = Map::new();
    for (name, value) in properties.headers().iter().flatten() {
        let key = if name.as_str().starts_with(RESERVED) { format!("{ESCAPE}{name}") } else { name.to_string() };
        let (value, kind) = field::encode(value);
        if let Some(kind) = kind {
            types.insert(key.clone(), kind);
        }
        record.headers.push(Header { key, value });
    }
    if !types.is_empty() {
        record = record.with_header(TYPES, Value::from(types).to_string());
    }

    for (name, value) in undecoded {
        record.headers.retain(|header| header.key != name);
        record = record.with_header(name, value);
    }
    record.key = record.header(key).filter(|key| !key.is_empty()).cloned();
    record
}

/// Returns the message of a record with `sent_headers` in place of its own, or why AMQP can't carry it. Its properties
/// must fit into one frame.
pub(crate) fn to_message<'h>(
    record: &Record,
    sent_headers: impl Iterator<Item = (&'h str, Option<&'h [u8]>)>,
    route: Route<'_>,
    frame_bytes_max: u64,
) -> Result<Message, EncodeError> {
    let types: Map<_, _> = match record.header(TYPES) {
        Some(json) => serde_json::from_slice(json).map_err(|_| EncodeError::MalformedTypes)?,
        None => Map::new(),
    };

    let mut properties = Properties::default();
    let mut headers = BTreeMap::<_, Vec<_>>::new();
    let mut flat_bytes_max = FRAME_OVERHEAD_BYTES;
    for (key, value) in sent_headers {
        let text = value.unwrap_or_default();
        flat_bytes_max += (key.len() + text.len()) as u64 + FIELD_OVERHEAD_BYTES_MAX;
        match (key, TEXT_PROPERTIES.iter().find(|(name, ..)| *name == key)) {
            (_, Some((_, _, set))) => properties = set(properties, short_string(key, text)?),
            (DELIVERY_MODE, _) => properties = properties.with_delivery_mode(number(key, text)?),
            (PRIORITY, _) => properties = properties.with_priority(number(key, text)?),
            (TIMESTAMP, _) => properties = properties.with_timestamp(number(key, text)?),
            (EXCHANGE | ROUTING_KEY | BRIDGE | TYPES, _) => {}
            _ => {
                let name = match key.strip_prefix(ESCAPE).unwrap_or(key) {
                    "CC" if route.is_exclusive => "tiebeam-cc",
                    "BCC" if route.is_exclusive => "tiebeam-bcc",
                    name => name,
                };
                let name = short_string("name of a header", name.as_bytes())?;
                let value = field::decode(value, types.get(key));
                let value = value.ok_or_else(|| EncodeError::WrongType { header: key.to_owned() })?;
                headers.entry(name).or_default().push(value);
            }
        }
    }

    if !headers.is_empty() {
        let table: BTreeMap<_, _> = headers.into_iter().map(|(name, values)| (name, one_value(values))).collect();
        properties = properties.with_headers(table.into());
    }

    let is_nested = |value: &AMQPValue| matches!(value, AMQPValue::FieldArray(_) | AMQPValue::FieldTable(_));
    if flat_bytes_max > frame_bytes_max || properties.headers().iter().flatten().any(|(_, value)| is_nested(value)) {
        check_frame(&properties, frame_bytes_max)?;
    }

    let routing_key = short_string("routing key", route.key)?;
    let body = record.value.clone().unwrap_or_default();
    Ok(Message { routing_key, properties, body })
}

/// Encodes the properties to see whether they fit into a frame.
fn check_frame(properties: &Properties, frame_bytes_max: u64) -> Result<(), EncodeError> {
    let written = gen_properties(properties)(Vec::new().into()).map_err(|_| EncodeError::TooDeep)?;
    let bytes = written.position + FRAME_OVERHEAD_BYTES;
    if bytes > frame_bytes_max {
        return Err(EncodeError::FrameTooLarge { bytes, frame_bytes_max });
    }
    Ok(())
}

/// Checks the text of a name or a property.
pub(crate) fn short_string(what: &str, text: &[u8]) -> Result<ShortString, EncodeError> {
    let text = str::from_utf8(text).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| EncodeError::NotText { what: what.to_owned() })?;
    ShortString::try_new(text).map_err(|_| EncodeError::TextTooLong { what: what.to_owned(), bytes: text.len() })
}

fn number<T: FromStr>(header: &str, text: &[u8]) -> Result<T, EncodeError> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| EncodeError::NotANumber { header: header.to_owned(), number_type: std::any::type_name::<T>() })
}

/// A name occurs once in a table, so the values of a repeated header become an array.
fn one_value(values: Vec<AMQPValue>) -> AMQPValue {
    <[_; 1]>::try_from(values).map_or_else(|values| AMQPValue::FieldArray(values.into()), |[value]| value)
}
