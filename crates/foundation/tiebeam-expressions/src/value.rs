//! JSON values whose copies are cheap and whose objects keep the order of their keys.

mod canonical;
mod long_number;
mod size;

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use indexmap::IndexMap;
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use serde_json::Number;

pub use self::canonical::{canonical, canonical_bytes};
use self::long_number::{CutNumbers, LongNumber};
#[doc(hidden)]
pub use self::size::FIELD_BYTES;
use self::size::fields_bytes;
pub(crate) use self::size::{ITEM_BYTES, items_bytes};
use crate::limits::NESTING_MAX;

/// A JSON value.
///
/// Clones share their arrays, objects and strings. Objects keep the order of their keys, which the results of
/// `States.JsonToString` and of JSONata show. Numbers are equal if their values are: `1` equals `1.0`.
///
/// A number that would be rounded keeps its text, and is a [long number](Value::as_long_number). All methods treat it
/// as a number, but a pattern finds it in [`Value::Object`], since this enum can't get another variant.
#[derive(Clone, Debug, Default)]
pub enum Value {
    /// `null`.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number; integers between `i64::MIN` and `u64::MAX` are exact.
    Number(Number),
    /// A string.
    String(Arc<str>),
    /// An array.
    Array(Array),
    /// An object, or a long number if [`Object::is_number`] says so.
    Object(Object),
}

/// The fields of an object, in order.
pub type Fields = IndexMap<Arc<str>, Value>;

/// An array of values.
#[derive(Clone, Debug, PartialEq)]
pub struct Array(Arc<Nested<Vec<Value>>>);

/// An object.
#[derive(Clone, Debug, PartialEq)]
pub struct Object(Content);

#[derive(Clone, Debug, PartialEq)]
enum Content {
    Fields(Arc<Nested<Fields>>),
    Number(Arc<LongNumber>),
}

/// The treatment of long numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LongNumbers {
    /// They keep their text.
    Kept,
    /// They become the nearest double, if there is one.
    Rounded,
    /// They become strings, for types that can't hold them, such as `serde_json::Value`.
    Quoted,
}

impl LongNumbers {
    /// Treats all long numbers within `value`.
    #[must_use]
    pub fn apply(self, value: Value) -> Value {
        if self == Self::Kept || !value.has_long_number() {
            return value;
        }
        match &value {
            Value::Object(Object(Content::Number(number))) if self == Self::Quoted => number.text().into(),
            Value::Object(Object(Content::Number(number))) => {
                Number::from_f64(number.nearest).map_or(value, Value::Number)
            }
            Value::Object(fields) => {
                Value::object(fields.iter().map(|(key, field)| (Arc::clone(key), self.apply(field.clone()))))
            }
            Value::Array(items) => items.iter().map(|item| self.apply(item.clone())).collect::<Vec<_>>().into(),
            _ => value,
        }
    }
}

#[derive(Clone, Debug)]
struct Nested<T> {
    items: T,
    /// The number of levels of arrays and objects, including this one. It is stored, so that a loop that nests values
    /// ends before the stack is too small to drop them.
    levels: usize,
    /// See [`Value::expanded_bytes`].
    bytes: usize,
}

impl<T: PartialEq> PartialEq for Nested<T> {
    fn eq(&self, other: &Self) -> bool {
        self.items == other.items
    }
}

impl Array {
    /// Returns the items. Copies them only if other values share them.
    #[must_use]
    pub fn into_items(self) -> Vec<Value> {
        Arc::unwrap_or_clone(self.0).items
    }
}

impl Object {
    /// Returns whether both share one object, which is more than being equal.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        matches!((&self.0, &other.0), (Content::Fields(a), Content::Fields(b)) if Arc::ptr_eq(a, b))
    }

    /// Returns whether this stands for a [long number](Value::as_long_number). Then it has no fields.
    #[must_use]
    pub const fn is_number(&self) -> bool {
        matches!(self.0, Content::Number(_))
    }

    /// Returns the fields. Copies them only if other values share them.
    #[must_use]
    pub fn into_fields(self) -> Fields {
        match self.0 {
            Content::Fields(fields) => Arc::unwrap_or_clone(fields).items,
            Content::Number(_) => Fields::new(),
        }
    }
}

impl Deref for Array {
    type Target = [Value];

    fn deref(&self) -> &[Value] {
        &self.0.items
    }
}

impl Deref for Object {
    type Target = Fields;

    fn deref(&self) -> &Fields {
        static NO_FIELDS: LazyLock<Fields> = LazyLock::new(Fields::new);
        match &self.0 {
            Content::Fields(fields) => &fields.items,
            Content::Number(_) => &NO_FIELDS,
        }
    }
}

impl From<Vec<Value>> for Array {
    fn from(items: Vec<Value>) -> Self {
        let levels = 1 + items.iter().map(Value::levels).max().unwrap_or(0);
        Self(Arc::new(Nested { bytes: items_bytes(&items), items, levels }))
    }
}

impl From<Fields> for Object {
    fn from(items: Fields) -> Self {
        let levels = 1 + items.values().map(Value::levels).max().unwrap_or(0);
        Self(Content::Fields(Arc::new(Nested { bytes: fields_bytes(&items), items, levels })))
    }
}

impl Value {
    /// Reads a value from JSON text. Unlike [`Deserialize`], this keeps long numbers.
    ///
    /// # Errors
    /// If the text is not JSON, or has more than 100 levels.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        let (text, mut cut) = CutNumbers::cut(text);
        let mut reader = serde_json::Deserializer::from_str(&text);
        let value = ValueVisitor(&mut cut).deserialize(&mut reader)?;
        reader.end()?;

        if value.levels() > NESTING_MAX {
            return Err(de::Error::custom(format_args!("more than {NESTING_MAX} levels of arrays and objects")));
        }
        Ok(value)
    }

    /// Makes a long number, if `text` is a number of JSON.
    #[doc(hidden)]
    #[must_use]
    pub fn long_number(text: &str) -> Option<Self> {
        LongNumber::new(text).map(Self::from_long)
    }

    fn from_long(number: LongNumber) -> Self {
        Self::Object(Object(Content::Number(Arc::new(number))))
    }

    /// An empty object.
    #[must_use]
    pub fn empty_object() -> Self {
        Fields::new().into()
    }

    /// Makes an object of names and values.
    pub fn object<K: Into<Arc<str>>>(fields: impl IntoIterator<Item = (K, Self)>) -> Self {
        fields.into_iter().map(|(key, value)| (key.into(), value)).collect::<Fields>().into()
    }

    /// Returns the number of levels of arrays and objects: 1 for an empty array, 0 for a value that is neither.
    #[must_use]
    pub fn levels(&self) -> usize {
        match self {
            Self::Array(array) => array.0.levels,
            Self::Object(Object(Content::Fields(fields))) => fields.levels,
            _ => 0,
        }
    }

    /// The field `key`, if this is an object that has it.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Object(object) => object.get(key),
            _ => None,
        }
    }

    /// The string, if this is one.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// The boolean, if this is one.
    #[must_use]
    pub const fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(*value),
            _ => None,
        }
    }

    /// The items, if this is an array.
    #[must_use]
    pub fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(array) => Some(array),
            _ => None,
        }
    }

    /// The fields, if this is an object.
    #[must_use]
    pub fn as_object(&self) -> Option<&Fields> {
        match self {
            Self::Object(object) if !object.is_number() => Some(object),
            _ => None,
        }
    }

    /// The text, if this is a number that is too long for a 64-bit integer and for a double.
    #[must_use]
    pub fn as_long_number(&self) -> Option<&str> {
        match self {
            Self::Object(Object(Content::Number(number))) => Some(number.text()),
            _ => None,
        }
    }

    fn has_long_number(&self) -> bool {
        match self {
            Self::Array(items) => items.iter().any(Self::has_long_number),
            Self::Object(object) => object.is_number() || object.values().any(Self::has_long_number),
            _ => false,
        }
    }

    /// The number as the nearest double, if this is one.
    #[must_use]
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Number(number) => number.as_f64(),
            Self::Object(Object(Content::Number(number))) => Some(number.nearest),
            _ => None,
        }
    }

    /// The integer, if this is a number without a fraction in the range of `i64`.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Number(number) => number.as_i64().or_else(|| whole(number.as_f64()?)),
            _ => whole(self.as_f64()?),
        }
    }

    /// Returns the name of this type in JSON.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(object) if object.is_number() => "number",
            Self::Object(_) => "object",
        }
    }

    /// Bytes of the value's JSON text.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        struct Counter(usize);
        impl std::io::Write for Counter {
            fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
                self.0 += bytes.len();
                Ok(bytes.len())
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let mut counter = Counter(0);
        // Neither the counter nor a value with keys of text can fail.
        let _ = serde_json::to_writer(&mut counter, self);
        counter.0
    }
}

/// `number` as an integer, if it has no fraction and fits.
#[doc(hidden)]
#[must_use]
pub fn whole(number: f64) -> Option<i64> {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    #[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
    (number.fract() == 0.0 && (-LIMIT..LIMIT).contains(&number)).then_some(number as i64)
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Number(a), Self::Number(b)) => a == b || (a.is_f64() != b.is_f64() && a.as_f64() == b.as_f64()),
            (Self::String(a), Self::String(b)) => a == b,
            (Self::Array(a), Self::Array(b)) => a == b,
            (Self::Object(a), Self::Object(b)) => a == b,
            // The literals of expressions are doubles, and must equal the long numbers that are written like them.
            (Self::Number(_), Self::Object(_)) | (Self::Object(_), Self::Number(_)) => self.as_f64() == other.as_f64(),
            _ => false,
        }
    }
}

/// Writes compact JSON.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Number(value.into())
    }
}

impl From<u64> for Value {
    fn from(value: u64) -> Self {
        Self::Number(value.into())
    }
}

impl From<usize> for Value {
    fn from(value: usize) -> Self {
        Self::Number(value.into())
    }
}

/// Whole numbers become integers, so that they are written without a fraction. Numbers that JSON can't express become
/// null.
impl From<f64> for Value {
    fn from(value: f64) -> Self {
        match whole(value) {
            Some(whole) => whole.into(),
            None => Number::from_f64(value).map_or(Self::Null, Self::Number),
        }
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Self {
        Self::String(value.into())
    }
}

impl From<String> for Value {
    fn from(value: String) -> Self {
        Self::String(value.into())
    }
}

impl From<Arc<str>> for Value {
    fn from(value: Arc<str>) -> Self {
        Self::String(value)
    }
}

impl From<Vec<Self>> for Value {
    fn from(items: Vec<Self>) -> Self {
        Self::Array(items.into())
    }
}

impl From<Array> for Value {
    fn from(array: Array) -> Self {
        Self::Array(array)
    }
}

impl From<Fields> for Value {
    fn from(fields: Fields) -> Self {
        Self::Object(fields.into())
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Number(value) => value.serialize(serializer),
            Self::String(value) => serializer.serialize_str(value),
            Self::Array(array) => serializer.collect_seq(array.iter()),
            Self::Object(Object(Content::Number(number))) => number.serialize(serializer),
            Self::Object(object) => serializer.collect_map(object.iter().map(|(key, value)| (&**key, value))),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ValueVisitor(&mut CutNumbers::default()).deserialize(deserializer)
    }
}

/// Builds a value, and puts the numbers back that were cut out of its text.
struct ValueVisitor<'a>(&'a mut CutNumbers);

impl ValueVisitor<'_> {
    fn number(self, read: Option<Number>) -> Value {
        match self.0.pass() {
            Some(long) => Value::from_long(long),
            None => read.map_or(Value::Null, Value::Number),
        }
    }
}

impl<'de> DeserializeSeed<'de> for ValueVisitor<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueVisitor<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(self.number(Some(value.into())))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(self.number(Some(value.into())))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(self.number(Number::from_f64(value)))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(ValueVisitor(self.0))? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut fields = Fields::new();
        while let Some(key) = access.next_key::<String>()? {
            fields.insert(key.into(), access.next_value_seed(ValueVisitor(self.0))?);
        }
        Ok(fields.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_order_and_numbers_their_form() {
        let text = r#"{"z":1,"a":[1.5,-2,18446744073709551615,1.0],"m":{"b":null,"a":"\u00e9\n"}}"#;
        assert_eq!(Value::parse(text).unwrap().to_string(), text.replace("\\u00e9", "é"));
    }

    #[test]
    fn long_numbers_keep_their_text() {
        let huge = "9".repeat(10_000);
        for long in
            ["25000000000000000001", "-100000000000000000000", "12345678.123456789012", "1e-400", "1e400", &huge]
        {
            let text = format!(r#"{{"a\"1":[1,-2.5,"3\\",{long},4],"{long}":{long},"c":true}}"#);
            let value = Value::parse(&text).unwrap();
            assert_eq!(value.to_string(), text);
            assert_eq!(value.get(long).and_then(Value::as_long_number), Some(long));
        }
    }

    #[test]
    fn numbers_that_a_double_or_an_integer_holds_are_not_long() {
        for text in ["0.30000000000000004", "-9223372036854775808", "1.50", "1e3"] {
            assert!(matches!(Value::parse(text), Ok(Value::Number(_))), "{text}");
        }
    }

    #[test]
    fn long_number_hides_no_error_and_moves_none() {
        for text in ["025000000000000000001", "25000000000000000001.", "25000000000000000001-1"] {
            assert!(Value::parse(text).is_err(), "{text}");
        }
        assert_eq!(Value::parse("[25000000000000000001,x]").unwrap_err().column(), 23);
    }

    #[test]
    fn long_numbers_are_equal_by_all_their_digits() {
        let parse = |text| Value::parse(text).unwrap();
        assert_eq!(parse("25000000000000000001"), parse("2.50000000000000000010e19"));
        assert_ne!(parse("25000000000000000001"), parse("25000000000000000002"));
        assert_ne!(parse("25000000000000000001"), parse("{}"));
    }

    #[test]
    fn long_numbers_are_rounded_as_serde_does_or_quoted() {
        let text = r#"{"a":[25000000000000000001,1.00000000000000000001,2]}"#;
        let value = Value::parse(text).unwrap();
        let by_serde: Value = serde_json::from_str(text).unwrap();
        assert_eq!(LongNumbers::Rounded.apply(value.clone()).to_string(), by_serde.to_string());
        let quoted = r#"{"a":["25000000000000000001","1.00000000000000000001",2]}"#;
        assert_eq!(LongNumbers::Quoted.apply(value).to_string(), quoted);
    }

    #[test]
    fn numbers_are_equal_by_value() {
        assert_eq!(Value::parse("1.0").unwrap(), Value::from(1_i64));
        assert_ne!(Value::parse("1.5").unwrap(), Value::from(1_i64));
    }

    #[test]
    fn nesting_is_counted_and_limited() {
        let nested = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);
        assert_eq!(Value::parse(&nested(NESTING_MAX)).unwrap().levels(), NESTING_MAX);
        for levels in [NESTING_MAX + 1, 100 * NESTING_MAX] {
            assert!(Value::parse(&nested(levels)).is_err());
        }
    }

    #[test]
    fn the_encoded_length_is_that_of_the_text() {
        let value = Value::parse(r#"{"a":["é",1.5,null],"b":"\n"}"#).unwrap();
        assert_eq!(value.encoded_len(), value.to_string().len());
    }
}
