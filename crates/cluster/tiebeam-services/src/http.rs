//! The part of HTTP/1.1 (RFC 9112) that a health check needs: a GET request, and the status line of the response.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The maximum size of a status line in bytes; the rest of the response isn't read.
const LINE_BYTES_MAX: usize = 256;

/// Describes why a server gave no status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error("answer has no status line")]
    NoStatusLine,
    #[error("answer is not HTTP/1")]
    NotHttp,
}

/// Requests `path` and returns the status. The caller limits the time.
pub(crate) async fn status(address: SocketAddr, host: &str, path: &str) -> Result<u16, StatusError> {
    let mut stream = TcpStream::connect(address).await?;
    let request = request(host, path);
    stream.write_all(request.as_bytes()).await?;

    let mut line = Vec::with_capacity(LINE_BYTES_MAX);
    let mut chunk = [0; LINE_BYTES_MAX];
    while !line.contains(&b'\n') {
        let room = LINE_BYTES_MAX - line.len();
        let size = stream.read(&mut chunk[..room]).await?;
        // This also ends the loop when the buffer is full, because a read into an empty slice returns 0.
        if size == 0 {
            return Err(StatusError::NoStatusLine);
        }
        line.extend_from_slice(&chunk[..size]);
    }

    parse(&line).ok_or(StatusError::NotHttp)
}

fn request(host: &str, path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: tiebeam\r\nAccept: */*\r\nConnection: close\r\n\r\n")
}

/// Returns whether `text` is safe in a request line or header: it contains nothing that could end the line or start
/// another request.
pub(crate) fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Parses `HTTP/1.x SSS`.
fn parse(line: &[u8]) -> Option<u16> {
    let rest = line.strip_prefix(b"HTTP/1.")?;
    let (minor, rest) = rest.split_first()?;
    let digits = rest.strip_prefix(b" ")?.get(..3)?;
    let ends = rest.get(4).is_some_and(|after| b" \r\n".contains(after));
    let is_status = minor.is_ascii_digit() && digits.iter().all(u8::is_ascii_digit) && ends;
    is_status.then(|| digits.iter().fold(0, |number, digit| number * 10 + u16::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_lines_are_read_and_nothing_else_is() {
        let read = |line: &str| parse(line.as_bytes());
        assert_eq!(read("HTTP/1.1 200 OK\r\n"), Some(200));
        assert_eq!(read("HTTP/1.0 503\r\n"), Some(503));
        assert_eq!(read("HTTP/1.1 204 \n"), Some(204));
        for line in
            ["HTTP/2 200 OK\r\n", "HTTP/1.1 20\r\n", "HTTP/1.1  200\r\n", "HTTP/1.1 2000\r\n", "SSH-2.0\r\n", "\n"]
        {
            assert_eq!(read(line), None, "{line:?}");
        }
    }

    /// A path with a line break could inject headers or another request.
    #[test]
    fn text_that_could_end_a_request_line_is_refused() {
        assert!(is_plain("/health?deep=1") && is_plain("node-1:80"));
        assert!(!is_plain("/a b") && !is_plain("/a\r\nX: y") && !is_plain("") && !is_plain("/ä"));
    }
}
