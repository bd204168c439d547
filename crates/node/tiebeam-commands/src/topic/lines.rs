//! Splits a stream into lines, however an editor saved it. Each line is returned as soon as it is complete.

use std::io::{self, BufRead, Cursor, Read};

/// How the bytes of the input are understood.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// A byte-order mark selects UTF-8 or UTF-16, lines end with LF or CR LF, and empty lines at the end don't count.
    /// Without a mark, bytes that aren't UTF-8 are kept. In a text without any LF, lines end with CR.
    Text,
    /// Lines end with LF, and all other bytes are kept.
    Raw,
}

type Lines<'a> = Box<dyn Iterator<Item = io::Result<Vec<u8>>> + 'a>;

/// Returns the lines of `input` without their ends. Waits for the first line. The caller stops at the first error.
pub(super) fn read_lines<'a>(mut input: impl BufRead + 'a, format: Format) -> Lines<'a> {
    if format == Format::Raw {
        return Box::new(input.split(b'\n'));
    }

    let mut first = Vec::new();
    if let Err(error) = input.read_until(b'\n', &mut first) {
        return Box::new(std::iter::once(Err(error)));
    }
    if let Some(text) = with_line_feeds(&first) {
        return without_empty_end(Cursor::new(text).split(b'\n'));
    }

    let from = |start: &[u8]| Cursor::new(start.to_vec()).chain(input);
    let lines: Lines<'a> = match &first[..] {
        // Another read would wait for a second end of input on a terminal.
        [] => Box::new(std::iter::empty()),
        [0xff, 0xfe, rest @ ..] => utf16_lines(from(rest), u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16_lines(from(rest), u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => Box::new(from(rest).split(b'\n')),
    };

    without_empty_end(lines.map(|line| {
        let mut line = line?;
        line.pop_if(|last| *last == b'\r');
        Ok(line)
    }))
}

/// Converts a whole input whose lines end with CR alone, as some spreadsheets save them. Binary data isn't converted.
fn with_line_feeds(bytes: &[u8]) -> Option<String> {
    if bytes.ends_with(b"\n") || !bytes.contains(&b'\r') {
        return None;
    }
    let is_binary = |char: char| char.is_control() && !char.is_whitespace();
    tiebeam_net::input::text(bytes).ok().filter(|text| !text.contains(is_binary))
}

fn utf16_lines<'a>(mut input: impl BufRead + 'a, unit: fn([u8; 2]) -> u16) -> Lines<'a> {
    Box::new((1_u64..).map_while(move |number| {
        let line = utf16_line(&mut input, unit).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => io::Error::other(format!(
                "line {number} is not in UTF-16, although the input is marked as UTF-16; hint: --raw keeps the bytes"
            )),
            _ => error,
        });
        line.transpose()
    }))
}

/// Reads one line and converts it to UTF-8. Returns `None` at the end of the input.
fn utf16_line(input: &mut impl BufRead, unit: fn([u8; 2]) -> u16) -> io::Result<Option<Vec<u8>>> {
    if input.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut units = Vec::new();
    while !input.fill_buf()?.is_empty() {
        let mut pair = [0; 2];
        input.read_exact(&mut pair)?;
        if unit(pair) == u16::from(b'\n') {
            break;
        }
        units.push(unit(pair));
    }
    Ok(Some(String::from_utf16(&units).map_err(|_| io::ErrorKind::InvalidData)?.into_bytes()))
}

/// Holds empty lines back until something else follows them.
fn without_empty_end<'a>(lines: impl Iterator<Item = io::Result<Vec<u8>>> + 'a) -> Lines<'a> {
    let mut held = 0;
    Box::new(lines.flat_map(move |line| {
        let is_empty = line.as_ref().is_ok_and(Vec::is_empty);
        held += usize::from(is_empty);
        let released = if is_empty { 0 } else { std::mem::take(&mut held) };
        (0..released).map(|_| Ok(Vec::new())).chain((!is_empty).then_some(line))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a byte at a time, as a pipe may deliver them.
    fn read(bytes: &[u8], format: Format) -> io::Result<Vec<Vec<u8>>> {
        read_lines(io::BufReader::with_capacity(1, bytes), format).collect()
    }

    /// In UTF-16, the character U+010A contains the byte of a line feed.
    #[test]
    fn lines_are_the_same_however_an_editor_saved_them() {
        let windows = "\u{feff}\u{10a}:🛫\r\n\r\nb\rc\r\n\r\n\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for saved in ["\u{10a}:🛫\n\nb\rc".into(), windows.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(read(&saved, Format::Text).unwrap(), ["\u{10a}:🛫", "", "b\rc"].map(str::as_bytes), "{saved:?}");
        }
    }

    #[test]
    fn lines_end_with_cr_in_a_text_without_line_feeds() {
        let utf16 = "\u{feff}a\r\rb".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [b"a\r\rb\r\r".to_vec(), utf16] {
            assert_eq!(read(&saved, Format::Text).unwrap(), ["a", "", "b"].map(str::as_bytes));
        }
        assert_eq!(read(b"\x08\r\x10", Format::Text).unwrap(), [b"\x08\r\x10"]);
    }

    #[test]
    fn raw_lines_keep_their_bytes() {
        assert_eq!(read(b"\xff\xfe\r\n\n", Format::Raw).unwrap(), [&b"\xff\xfe\r"[..], b""]);
    }

    #[test]
    fn broken_utf16_is_refused_with_its_line() {
        for broken in [&b"\xff\xfea\0\n\0b"[..], b"\xff\xfea\0\n\0\0\xd8"] {
            let error = read(broken, Format::Text).unwrap_err().to_string();
            assert!(error.starts_with("line 2 is not in UTF-16"), "{error}");
        }
    }
}
