//! Converts between text and the bytes of a body, as `Content-Type` and `Content-Encoding` describe them.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use flate2::write::{GzEncoder, ZlibEncoder};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap};
use tiebeam_workflow::limits::STEP_BYTES_MAX;

/// The characters of the bytes 0x80 to 0x9F in windows-1252. All other bytes are their own code points.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// Maximum number of encodings of one body, each of which is a pass over it.
const ENCODINGS_MAX: usize = 4;

/// Why a body can't be converted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ContentError {
    #[error("has more than {STEP_BYTES_MAX} bytes")]
    TooLarge,
    #[error("has the content encoding {0:?}, but only gzip and deflate are supported")]
    UnknownEncoding(String),
    #[error("is not valid {0}")]
    Invalid(String),
    #[error("has the charset {0:?}, but only UTF-8, UTF-16, US-ASCII, ISO-8859-1 and windows-1252 are supported")]
    UnknownCharset(String),
    #[error("has a character that the charset {0} doesn't have")]
    Unrepresentable(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Charset {
    Utf8,
    /// Big-endian unless a byte-order mark says otherwise (RFC 2781, 4.3).
    Utf16,
    Utf16Be,
    Utf16Le,
    Ascii,
    Latin1,
    Windows1252,
    /// Another one that agrees with ASCII, so that it is known as far as a text is in ASCII.
    OtherAscii,
}

impl Charset {
    fn named(name: &str) -> Result<Self, ContentError> {
        const ASCII_FAMILIES: [&str; 8] = ["iso8859", "windows125", "latin", "koi8", "euc", "gb", "big5", "shiftjis"];
        Ok(match &*name.replace(['-', '_'], "") {
            // MySQL's names reach the headers of many services.
            "utf8" | "utf8mb3" | "utf8mb4" | "binary" | "" => Self::Utf8,
            "utf16" => Self::Utf16,
            "utf16be" => Self::Utf16Be,
            "utf16le" => Self::Utf16Le,
            "usascii" | "ascii" => Self::Ascii,
            "iso88591" | "latin1" => Self::Latin1,
            "windows1252" | "cp1252" => Self::Windows1252,
            other if ASCII_FAMILIES.iter().any(|family| other.starts_with(family)) => Self::OtherAscii,
            _ => return Err(ContentError::UnknownCharset(name.to_owned())),
        })
    }
}

/// Returns the media type in lower case, without its parameters.
pub(crate) fn media_type(headers: &HeaderMap) -> Option<String> {
    let value = String::from_utf8_lossy(headers.get(CONTENT_TYPE)?.as_bytes());
    Some(value.split(';').next()?.trim().to_ascii_lowercase())
}

fn charset_name(headers: &HeaderMap) -> String {
    let value = headers.get(CONTENT_TYPE).map(|value| String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase());
    let value = value.unwrap_or_default();
    let name = value.split(';').find_map(|parameter| parameter.trim().strip_prefix("charset="));
    name.map_or("utf-8", |name| name.trim_matches(['"', ' '])).to_owned()
}

/// Returns the content encodings in the order in which they are applied.
fn encodings(headers: &HeaderMap) -> Result<Vec<String>, ContentError> {
    let values = headers.get_all(CONTENT_ENCODING).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let all = values.collect::<Vec<_>>().join(",").to_ascii_lowercase();
    // Some servers put a charset here, or a word for "nothing". Browsers ignore that as well.
    let changes_bytes =
        |name: &&str| !["", "identity", "none", "binary"].contains(name) && Charset::named(name).is_err();
    let names = all.split(',').map(str::trim).filter(changes_bytes);
    let names: Vec<String> = names.map(str::to_owned).collect();
    if names.len() > ENCODINGS_MAX { Err(ContentError::UnknownEncoding(all)) } else { Ok(names) }
}

/// Returns the text of a body with these headers.
pub(crate) fn decode(headers: &HeaderMap, body: &[u8]) -> Result<String, ContentError> {
    // The response to HEAD has the headers of a body that it doesn't have.
    if body.is_empty() {
        return Ok(String::new());
    }

    let mut bytes = body.to_vec();
    for encoding in encodings(headers)?.into_iter().rev() {
        bytes = match &*encoding {
            "gzip" | "x-gzip" => decompress(MultiGzDecoder::new(&*bytes), &encoding)?,
            "deflate" => match decompress(ZlibDecoder::new(&*bytes), &encoding) {
                // Some servers leave out the zlib header (RFC 9110, 8.4.1.2).
                Err(ContentError::Invalid(_)) => decompress(DeflateDecoder::new(&*bytes), &encoding)?,
                decompressed => decompressed?,
            },
            _ => return Err(ContentError::UnknownEncoding(encoding)),
        };
    }

    // A byte-order mark overrides the header, and isn't part of the text.
    let (name, bytes) = match &*bytes {
        [0xEF, 0xBB, 0xBF, rest @ ..] => ("utf-8".to_owned(), rest),
        [0xFE, 0xFF, rest @ ..] => ("utf-16be".to_owned(), rest),
        [0xFF, 0xFE, rest @ ..] => ("utf-16le".to_owned(), rest),
        all => (charset_name(headers), all),
    };

    let is_json = media_type(headers).is_some_and(|media_type| media_type.ends_with("json"));
    let text = match Charset::named(&name)? {
        // JSON is UTF-8 (RFC 8259, 8.1), whatever default the server's framework has added to the header.
        Charset::Latin1 if is_json && std::str::from_utf8(bytes).is_ok() => String::from_utf8(bytes.to_vec()).ok(),
        Charset::OtherAscii if !bytes.is_ascii() => return Err(ContentError::UnknownCharset(name)),
        Charset::Utf8 | Charset::Ascii | Charset::OtherAscii => String::from_utf8(bytes.to_vec()).ok(),
        Charset::Utf16 | Charset::Utf16Be => from_utf16(bytes, u16::from_be_bytes),
        Charset::Utf16Le => from_utf16(bytes, u16::from_le_bytes),
        // Servers that say ISO-8859-1 often mean windows-1252, so browsers read both as that.
        Charset::Latin1 | Charset::Windows1252 => Some(bytes.iter().copied().map(from_windows_1252).collect()),
    };
    text.ok_or(ContentError::Invalid(name))
}

fn decompress(decoder: impl Read, encoding: &str) -> Result<Vec<u8>, ContentError> {
    let mut bytes = Vec::new();
    let read = decoder.take(STEP_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|_| ContentError::Invalid(encoding.to_owned()))?;
    if bytes.len() > STEP_BYTES_MAX { Err(ContentError::TooLarge) } else { Ok(bytes) }
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

fn from_windows_1252(byte: u8) -> char {
    let special = byte.checked_sub(0x80).and_then(|at| WINDOWS_1252.chars().nth(at.into()));
    special.unwrap_or_else(|| byte.into())
}

/// Returns the body that has `text` for a receiver who follows these headers.
pub(crate) fn encode(headers: &HeaderMap, text: &str) -> Result<Vec<u8>, ContentError> {
    let name = charset_name(headers);
    let bytes: Option<Vec<u8>> = match Charset::named(&name)? {
        Charset::OtherAscii if !text.is_ascii() => return Err(ContentError::UnknownCharset(name)),
        Charset::Utf8 | Charset::OtherAscii => Some(text.into()),
        Charset::Ascii => text.is_ascii().then(|| text.into()),
        Charset::Utf16 => Some([0xFEFF].into_iter().chain(text.encode_utf16()).flat_map(u16::to_be_bytes).collect()),
        Charset::Utf16Be => Some(text.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        Charset::Utf16Le => Some(text.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        Charset::Latin1 => text.chars().map(|next| u8::try_from(next).ok()).collect(),
        Charset::Windows1252 => text.chars().map(to_windows_1252).collect(),
    };
    let mut bytes = bytes.ok_or(ContentError::Unrepresentable(name))?;

    for encoding in encodings(headers)? {
        let compressed = match &*encoding {
            "gzip" | "x-gzip" => {
                let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
                encoder.write_all(&bytes).and_then(|()| encoder.finish())
            }
            "deflate" => {
                let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
                encoder.write_all(&bytes).and_then(|()| encoder.finish())
            }
            _ => return Err(ContentError::UnknownEncoding(encoding)),
        };
        bytes = compressed.expect("writing to a vector doesn't fail");
    }
    Ok(bytes)
}

fn to_windows_1252(next: char) -> Option<u8> {
    let same = u8::try_from(next).ok().filter(|byte| !(0x80..0xA0).contains(byte));
    same.or_else(|| (0x80..0xA0).find(|byte| from_windows_1252(*byte) == next))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(charset: &str, encoding: &str) -> HeaderMap {
        let content_type = format!("text/plain; Charset=\"{charset}\"");
        [(CONTENT_TYPE, content_type.parse().unwrap()), (CONTENT_ENCODING, encoding.parse().unwrap())]
            .into_iter()
            .collect()
    }

    #[test]
    fn text_has_the_bytes_of_its_charset() {
        let cases: [(&str, &str, &[u8]); 7] = [
            ("utf8mb4", "ü", b"\xC3\xBC"),
            ("UTF-8", "ü", b"\xC3\xBC"),
            ("ISO-8859-1", "ü", b"\xFC"),
            ("windows-1252", "€Ÿü", b"\x80\x9F\xFC"),
            ("UTF-16", "ü", b"\xFE\xFF\x00\xFC"),
            ("UTF-16LE", "ü", b"\xFC\x00"),
            ("ISO-8859-5", "a", b"a"),
        ];
        for (charset, text, bytes) in cases {
            assert_eq!(encode(&headers(charset, ""), text).unwrap(), bytes, "{charset}");
            assert_eq!(decode(&headers(charset, ""), bytes).unwrap(), text, "{charset}");
        }
        assert_eq!(decode(&HeaderMap::new(), b"\xEF\xBB\xBF{}").unwrap(), "{}");
    }

    #[test]
    fn common_mistakes_in_headers_are_tolerated() {
        for (charset, encoding) in [("utf-8", "UTF-8"), ("utf-8", "none"), ("binary", "")] {
            assert_eq!(decode(&headers(charset, encoding), "ü".as_bytes()).unwrap(), "ü", "{charset} {encoding}");
        }
        assert_eq!(decode(&headers("utf-8", "deflate"), b"\x4b\x04\x00").unwrap(), "a");
        let json = [(CONTENT_TYPE, "application/json; charset=ISO-8859-1".parse().unwrap())].into_iter().collect();
        assert_eq!(decode(&json, "\"ü\"".as_bytes()).unwrap(), "\"ü\"");
        assert_eq!(decode(&json, b"\"\xFC\"").unwrap(), "\"ü\"");
    }

    #[test]
    fn what_would_be_garbled_is_refused() {
        assert_eq!(decode(&HeaderMap::new(), b"\xFC"), Err(ContentError::Invalid("utf-8".into())));
        assert_eq!(decode(&headers("koi8-r", ""), b"\xFC"), Err(ContentError::UnknownCharset("koi8-r".into())));
        assert_eq!(decode(&headers("utf-8", "br"), b"a"), Err(ContentError::UnknownEncoding("br".into())));
        assert_eq!(decode(&headers("utf-8", "gzip"), b"a"), Err(ContentError::Invalid("gzip".into())));
        assert_eq!(encode(&headers("latin1", ""), "€"), Err(ContentError::Unrepresentable("latin1".into())));
    }

    #[test]
    fn compressed_bodies_are_limited_by_their_plain_size() {
        for encoding in ["gzip", "deflate", "deflate, gzip"] {
            let headers = headers("utf-8", encoding);
            let fits = "a".repeat(STEP_BYTES_MAX);
            let more = "a".repeat(STEP_BYTES_MAX + 1);
            let compressed = encode(&headers, &fits).unwrap();
            assert!(compressed.len() < STEP_BYTES_MAX / 10);
            assert!(decode(&headers, &compressed) == Ok(fits));
            assert_eq!(decode(&headers, &encode(&headers, &more).unwrap()), Err(ContentError::TooLarge));
        }
    }
}
