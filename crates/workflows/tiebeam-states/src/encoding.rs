//! The binary format of checkpoints.
//!
//! It doesn't use serde, which would repeat a value for each place that shares it: a batch is the input of its
//! iteration, of its state and of its task. Here, later places refer to the first one. Parts of the definition are
//! written as their positions in it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::definition::{Flow, Map, Resource, State, StateKind, StateMachine};
use crate::value::{Fields, Value};

/// The first number of each encoding.
const FORMAT: u64 = 1;

/// The length in bytes from which on a text is written only once.
const SHARED_TEXT_BYTES: usize = 64;

/// The kinds of values. From `SHARED` on, a tag is the number of a value that was written before.
mod tag {
    pub(super) const NULL: u64 = 0;
    pub(super) const BOOL: u64 = 1;
    pub(super) const NUMBER: u64 = 2;
    pub(super) const TEXT: u64 = 3;
    pub(super) const ARRAY: u64 = 4;
    pub(super) const OBJECT: u64 = 5;
    pub(super) const SHARED: u64 = 6;
}

/// A part of a checkpoint.
pub(crate) trait Encoded: Sized {
    fn encode(&self, to: &mut Encoder);

    /// Returns `None` if the bytes don't have such a part.
    fn decode(from: &mut Decoder<'_>) -> Option<Self>;
}

/// Implements [`Encoded`] for a struct. The order of the listed fields is the format. A field after `default`
/// isn't written.
macro_rules! encoded_struct {
    ($name:ident: $($field:tt),+ $(,)? $(; default $unwritten:ident)?) => {
        impl $crate::encoding::Encoded for $name {
            fn encode(&self, to: &mut $crate::encoding::Encoder) {
                $(to.put(&self.$field);)+
            }

            #[allow(clippy::init_numbered_fields, reason = "tuple structs use the same macro")]
            fn decode(from: &mut $crate::encoding::Decoder<'_>) -> Option<Self> {
                Some(Self { $($field: from.take()?,)+ $($unwritten: Default::default())? })
            }
        }
    };
}

/// Implements [`Encoded`] for an enum. The numbers and the order of the listed fields are the format.
macro_rules! encoded_enum {
    ($name:ident: $($tag:literal => $variant:ident $({ $($field:ident),+ })? $(( $($part:ident),+ ))?),+ $(,)?) => {
        impl $crate::encoding::Encoded for $name {
            fn encode(&self, to: &mut $crate::encoding::Encoder) {
                match self {
                    $(Self::$variant $({ $($field),+ })? $(( $($part),+ ))? => {
                        to.put::<u64>(&$tag);
                        $($(to.put($field);)+)?
                        $($(to.put($part);)+)?
                    })+
                }
            }

            fn decode(from: &mut $crate::encoding::Decoder<'_>) -> Option<Self> {
                match from.take::<u64>()? {
                    $($tag => {
                        $($(let $field = from.take()?;)+)?
                        $($(let $part = from.take()?;)+)?
                        Some(Self::$variant $({ $($field),+ })? $(( $($part),+ ))?)
                    })+
                    _ => None,
                }
            }
        }
    };
}

pub(crate) use {encoded_enum, encoded_struct};

pub(crate) struct Encoder {
    bytes: Vec<u8>,
    definition: DefinitionParts,
    /// The numbers of the written values by their addresses. The copy keeps the address from being reused.
    shared: BTreeMap<usize, (u64, Value)>,
}

pub(crate) struct Decoder<'a> {
    bytes: &'a [u8],
    definition: DefinitionParts,
    shared: Vec<Value>,
}

/// All flows and states of a definition, breadth first.
struct DefinitionParts {
    flows: Vec<Arc<Flow>>,
    states: Vec<Arc<State>>,
}

impl DefinitionParts {
    fn of(machine: &StateMachine) -> Self {
        let mut parts = Self { flows: Vec::new(), states: Vec::new() };
        let mut unvisited = VecDeque::from([&machine.flow]);
        while let Some(flow) = unvisited.pop_front() {
            parts.flows.push(Arc::clone(flow));
            for state in flow.states.values() {
                parts.states.push(Arc::clone(state));
                match &state.kind {
                    StateKind::Parallel { branches } => unvisited.extend(branches),
                    StateKind::Map(map) => unvisited.push_back(&map.processor),
                    _ => {}
                }
            }
        }
        parts
    }
}

impl Encoder {
    pub(crate) fn new(machine: &StateMachine) -> Self {
        let mut encoder = Self { bytes: Vec::new(), definition: DefinitionParts::of(machine), shared: BTreeMap::new() };
        encoder.put(&FORMAT);
        encoder
    }

    pub(crate) fn put<T: Encoded>(&mut self, part: &T) {
        part.encode(self);
    }

    /// Writes a list that can be read as a `Vec`.
    pub(crate) fn put_all<'a, T: Encoded + 'a>(&mut self, parts: impl ExactSizeIterator<Item = &'a T>) {
        self.put(&parts.len());
        parts.for_each(|part| self.put(part));
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.bytes
    }

    fn put_text(&mut self, text: &str) {
        self.put(&text.len());
        self.bytes.extend_from_slice(text.as_bytes());
    }
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(machine: &StateMachine, bytes: &'a [u8]) -> Option<Self> {
        let mut decoder = Self { bytes, definition: DefinitionParts::of(machine), shared: Vec::new() };
        (decoder.take::<u64>()? == FORMAT).then_some(decoder)
    }

    pub(crate) fn take<T: Encoded>(&mut self) -> Option<T> {
        T::decode(self)
    }

    /// Reads a part after which the bytes must end.
    pub(crate) fn take_last<T: Encoded>(mut self) -> Option<T> {
        self.take().filter(|_| self.bytes.is_empty())
    }

    fn take_all<T: Encoded, C: FromIterator<T>>(&mut self) -> Option<C> {
        let count: usize = self.take()?;
        (0..count).map(|_| self.take::<T>()).collect()
    }

    fn take_text(&mut self) -> Option<&'a str> {
        let length = self.take()?;
        let (text, rest) = self.bytes.split_at_checked(length)?;
        self.bytes = rest;
        std::str::from_utf8(text).ok()
    }
}

/// LEB128.
impl Encoded for u64 {
    fn encode(&self, to: &mut Encoder) {
        let mut rest = *self;
        while rest >= 0x80 {
            to.bytes.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        to.bytes.push(rest as u8);
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        let mut number: Self = 0;
        let mut shift = 0;
        loop {
            let (&byte, rest) = from.bytes.split_first()?;
            from.bytes = rest;
            number |= Self::from(byte & 0x7f).checked_shl(shift)?;
            if byte < 0x80 {
                return Some(number);
            }
            shift += 7;
        }
    }
}

macro_rules! encoded_integers {
    ($($name:ty),+) => {$(
        impl Encoded for $name {
            fn encode(&self, to: &mut Encoder) {
                to.put(&(*self as u64));
            }

            fn decode(from: &mut Decoder<'_>) -> Option<Self> {
                Some(from.take::<u64>()? as Self)
            }
        }
    )+};
}

encoded_integers!(u8, u32, usize, i64);

impl Encoded for bool {
    fn encode(&self, to: &mut Encoder) {
        to.put(&u64::from(*self));
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        Some(from.take::<u64>()? != 0)
    }
}

impl Encoded for f64 {
    fn encode(&self, to: &mut Encoder) {
        to.put(&self.to_bits());
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take().map(Self::from_bits)
    }
}

impl Encoded for String {
    fn encode(&self, to: &mut Encoder) {
        to.put_text(self);
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take_text().map(Self::from)
    }
}

impl Encoded for Arc<str> {
    fn encode(&self, to: &mut Encoder) {
        to.put(&Value::String(Self::clone(self)));
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        if let Value::String(text) = from.take::<Value>()? { Some(text) } else { None }
    }
}

/// The type of a state, which is the only constant text in a checkpoint.
impl Encoded for &'static str {
    fn encode(&self, to: &mut Encoder) {
        to.put_text(self);
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        let text = from.take_text()?;
        from.definition.states.iter().map(|state| state.kind.name()).find(|name| *name == text)
    }
}

impl<T: Encoded> Encoded for Option<T> {
    fn encode(&self, to: &mut Encoder) {
        to.put_all(self.iter());
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        if from.take::<bool>()? { from.take().map(Some) } else { Some(None) }
    }
}

impl<T: Encoded> Encoded for Box<T> {
    fn encode(&self, to: &mut Encoder) {
        to.put::<T>(self);
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take().map(Self::new)
    }
}

impl<A: Encoded, B: Encoded> Encoded for (A, B) {
    fn encode(&self, to: &mut Encoder) {
        to.put(&self.0);
        to.put(&self.1);
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        Some((from.take()?, from.take()?))
    }
}

impl<T: Encoded> Encoded for Vec<T> {
    fn encode(&self, to: &mut Encoder) {
        to.put_all(self.iter());
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take_all::<T, _>()
    }
}

impl<T: Encoded> Encoded for VecDeque<T> {
    fn encode(&self, to: &mut Encoder) {
        to.put_all(self.iter());
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take_all::<T, _>()
    }
}

impl<K: Encoded + Ord, V: Encoded> Encoded for BTreeMap<K, V> {
    fn encode(&self, to: &mut Encoder) {
        to.put(&self.len());
        for (key, value) in self {
            to.put(key);
            to.put(value);
        }
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take_all::<(K, V), _>()
    }
}

impl Encoded for Fields {
    fn encode(&self, to: &mut Encoder) {
        to.put(&self.len());
        for (key, value) in self {
            to.put(key);
            to.put(value);
        }
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take_all::<(Arc<str>, Value), _>()
    }
}

/// Returns the address of a value that is written only once.
fn shared_address(value: &Value) -> Option<usize> {
    match value {
        Value::String(text) if text.len() >= SHARED_TEXT_BYTES => Some(text.as_bytes().as_ptr().addr()),
        Value::Array(items) if !items.is_empty() => Some(items.as_ptr().addr()),
        Value::Object(fields) if !fields.is_number() => Some(std::ptr::from_ref::<Fields>(fields).addr()),
        _ => None,
    }
}

impl Encoded for Value {
    fn encode(&self, to: &mut Encoder) {
        let address = shared_address(self);
        if let Some(&(number, _)) = address.and_then(|address| to.shared.get(&address)) {
            return to.put(&(tag::SHARED + number));
        }

        match self {
            Self::Null => to.put(&tag::NULL),
            Self::Bool(value) => to.put(&(tag::BOOL, *value)),
            Self::Number(number) => to.put(&(tag::NUMBER, number.to_string())),
            Self::String(text) => {
                to.put(&tag::TEXT);
                to.put_text(text);
            }
            Self::Array(items) => {
                to.put(&tag::ARRAY);
                to.put_all(items.iter());
            }
            Self::Object(object) if object.is_number() => to.put(&(tag::NUMBER, self.to_string())),
            Self::Object(fields) => {
                to.put(&tag::OBJECT);
                to.put::<Fields>(fields);
            }
        }

        if let Some(address) = address {
            to.shared.insert(address, (to.shared.len() as u64, self.clone()));
        }
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        let value = match from.take::<u64>()? {
            tag::NULL => Self::Null,
            tag::BOOL => Self::Bool(from.take()?),
            tag::NUMBER => Self::parse(from.take_text()?).ok().filter(|number| number.as_f64().is_some())?,
            tag::TEXT => from.take_text()?.into(),
            tag::ARRAY => from.take::<Vec<Self>>()?.into(),
            tag::OBJECT => from.take::<Fields>()?.into(),
            shared => return from.shared.get(usize::try_from(shared - tag::SHARED).ok()?).cloned(),
        };
        if shared_address(&value).is_some() {
            from.shared.push(value.clone());
        }
        Some(value)
    }
}

impl Encoded for Resource {
    fn encode(&self, to: &mut Encoder) {
        to.put_text(self.name());
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take_text().map(Self::new)
    }
}

fn position<T>(parts: &[Arc<T>], part: &Arc<T>) -> usize {
    parts.iter().position(|other| Arc::ptr_eq(other, part)).expect("an execution runs only its own definition")
}

impl Encoded for Arc<Flow> {
    fn encode(&self, to: &mut Encoder) {
        to.put(&position(&to.definition.flows, self));
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        let position: usize = from.take()?;
        from.definition.flows.get(position).cloned()
    }
}

impl Encoded for Arc<State> {
    fn encode(&self, to: &mut Encoder) {
        to.put(&position(&to.definition.states, self));
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        let position: usize = from.take()?;
        from.definition.states.get(position).cloned()
    }
}

impl Encoded for Arc<Map> {
    fn encode(&self, to: &mut Encoder) {
        to.put(&self.processor);
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        let processor: Arc<Flow> = from.take()?;
        from.definition.states.iter().find_map(|state| match &state.kind {
            StateKind::Map(map) if Arc::ptr_eq(&map.processor, &processor) => Some(Self::new(Map::clone(map))),
            _ => None,
        })
    }
}
