//! Encodes and decodes the arguments and results of functions and tasks.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::System;
use tiebeam_actor::message_types::{describe_for, note_mismatch};
use tiebeam_wire::NodeId;
use tiebeam_wire::message::{Encoding, Format};

/// The node at the other end of a call, which may have other versions of the function's types.
pub(crate) struct Counterpart {
    /// The actors of this node.
    system: System,
    node: NodeId,
    function: &'static str,
}

impl Counterpart {
    pub(crate) fn new(system: &System, node: NodeId, function: &'static str) -> Self {
        Self { system: system.clone(), node, function }
    }

    /// Returns the best format that the node reads.
    pub(crate) fn format(&self) -> Format {
        self.system.format_for([self.node])
    }

    /// Encodes an argument or a result, or logs why that is impossible.
    pub(crate) fn encode<T: Serialize>(&self, encoding: Encoding<T>, format: Format, value: &T) -> Option<Bytes> {
        match encoding.encode(format, value) {
            Ok(encoded) => {
                let mut encoded = Bytes::from(encoded);
                describe_for(&self.system, &[self.node], &mut encoded);
                Some(encoded)
            }
            Err(error) => {
                tracing::warn!(function = self.function, %error, "could not send an argument or a result");
                None
            }
        }
    }

    /// Decodes an argument or a result, or reports why that is impossible.
    pub(crate) fn decode<T: DeserializeOwned>(&self, encoding: Encoding<T>, bytes: &[u8]) -> Option<T> {
        match encoding.decode(bytes) {
            Ok(decoded) => Some(decoded),
            Err(error) => {
                tracing::warn!(function = self.function, %error, "could not read an argument or a result");
                note_mismatch(&self.system, std::any::type_name::<T>(), self.node);
                None
            }
        }
    }
}
