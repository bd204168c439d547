//! The subscriptions and assignments that consumers embed in the requests of the classic protocol.
//!
//! The decoders of `kafka_protocol` would reserve memory for as many entries as a client claims. These allocate only
//! for the entries that are there.

use bytes::{Buf, BufMut, Bytes};

/// The protocol type of groups whose members use these formats.
pub const CONSUMER: &str = "consumer";

/// Numbers of partitions, by the name of their topic.
pub type NamedPartitions<'a> = Vec<(&'a str, Vec<i32>)>;

/// The user data of an assignment that has none.
const NO_USER_DATA: &[u8] = &[0xff; 4];

/// The metadata of a member.
#[derive(Debug, PartialEq, Eq)]
pub struct Subscription<'a> {
    /// The topics that it wants to read.
    pub topics: Vec<&'a str>,
    /// The partitions that it goes on reading while it joins; `None` if this part is invalid.
    pub owned: Option<NamedPartitions<'a>>,
}

impl<'a> Subscription<'a> {
    /// Reads the fields with which all versions begin. Returns `None` if not even the topics are valid.
    #[must_use]
    pub fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        let version = bytes.try_get_i16().ok()?;
        let topics = list(&mut bytes, text)?;
        let owned =
            if version == 0 { Some(Vec::new()) } else { skip_data(bytes).and_then(|mut rest| partitions(&mut rest)) };
        Some(Self { topics, owned })
    }
}

/// The assignment that the leader gives a member. Its versions differ only after the partitions.
#[derive(Debug, PartialEq, Eq)]
pub struct Assignment<'a> {
    version: i16,
    /// The partitions that the member may read, by topic.
    pub topics: NamedPartitions<'a>,
    rest: &'a [u8],
}

impl<'a> Assignment<'a> {
    /// Creates an assignment that consumers of all versions can read.
    pub(crate) const fn new(topics: NamedPartitions<'a>) -> Self {
        Self { version: 0, topics, rest: NO_USER_DATA }
    }

    /// Returns `None` if the bytes are no assignment.
    #[must_use]
    pub fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        Some(Self { version: bytes.try_get_i16().ok()?, topics: partitions(&mut bytes)?, rest: bytes })
    }

    /// Returns the bytes for the member.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        bytes.put_i16(self.version);
        bytes.put_u32(self.topics.len() as u32);
        for (name, partitions) in &self.topics {
            bytes.put_u16(name.len() as u16);
            bytes.put_slice(name.as_bytes());
            bytes.put_u32(partitions.len() as u32);
            partitions.iter().for_each(|partition| bytes.put_i32(*partition));
        }
        bytes.put_slice(self.rest);
        bytes.into()
    }

    /// Returns whether the leader tells the member more than its partitions, as that of Kafka Streams does.
    pub(crate) fn has_user_data(&self) -> bool {
        self.rest.first_chunk().is_some_and(|length| i32::from_be_bytes(*length) > 0)
    }
}

/// Returns what follows a field of bytes, which may be null.
fn skip_data(mut bytes: &[u8]) -> Option<&[u8]> {
    let length = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or(0);
    bytes.get(length..)
}

fn list<'a, T>(bytes: &mut &'a [u8], entry: impl Fn(&mut &'a [u8]) -> Option<T>) -> Option<Vec<T>> {
    (0..bytes.try_get_u32().ok()?).map(|_| entry(bytes)).collect()
}

fn text<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = bytes.try_get_u16().ok()?;
    std::str::from_utf8(bytes.split_off(..usize::from(length))?).ok()
}

fn partitions<'a>(bytes: &mut &'a [u8]) -> Option<NamedPartitions<'a>> {
    list(bytes, |bytes| Some((text(bytes)?, list(bytes, |bytes| bytes.try_get_i32().ok())?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_is_read_as_far_as_its_lengths_are_right() {
        let with_owned = b"\0\x01\0\0\0\x01\0\x01a\0\0\0\x01u\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x05";
        let expected = Subscription { topics: vec!["a"], owned: Some(vec![("a", vec![5])]) };
        assert_eq!(Subscription::decode(with_owned), Some(expected));
        let false_count = b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\x7f\xff\xff\xff";
        assert_eq!(Subscription::decode(false_count), Some(Subscription { topics: vec!["a", "bc"], owned: None }));
        assert_eq!(Subscription::decode(b"\0\0\x7f\xff\xff\xff"), None);
        assert_eq!(Subscription::decode(b"\0\0\0\0\0\x01\0\x05a"), None);
    }

    #[test]
    fn assignment_keeps_its_bytes_and_a_false_count_is_refused() {
        let bytes = b"\0\x03\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\x05\0\0\0\x07\0\0\0\x01u";
        let assignment = Assignment { version: 3, topics: vec![("t", vec![5, 7])], rest: b"\0\0\0\x01u" };
        assert_eq!((assignment.encode(), assignment.has_user_data()), (Bytes::from_static(bytes), true));
        assert_eq!(Assignment::decode(bytes), Some(assignment));
        for bad in [&b""[..], b"\0\0\x7f\xff\xff\xff", b"\0\0\0\0\0\x01\0\x01t\x7f\xff\xff\xff", &bytes[..8]] {
            assert_eq!(Assignment::decode(bad), None);
        }
    }
}
