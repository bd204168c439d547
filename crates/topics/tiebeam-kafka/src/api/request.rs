//! A request as it arrives, and the encoding of its answer.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use super::served::Subject;
use crate::produce::UnknownOffset;
use crate::turns::Turns;

/// The largest answer in bytes, which is also the most that librdkafka accepts. A larger one ends its connection.
const RESPONSE_BYTES_MAX: usize = 100_000_000;

/// A request that ends its connection, since its client would not understand an answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error(
        "client must authenticate first; hint: set security.protocol=SASL_PLAINTEXT, \
         or SASL_SSL if connections are encrypted"
    )]
    Unauthenticated,
    #[error("client lacks a right for its {0:?} request; hint: the audit log names it")]
    Forbidden(ApiKey),
    #[error("this node hasn't read the rights yet, since it reaches no majority of the voters")]
    RightsUnknown,
    #[error("topics can't be listed, since this node reaches no majority of the voters")]
    TopicsUnknown,
    #[error("request of {0} bytes has no header")]
    Short(usize),
    #[error("request with API key {key} in version {version} is not supported")]
    Unsupported { key: i16, version: i16 },
    #[error("{key:?} request in version {version} can't be read: {reason}")]
    Unreadable { key: ApiKey, version: i16, reason: String },
    #[error("answer to {key:?} request in version {version} can't be written: {reason}")]
    Unwritable { key: ApiKey, version: i16, reason: String },
}

/// A request whose body is not read yet.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) key: ApiKey,
    pub(super) subject: Subject,
    pub(crate) version: i16,
    pub(crate) client: String,
    pub(super) correlation: i32,
    pub(crate) body: Bytes,
    /// How many entries its lists have.
    pub(super) entries: usize,
    pub(super) is_supported: bool,
    pub(crate) turns: Arc<Turns>,
    /// Set by the connection, which knows the client's software.
    pub(crate) unknown_offset: UnknownOffset,
}

impl Request {
    /// Returns whether the request may wait for long.
    pub(crate) const fn is_long_poll(&self) -> bool {
        matches!(self.key, ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup)
    }

    /// Returns whether the request must end when its client disconnects. A transactional producer repeats it on another
    /// connection then, and goes on. A broker that was paused would fence it, or change its next transaction.
    pub(crate) const fn ends_with_client(&self) -> bool {
        use ApiKey::{AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, TxnOffsetCommit};
        self.is_long_poll()
            || matches!(self.key, InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | TxnOffsetCommit | EndTxn)
    }

    pub(super) const fn unsupported(&self) -> ApiError {
        ApiError::Unsupported { key: self.key as i16, version: self.version }
    }

    pub(crate) fn decode<T: Decodable>(&self) -> Result<T, ApiError> {
        let Self { key, version, .. } = *self;
        T::decode(&mut self.body.clone(), version).map_err(|error| ApiError::Unreadable {
            key,
            version,
            reason: error.to_string(),
        })
    }

    /// Returns this request with another body.
    pub(super) fn with_body<T: Encodable>(&self, asked: &T) -> Result<Self, ApiError> {
        let Self { key, version, .. } = self;
        let mut body = BytesMut::new();
        let unreadable = |reason| ApiError::Unreadable { key: *key, version: *version, reason };
        asked.encode(&mut body, *version).map_err(|error| unreadable(error.to_string()))?;
        Ok(Self { client: self.client.clone(), body: body.freeze(), turns: Arc::clone(&self.turns), ..*self })
    }

    /// Reads an answer that [`Request::encode`] has written.
    pub(super) fn decode_answer<T: Decodable + HeaderVersion>(&self, answer: &Bytes) -> Result<T, ApiError> {
        let Self { key, version, .. } = self;
        let mut rest = answer.slice(4..);
        let decoded = ResponseHeader::decode(&mut rest, T::header_version(*version));
        let decoded = decoded.and_then(|_| T::decode(&mut rest, *version));
        decoded.map_err(|error| ApiError::Unwritable { key: *key, version: *version, reason: error.to_string() })
    }

    pub(super) fn encode<T: Encodable + HeaderVersion>(&self, answer: &T) -> Result<Option<Bytes>, ApiError> {
        let Self { key, version, correlation, .. } = *self;
        let unwritable = |reason| ApiError::Unwritable { key, version, reason };
        let size = answer.compute_size(version).map_err(|error| unwritable(error.to_string()))?;
        if size > RESPONSE_BYTES_MAX {
            return Err(unwritable(format!("it has {size} bytes, the limit is {RESPONSE_BYTES_MAX}")));
        }
        let mut bytes = BytesMut::with_capacity(size + 16);
        let write = |bytes: &mut BytesMut| {
            bytes.put_u32(0);
            let header = ResponseHeader::default().with_correlation_id(correlation);
            header.encode(bytes, T::header_version(version))?;
            answer.encode(bytes, version)
        };
        write(&mut bytes).map_err(|error| unwritable(error.to_string()))?;
        let length = (bytes.len() - 4) as u32;
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        Ok(Some(bytes.freeze()))
    }
}
