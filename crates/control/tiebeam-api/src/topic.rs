use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicView {
    /// The name under which records are published and read, also by Kafka's clients.
    pub topic: String,
    /// How many partitions it has.
    pub partitions: usize,
    /// How many replicas each partition has.
    pub replicas: usize,
    /// How many records each partition keeps.
    #[serde(default)]
    pub retention: RetentionView,
}

/// The parameters of a new topic without settings; [`TopicOptions`](crate::TopicOptions) has these too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    /// How many partitions it gets; default 1.
    #[serde(default = "one")]
    pub partitions: u32,
    /// How many core nodes keep each partition; default: three, or all if there are fewer.
    #[serde(default)]
    pub replicas: Option<usize>,
    /// How many records each partition keeps; default: all.
    #[serde(default)]
    pub retention: RetentionView,
}

/// How many records each partition of a topic keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RetentionView {
    /// Bytes beyond which the oldest records are deleted; none: no limit.
    #[serde(default)]
    pub max_bytes: Option<u64>,
    /// Age in milliseconds beyond which records are deleted; none: no limit.
    #[serde(default)]
    pub max_age_ms: Option<u64>,
    /// Whether only the last record of each key stays, within the limits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compact: bool,
}

/// A change of a topic. The limits are set together, unless only partitions are added. A topic that is in memory or
/// halts keeps its size limit unless another is named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicChange {
    /// The new number of partitions, at least the current one; none: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
    /// Bytes beyond which the oldest records are deleted; none: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// Age in milliseconds beyond which records are deleted; none: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age_ms: Option<u64>,
    /// Whether only the last record of each key stays, within the limits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compact: bool,
}

const fn one() -> u32 {
    1
}

/// A topic with its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicDetails {
    /// The name under which records are published and read, also by Kafka's clients.
    pub topic: String,
    /// Its partitions in order of number.
    pub partitions: Vec<TopicPartitionView>,
}

/// A partition, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicPartitionView {
    /// The partition's number in the topic, from 0.
    pub partition: u32,
    /// Node id of the leader, if known.
    pub leader: Option<u64>,
    /// Node ids of the replicas.
    pub replicas: Vec<u64>,
    /// The offset of the oldest record that is kept; none if the leader doesn't answer.
    #[serde(default)]
    pub start_offset: Option<u64>,
    /// The offset that the next record will get; none if the leader doesn't answer.
    pub end_offset: Option<u64>,
    /// Size of the records that are kept; none if the leader doesn't answer.
    #[serde(default)]
    pub bytes: Option<u64>,
    /// Why there is no answer, or why the partition has halted; otherwise empty.
    #[serde(default)]
    pub error: String,
}

/// Bytes: text if they are UTF-8, else an object with hexadecimal digits, `{"hex": "00ff"}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields, expecting = "expected text, or an object whose only field is `hex`")]
pub enum Data {
    /// Valid UTF-8.
    Text(String),
    /// Arbitrary bytes.
    Binary {
        /// Two hexadecimal digits for each byte.
        hex: String,
    },
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderView {
    /// Its name; may repeat within a record.
    pub name: String,
    /// The value of the header. A missing value differs from an empty one.
    #[serde(default)]
    pub value: Option<Data>,
}

/// A record of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordView {
    /// The partition that holds it.
    pub partition: u32,
    /// The position of the record in its partition. Later records have higher offsets.
    pub offset: u64,
    /// Milliseconds since 1970 by the producer's clock; -1 for none.
    pub timestamp_ms: i64,
    /// Records with equal keys are in the same partition.
    pub key: Option<Data>,
    /// The payload of the record. A missing value differs from an empty one.
    pub value: Option<Data>,
    /// Its headers, in order.
    #[serde(default)]
    pub headers: Vec<HeaderView>,
}

/// A page of records, with the position of the next page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordsPage {
    /// The records; those of a partition are in order.
    pub records: Vec<RecordView>,
    /// The next offset of each partition, `0:17,1:4`, at which reading continues.
    pub next: String,
}

/// A record to be published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecord {
    /// The target partition; default: the one that its key maps to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// Milliseconds since 1970; default: the current time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp_ms: Option<i64>,
    /// Records with equal keys get into the same partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Data>,
    /// The payload of the record. A missing value, the default, differs from an empty one.
    #[serde(default)]
    pub value: Option<Data>,
    /// Its headers, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<HeaderView>,
}

/// Records to be published, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecords {
    /// The records, each of which goes to the partition that it names or that its key maps to.
    pub records: Vec<NewRecord>,
}

/// Records that enter their topic after a delay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DelayedRecords {
    /// The delay in milliseconds; at most 366 days.
    pub delay_ms: u64,
    /// The records to publish once the delay has passed.
    pub records: Vec<NewRecord>,
}

/// How many records a request has scheduled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordCount {
    /// The number of records.
    pub records: u64,
}

/// A consumer group of a topic, with its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupView {
    /// The name of the topic that the group reads.
    pub topic: String,
    /// The name under which the members commit their offsets.
    pub group: String,
    /// The names of its members, one entry for each.
    pub members: Vec<String>,
    /// Records in all partitions that are kept and that it has not handled.
    pub lag: u64,
    /// Its progress in each partition in which it has committed an offset or in which records wait, in order of number.
    pub partitions: Vec<GroupPartitionView>,
}

/// The progress of a consumer group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupPartitionView {
    /// The partition's number.
    pub partition: u32,
    /// The next record that the group handles. If it has never committed here, that is the oldest one.
    pub offset: u64,
    /// The offset that the next record of the partition will get.
    pub end_offset: u64,
    /// Records that are kept and that the group has not handled.
    pub lag: u64,
}

/// The position to which a consumer group is reset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupReset {
    /// `beginning`, `end`, an offset, several as `0:17,1:4`, or a time such as `2h` or `2026-01-31T03:00:00Z`.
    pub to: String,
    /// The partition to reset; default: all.
    #[serde(default)]
    pub partition: Option<u32>,
}

/// Names what was deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Deleted {
    /// The name of the topic or the consumer group.
    pub deleted: String,
}

/// Where a record is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordPosition {
    /// The number of the partition that holds the record, from 0.
    pub partition: u32,
    /// The offset of the record in that partition.
    pub offset: u64,
}

impl From<&[u8]> for Data {
    fn from(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => {
                let digit = |half: u8| char::from(b"0123456789abcdef"[usize::from(half)]);
                Self::Binary { hex: bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect() }
            }
        }
    }
}

impl Data {
    /// Returns the bytes.
    ///
    /// # Errors
    /// Returns the text of `hex` if it is not an even number of hexadecimal digits.
    pub fn into_bytes(self) -> Result<Vec<u8>, String> {
        let hex = match self {
            Self::Text(text) => return Ok(text.into_bytes()),
            Self::Binary { hex } => hex,
        };
        let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
        let (pairs, rest) = hex.as_bytes().as_chunks::<2>();
        let bytes =
            pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect::<Option<Vec<u8>>>();
        bytes.filter(|_| rest.is_empty()).ok_or(hex)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if the conversion loses a byte, or accepts invalid digits.
    #[test]
    fn bytes_round_trip_and_invalid_digits_are_returned() {
        for bytes in [&b""[..], b"text", "\u{fc}".as_bytes(), &[0, 255, 16]] {
            assert_eq!(Data::from(bytes).into_bytes().as_deref(), Ok(bytes));
        }
        assert_eq!(Data::from(&[0, 255][..]), Data::Binary { hex: "00ff".to_owned() });
        for hex in ["0", "0g", "+1", "\u{fc}"] {
            assert_eq!(Data::Binary { hex: hex.to_owned() }.into_bytes(), Err(hex.to_owned()));
        }
    }
}
