use bytes::{BufMut, Bytes};

use super::*;
use crate::api::{Request, table};
use crate::testkit::{decode_body, decode_request};

/// Writes a request in which every list has two entries.
struct Example {
    bytes: Vec<u8>,
    version: i16,
    is_flexible: bool,
}

impl Example {
    fn of(key: ApiKey, version: i16, fields: &[Field]) -> Vec<u8> {
        let mut example = Self { bytes: header(key, version), version, is_flexible: is_flexible(key, version) };
        example.structure(fields);
        example.bytes
    }

    fn structure(&mut self, fields: &[Field]) {
        fields.iter().for_each(|field| self.field(field));
        if self.is_flexible {
            // One tagged field that Kafka doesn't know.
            self.bytes.extend([1, 99, 1, 0]);
        }
    }

    fn field(&mut self, field: &Field) {
        match *field {
            Field::Fixed(bytes) => self.bytes.put_bytes(1, bytes),
            Field::Text => self.two(2, |this| this.bytes.push(b'a')),
            Field::Data => self.two(4, |this| this.bytes.push(0)),
            Field::Values(value) => self.two(4, |this| this.field(value)),
            Field::List(fields) => self.two(4, |this| this.structure(fields)),
            Field::Optional(fields) => {
                self.bytes.push(1);
                self.structure(fields);
            }
            Field::Since(first, field) if self.version >= first => self.field(field),
            Field::Until(last, field) if self.version <= last => self.field(field),
            Field::Since(..) | Field::Until(..) => {}
        }
    }

    fn two(&mut self, width: usize, entry: impl Fn(&mut Self)) {
        if self.is_flexible {
            self.bytes.push(3)
        } else {
            self.bytes.put_uint(2, width)
        }
        entry(self);
        entry(self);
    }
}

fn header(key: ApiKey, version: i16) -> Vec<u8> {
    let mut bytes = [(key as i16).to_be_bytes(), version.to_be_bytes()].concat();
    bytes.extend(b"\0\0\0\x01\0\x04test");
    bytes.extend(is_flexible(key, version).then_some(0));
    bytes
}

fn fields(key: ApiKey) -> &'static [Field] {
    table::find(key as i16).unwrap().2.fields
}

fn check(key: ApiKey, version: i16, request: &[u8]) -> Result<usize, ShapeError> {
    super::check(key, version, fields(key), request)
}

fn examples() -> impl Iterator<Item = (ApiKey, i16, Vec<u8>)> {
    let versions = table::all().flat_map(|(key, _, served)| served.versions.clone().map(move |version| (key, version)));
    let versions = versions.filter(|(key, version)| *key != ApiKey::Produce || *version >= 3);
    versions.map(|(key, version)| (key, version, Example::of(key, version, fields(key))))
}

/// Fails if the decoder could find a list where the walk saw none, as after a new request or version is served.
#[test]
fn walk_and_decoder_agree_on_every_request() {
    for (key, version, bytes) in examples() {
        let request = Request::read(Bytes::from(bytes.clone())).unwrap();
        assert_eq!(decode_body(&request), Some(0), "{key:?} {version}");
        assert_eq!(check(key, version, &bytes[..bytes.len() - 1]), Err(ShapeError::Short), "{key:?} {version}");
    }
}

/// Without the walk, these requests make the decoder reserve hundreds of gigabytes.
#[test]
fn largest_length_at_any_position_is_harmless() {
    for (_, _, bytes) in examples() {
        for at in HEADER_FIXED_BYTES..bytes.len() {
            for (largest, replaced) in [(&b"\x7f\xff\xff\xff"[..], 4), (b"\xff\xff\xff\xff\x0f", 1)] {
                decode_request(&[&bytes[..at], largest, bytes.get(at + replaced..).unwrap_or_default()].concat());
            }
        }
    }
}

#[test]
fn entries_and_texts_have_limits() {
    let metadata = |claimed: usize, present: usize| {
        let mut bytes = header(ApiKey::Metadata, 1);
        bytes.put_u32(claimed as u32);
        bytes.put_bytes(0, 2 * present);
        check(ApiKey::Metadata, 1, &bytes)
    };
    assert_eq!(metadata(ENTRIES_MAX, ENTRIES_MAX), Ok(ENTRIES_MAX));
    assert_eq!(metadata(ENTRIES_MAX + 1, ENTRIES_MAX + 1), Err(ShapeError::Entries));
    assert_eq!(metadata(i32::MAX as usize, 0), Err(ShapeError::Entries));
    assert_eq!(metadata(3, 2), Err(ShapeError::Short));
    assert_eq!(metadata(u32::MAX as usize, 0), Ok(0));
    assert_eq!(metadata(u32::MAX as usize - 1, 0), Err(ShapeError::Length));
    let long = [header(ApiKey::Heartbeat, 4), vec![0x81, 0x80, 0x02]].concat();
    assert_eq!(check(ApiKey::Heartbeat, 4, &long), Err(ShapeError::Text(32_768)));
}
