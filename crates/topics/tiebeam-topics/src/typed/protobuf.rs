//! Values as protocol buffers, plain or in the wire format of Confluent's Schema Registry.
//!
//! That format puts a prefix before the message: the byte 0, the schema's id in 4 big-endian bytes, the number of
//! message indexes, and the indexes, all as zigzag varints. The single index 0 is written as no indexes. No plain
//! message begins with the byte 0, because there is no field 0, so a reader can accept both.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};

use super::{TypedTopic, ValueDecoder, ValueEncoder};
use crate::Topics;
use crate::consumer::ProcessError;

const MAGIC: u8 = 0;

/// Values as protocol buffers; see [`Topics::protobuf`].
#[derive(Clone, Debug, Default)]
pub struct ProtobufFormat {
    /// The bytes before each message.
    prefix: Bytes,
}

// The module has the same condition, but the pages of `tiebeam` show only one that is written here.
#[cfg(feature = "protobuf")]
impl Topics {
    /// Returns `topic` as a topic of protocol buffers, as [`Topics::typed`] does for JSON. Only with the feature
    /// `protobuf`.
    ///
    /// Values are written as plain messages, unless you name a [schema](TypedTopic::schema_id). They are read with or
    /// without a schema's id, and always as a `T`. A record without a value goes to the dead letters.
    #[must_use]
    pub fn protobuf<T: Message + Default>(&self, topic: &str) -> TypedTopic<T, ProtobufFormat> {
        self.typed(topic).format(ProtobufFormat::default())
    }
}

impl<T> TypedTopic<T, ProtobufFormat> {
    /// Writes values as Confluent's serializers do. `T` must be the first message of the registered schema `id`; this
    /// isn't checked.
    #[must_use]
    pub fn schema_id(self, id: u32) -> Self {
        self.schema_message(id, &[0])
    }

    /// As [`TypedTopic::schema_id`], for any message of the schema. `indexes` is its path: `[1]` is the second message
    /// of the file, and `[1, 0]` the first one that is declared within that.
    #[must_use]
    pub fn schema_message(self, id: u32, indexes: &[u32]) -> Self {
        let indexes = if indexes == [0] { &[] } else { indexes };
        let mut prefix = vec![MAGIC];
        prefix.put_u32(id);
        for number in std::iter::once(indexes.len() as u64).chain(indexes.iter().copied().map(u64::from)) {
            encode_varint(number << 1, &mut prefix);
        }
        self.format(ProtobufFormat { prefix: prefix.into() })
    }
}

impl<T: Message + Default> ValueEncoder<T> for ProtobufFormat {
    fn encode(&self, value: &T) -> Result<Bytes, ProcessError> {
        let mut bytes = self.prefix.to_vec();
        bytes.reserve_exact(value.encoded_len());
        value.encode(&mut bytes)?;
        let bytes = Bytes::from(bytes);
        // Only decoding has a limit on nesting.
        T::decode(bytes.slice(self.prefix.len()..))?;
        Ok(bytes)
    }
}

impl<T: Message + Default> ValueDecoder<T> for ProtobufFormat {
    fn decode(value: Option<&Bytes>) -> Result<T, ProcessError> {
        let mut bytes = value.ok_or("record has no value")?.clone();
        if bytes.first() == Some(&MAGIC) {
            skip_prefix(&mut bytes).ok_or("it begins with the byte 0, but not with a schema id and message indexes")?;
        }
        Ok(T::decode(bytes)?)
    }
}

fn skip_prefix(bytes: &mut Bytes) -> Option<()> {
    let _magic = bytes.try_get_u8().ok()?;
    let _id = bytes.try_get_u32().ok()?;
    // Odd varints stand for negative numbers.
    let mut next = || decode_varint(bytes).ok().filter(|zigzag| zigzag % 2 == 0).map(|zigzag| zigzag >> 1);
    (0..next()?).try_for_each(|_| next().map(drop))
}
