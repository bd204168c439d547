//! The shapes of this program's types, by fingerprint. The types of the program bound their number.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use super::shape::Shape;
use crate::codec::{self, DecodeError};

/// The version byte of an encoded [`Signature`].
const SIGNATURE_VERSION: u8 = 1;

static KNOWN: RwLock<BTreeMap<u32, Known>> = RwLock::new(BTreeMap::new());

enum Known {
    Type(Arc<Shape>),
    /// A message to an actor, with the fingerprints of its two types.
    Call {
        message: u32,
        reply: u32,
    },
}

/// What a fingerprint stands for.
pub(super) struct Signature {
    pub(super) message: Arc<Shape>,
    /// Only a message to an actor has one.
    pub(super) reply: Option<Arc<Shape>>,
}

impl Signature {
    pub(super) fn encode(&self) -> Vec<u8> {
        codec::encode(SIGNATURE_VERSION, &(&*self.message, self.reply.as_deref()))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (message, reply): (Shape, Option<Shape>) = codec::decode(SIGNATURE_VERSION, bytes)?;
        Ok(Self { message: Arc::new(message), reply: reply.map(Arc::new) })
    }
}

pub(super) fn add_type(fingerprint: u32, shape: Shape) {
    let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
    // Types that differ only in their defaults share a fingerprint. Decoding still finds a field that is missing.
    let is_stricter = matches!(
        known.get(&fingerprint),
        Some(Known::Type(other)) if shape.count_required_fields() >= other.count_required_fields()
    );
    if !is_stricter {
        known.insert(fingerprint, Known::Type(Arc::new(shape)));
    }
}

pub(super) fn add_call(fingerprint: u32, message: u32, reply: u32) {
    KNOWN.write().unwrap_or_else(PoisonError::into_inner).entry(fingerprint).or_insert(Known::Call { message, reply });
}

pub(super) fn signature(fingerprint: u32) -> Option<Signature> {
    let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
    let shape = |fingerprint: u32| match known.get(&fingerprint)? {
        Known::Type(shape) => Some(Arc::clone(shape)),
        Known::Call { .. } => None,
    };

    match known.get(&fingerprint)? {
        Known::Type(shape) => Some(Signature { message: Arc::clone(shape), reply: None }),
        Known::Call { message, reply } => Some(Signature { message: shape(*message)?, reply: Some(shape(*reply)?) }),
    }
}
