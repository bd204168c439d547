//! Percent-encodes the characters in the target of an HTTP/1 request that nginx accepts and hyper refuses.
//!
//! Scripts send `?q="a"` as it is. hyper answers 400 before a service sees the request, and has no option for that, so
//! the bytes are changed before it reads them. To find each target, this follows the framing of requests. Where hyper
//! could frame differently, it leaves the rest of the connection alone, so it never changes a header or a body.

use memchr::{memchr, memchr_iter};

/// How much of a line is kept. That is enough for each line that frames a request in the usual way.
const LINE_BYTES_MAX: usize = 40;

/// Finds the targets in the bytes that a client sends.
pub(super) struct TargetEncoder {
    part: Part,
    /// The body that the headers have announced so far.
    framing: Framing,
    line: [u8; LINE_BYTES_MAX],
    /// The length of the current line, of which `line` has the beginning.
    line_bytes: usize,
}

/// What the next byte belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Method,
    Path,
    Query,
    Headers,
    /// A body, with the number of bytes that are left.
    Body(u64),
    ChunkSize,
    /// A chunk and its line end.
    Chunk(u64),
    /// What follows the last chunk.
    Trailers,
    /// Another protocol, or an unusual framing.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Framing {
    None,
    Length(u64),
    Chunked,
}

impl TargetEncoder {
    pub(super) const fn new() -> Self {
        Self { part: Part::Method, framing: Framing::None, line: [0; LINE_BYTES_MAX], line_bytes: 0 }
    }

    /// Takes the next bytes of the connection. Returns their replacement, if they need one.
    pub(super) fn encode(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut encoded = Vec::new();
        let mut copied = 0;
        let mut at = 0;
        while at < bytes.len() && self.part != Part::Unknown {
            at += self.skip(&bytes[at..]);
            if let Some(byte) = bytes.get(at).filter(|byte| self.is_refused(**byte)) {
                encoded.extend_from_slice(&bytes[copied..at]);
                encoded.extend_from_slice(percent_encoding::percent_encode_byte(*byte).as_bytes());
                at += 1;
                copied = at;
            }
        }

        if copied == 0 {
            return None;
        }
        encoded.extend_from_slice(&bytes[copied..]);
        Some(encoded)
    }

    const fn is_refused(&self, byte: u8) -> bool {
        matches!((self.part, byte), (Part::Path, b'<' | b'>' | b'`') | (Part::Query, b'<' | b'>' | b'"'))
    }

    /// Advances to the end of a part or a line, or to a refused byte. Returns how many bytes it has passed.
    fn skip(&mut self, bytes: &[u8]) -> usize {
        match self.part {
            Part::Method => self.skip_method(bytes),
            Part::Path | Part::Query => self.skip_target(bytes),
            Part::Headers if self.line_bytes == 0 => {
                let plain = plain_header_bytes(bytes);
                plain + self.skip_line(&bytes[plain..])
            }
            Part::Headers | Part::ChunkSize | Part::Trailers => self.skip_line(bytes),
            Part::Body(left) | Part::Chunk(left) => {
                let passed = left.min(bytes.len() as u64);
                self.part = match (self.part, left - passed) {
                    (Part::Body(_), 0) => Part::Method,
                    (Part::Body(_), left) => Part::Body(left),
                    (_, 0) => Part::ChunkSize,
                    (_, left) => Part::Chunk(left),
                };
                passed as usize
            }
            Part::Unknown => bytes.len(),
        }
    }

    fn skip_method(&mut self, bytes: &[u8]) -> usize {
        let Some(end) = bytes.iter().position(|byte| *byte == b' ') else { return self.remember(bytes) };
        self.remember(&bytes[..end]);
        // `PRI` begins HTTP/2.
        self.part = if matches!(self.line(), b"PRI" | b"CONNECT") { Part::Unknown } else { Part::Path };
        self.line_bytes = 0;
        end + 1
    }

    /// Passes the version too, which has no refused byte.
    fn skip_target(&mut self, bytes: &[u8]) -> usize {
        for (at, byte) in bytes.iter().enumerate() {
            match byte {
                b'?' => self.part = Part::Query,
                b'\n' => {
                    self.part = Part::Headers;
                    return at + 1;
                }
                _ if self.is_refused(*byte) => return at,
                _ => {}
            }
        }
        bytes.len()
    }

    fn skip_line(&mut self, bytes: &[u8]) -> usize {
        let Some(end) = memchr(b'\n', bytes) else { return self.remember(bytes) };
        self.remember(&bytes[..end]);
        self.part = match self.part {
            Part::Headers => self.after_header(),
            Part::ChunkSize => self.after_chunk_size(),
            Part::Trailers if self.line() == b"\r" => Part::Method,
            _ => Part::Unknown,
        };
        self.line_bytes = 0;
        end + 1
    }

    fn after_header(&mut self) -> Part {
        let line = self.line();
        if matches!(line, b"" | b"\r") {
            return match std::mem::replace(&mut self.framing, Framing::None) {
                Framing::None | Framing::Length(0) => Part::Method,
                Framing::Length(bytes) => Part::Body(bytes),
                Framing::Chunked => Part::ChunkSize,
            };
        }

        let framing = if let Some(length) = value_of(line, b"content-length:") {
            number(length, 10).map(Framing::Length)
        } else if let Some(encoding) = value_of(line, b"transfer-encoding:") {
            encoding.eq_ignore_ascii_case(b"chunked").then_some(Framing::Chunked)
        } else if value_of(line, b"upgrade:").is_some() {
            None
        } else {
            return Part::Headers;
        };
        match framing {
            Some(framing) if self.framing == Framing::None && self.line_bytes <= LINE_BYTES_MAX => {
                self.framing = framing;
                Part::Headers
            }
            _ => Part::Unknown,
        }
    }

    fn after_chunk_size(&self) -> Part {
        match self.line().strip_suffix(b"\r").and_then(|size| number(size, 16)) {
            Some(0) => Part::Trailers,
            Some(bytes) => Part::Chunk(bytes.saturating_add(2)),
            None => Part::Unknown,
        }
    }

    /// Adds `bytes` to the current line, and returns their number.
    fn remember(&mut self, bytes: &[u8]) -> usize {
        let free = &mut self.line[self.line_bytes.min(LINE_BYTES_MAX)..];
        let kept = free.len().min(bytes.len());
        free[..kept].copy_from_slice(&bytes[..kept]);
        self.line_bytes = self.line_bytes.saturating_add(bytes.len());
        bytes.len()
    }

    fn line(&self) -> &[u8] {
        &self.line[..self.line_bytes.min(LINE_BYTES_MAX)]
    }
}

/// Returns the length of the first lines of `bytes` that are whole, and neither frame a request nor end its head. That
/// is most of a head, so this makes no copy.
fn plain_header_bytes(bytes: &[u8]) -> usize {
    let mut passed = 0;
    for end in memchr_iter(b'\n', bytes) {
        let Some(begin) = bytes[passed..end].first_chunk::<3>() else { break };
        if matches!(&begin.map(|byte| byte.to_ascii_lowercase()), b"con" | b"tra" | b"upg") {
            break;
        }
        passed = end + 1;
    }
    passed
}

fn value_of<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let (begin, value) = line.split_at_checked(name.len())?;
    begin.eq_ignore_ascii_case(name).then(|| value.trim_ascii())
}

fn number(digits: &[u8], radix: u32) -> Option<u64> {
    let digits = str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
    u64::from_str_radix(digits, radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RAW: &str = "GET /<`\">?q=\"<`>\" HTTP/1.1\r\nAccept: \"<a>\"\r\n\r\n";
    const ENCODED: &str = "GET /%3C%60\"%3E?q=%22%3C`%3E%22 HTTP/1.1\r\nAccept: \"<a>\"\r\n\r\n";

    /// The result must not depend on how the bytes are divided into reads.
    fn assert_becomes(sent: &str, expected: &str) {
        for read_bytes in 1..=sent.len() {
            let mut encoder = TargetEncoder::new();
            let reads = sent.as_bytes().chunks(read_bytes);
            let passed: Vec<u8> =
                reads.flat_map(|read| encoder.encode(read).unwrap_or_else(|| read.to_vec())).collect();
            assert_eq!(String::from_utf8(passed).unwrap(), expected, "reads of {read_bytes} bytes");
        }
    }

    #[test]
    fn each_target_is_encoded_but_no_body_that_looks_like_a_request() {
        let length = RAW.len();
        for before in [
            String::new(),
            "GET / HTTP/1.1\nContent-Length: 0\n\n\r\n".to_owned(),
            format!("POST / HTTP/1.1\r\ncontent-LENGTH:  {length} \r\nHost: a\r\n\r\n{RAW}"),
            format!("PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n\n\r\n{length:X}\r\n{RAW}\r\n0\r\n\r\n"),
        ] {
            assert_becomes(&format!("{before}{RAW}{before}{RAW}"), &format!("{before}{ENCODED}{before}{ENCODED}"));
        }
    }

    #[test]
    fn nothing_changes_after_another_protocol_or_an_unusual_framing() {
        let long_length = format!("POST / HTTP/1.1\r\nContent-Length: {:0>40}\r\n\r\n", 100);
        for before in [
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            "GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n",
            "POST / HTTP/1.1\r\nContent-Length: 0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            "POST / HTTP/1.1\r\nTransfer-Encoding: gzip, chunked\r\n\r\n",
            "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n40;a\r\n",
            "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nContent-Length: 1\r\n\r\n",
            &long_length,
        ] {
            let sent = format!("{before}{RAW}{RAW}");
            assert_becomes(&sent, &sent);
        }
    }
}
