//! Reads text and values that people save and type: configuration files, lists of hosts, PEM files, tokens and
//! environment variables.
//!
//! All readers of such input use this module. So byte-order marks, UTF-16, Windows line endings and surrounding white
//! space are handled the same way everywhere. An error names the position and the cause, but never repeats the text,
//! which may be a secret.

mod host_port;

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

pub use self::host_port::{HostPort, HostPortError};

/// The maximum size of a text file in bytes; a larger one is refused. A configuration with 10,000 revoked certificates
/// has half a megabyte.
pub const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The byte-order mark, also known as zero-width no-break space.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Describes why a file could not be read as text.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The file can't be opened or read.
    #[error("file {} can't be read", path.display())]
    File {
        /// The path that was to be read.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The file has more than [`FILE_BYTES_MAX`] bytes.
    #[error("file {} has more than {FILE_BYTES_MAX} bytes", path.display())]
    TooLarge {
        /// The path of the file that exceeds the limit.
        path: PathBuf,
    },
    /// The file isn't text.
    #[error("file {} is not text: {cause}", path.display())]
    Text {
        /// The path of the file with the invalid bytes.
        path: PathBuf,
        /// The position and the cause.
        cause: TextError,
    },
}

/// Describes why bytes aren't text. It contains the position, but not the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TextError {
    /// The file uses an old code page, or is binary.
    #[error("line {line}, column {column} is not in UTF-8; save the file as UTF-8")]
    NotUtf8 {
        /// The line, from 1.
        line: usize,
        /// The character within it, from 1.
        column: usize,
    },
    /// The file starts like UTF-16 but contains something else.
    #[error("line {line} is not in UTF-16, although the file is marked as UTF-16; save it as UTF-8")]
    NotUtf16 {
        /// The line, from 1.
        line: usize,
    },
    /// The file contains a zero byte: it is in UTF-16 without a byte-order mark, or binary.
    #[error(
        "line {line} has a zero byte: the file is binary, or in UTF-16 without a byte-order mark; save it as UTF-8"
    )]
    Zero {
        /// The line, from 1.
        line: usize,
    },
}

/// Reads a text file like [`text`].
///
/// # Errors
/// [`ReadError`] with the path.
pub fn read_file(path: &Path) -> Result<String, ReadError> {
    let bytes = read_bytes(path)?;
    text(&bytes).map_err(|cause| ReadError::Text { path: path.to_owned(), cause })
}

/// Reads a file that need not be text, up to [`FILE_BYTES_MAX`].
///
/// # Errors
/// [`ReadError::File`] or [`ReadError::TooLarge`].
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    // One byte more than permitted reveals that the file is too large.
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|source| ReadError::File { path: path.to_owned(), source })?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(ReadError::TooLarge { path: path.to_owned() });
    }
    Ok(bytes)
}

/// Decodes the bytes of a text file: UTF-8 with or without a byte-order mark, or UTF-16 with one. All line endings
/// become `\n`.
///
/// # Errors
/// [`TextError`] with the position.
pub fn text(bytes: &[u8]) -> Result<String, TextError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => utf8(bytes)?,
    };
    if let Some(at) = text.find('\0') {
        return Err(TextError::Zero { line: line_after(&text[..at]) });
    }
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text);
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn utf8(bytes: &[u8]) -> Result<String, TextError> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let before = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
        if let Some(at) = before.find('\0') {
            return TextError::Zero { line: line_after(&before[..at]) };
        }
        let (line, column) = position(&before);
        TextError::NotUtf8 { line, column }
    })
}

fn utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        text.push(decoded.map_err(|_| TextError::NotUtf16 { line: line_after(&text) })?);
    }
    if rest.is_empty() { Ok(text) } else { Err(TextError::NotUtf16 { line: line_after(&text) }) }
}

fn line_after(before: &str) -> usize {
    let (line, _) = position(before);
    line
}

/// Returns the line and column after `before`, both from 1.
#[must_use]
pub fn position(before: &str) -> (usize, usize) {
    let line = before.bytes().filter(|byte| *byte == b'\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    (line, column)
}

/// Removes invisible characters around a value: white space, line endings, byte-order marks and zero-width characters.
#[must_use]
pub fn value(text: &str) -> &str {
    text.trim_matches(|c: char| {
        c.is_whitespace() || matches!(c, BYTE_ORDER_MARK | '\u{200b}'..='\u{200d}' | '\u{2060}' | '\0')
    })
}

/// Returns the values of a file with one value on each line, with their line numbers. Comments after a `#` and empty
/// lines are ignored.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().map(|line| value(line.split('#').next().unwrap_or_default()));
    lines.enumerate().map(|(index, line)| (index + 1, line)).filter(|(_, line)| !line.is_empty())
}

/// Returns the values of a list that is separated by commas or line endings.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', '\n', '\r']).map(value).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: impl Fn(u16) -> [u8; 2]) -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[test]
    fn text_is_the_same_however_an_editor_saved_it() {
        let expected = "name = \"zürich 🛫\"\nid = 1\n";
        let windows = expected.replace('\n', "\r\n");
        let saved = [
            expected.into(),
            format!("\u{feff}{expected}").into_bytes(),
            windows.clone().into_bytes(),
            expected.replace('\n', "\r").into_bytes(),
            utf16(&windows, u16::to_le_bytes),
            utf16(&windows, u16::to_be_bytes),
        ];
        for bytes in saved {
            assert_eq!(text(&bytes).as_deref(), Ok(expected), "{bytes:?}");
        }
        assert_eq!(text(b"").as_deref(), Ok(""));
    }

    #[test]
    fn invalid_text_is_refused_with_its_position_but_without_its_content() {
        let latin = text(b"a = 1\nb = \"secret Z\xfcrich\"").unwrap_err();
        assert_eq!(latin.to_string(), "line 2, column 14 is not in UTF-8; save the file as UTF-8");
        let unmarked: Vec<u8> = "a\nb".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(text(&unmarked), Err(TextError::Zero { line: 1 }));
        assert_eq!(text(b"\x30\x82\x00\x01"), Err(TextError::NotUtf8 { line: 1, column: 2 }));
        assert_eq!(text(b"\xff\xfea\0\n\0b"), Err(TextError::NotUtf16 { line: 2 }));
        assert_eq!(text(&[0xff, 0xfe, 0x00, 0xd8]), Err(TextError::NotUtf16 { line: 1 }));
    }

    #[test]
    fn invisible_characters_around_values_are_removed() {
        for typed in ["a b", " a b\n", "\u{feff}a b\r\n", "\ta b\u{a0}", "\u{200b}a b\u{2060}"] {
            assert_eq!(value(typed), "a b", "{typed:?}");
        }
        let expected = vec!["a:1", "b:2"];
        for typed in ["a:1,b:2", " a:1 , b:2,\n", "a:1\r\nb:2\r\n"] {
            assert_eq!(items(typed).collect::<Vec<_>>(), expected, "{typed:?}");
        }
        let found: Vec<_> = lines("# cores\n a:1 # one\n\n\tb:2 \n").collect();
        assert_eq!(found, [(2, "a:1"), (4, "b:2")]);
    }

    #[test]
    fn missing_or_too_large_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seeds");
        let error = read_file(&path).unwrap_err().to_string();
        assert_eq!(error, format!("file {} can't be read", path.display()));
        File::create(&path).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
        assert!(matches!(read_file(&path), Err(ReadError::TooLarge { .. })));
        std::fs::write(&path, "a\n\u{e9}".replace('\u{e9}', "")).unwrap();
        assert_eq!(read_file(&path).unwrap(), "a\n");
    }
}
