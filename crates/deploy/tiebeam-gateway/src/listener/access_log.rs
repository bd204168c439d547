//! Writes a line of JSON for each request.
//!
//! A request only appends to a buffer, and one task writes that to the file. If the disk can't keep up, lines are
//! dropped and counted.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Request;
use http::header::{HOST, REFERER, USER_AGENT};
use http::{HeaderMap, HeaderName, StatusCode};
use serde::Serialize;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::Notify;

use crate::proxy::ERROR_HEADER;

/// The most bytes that wait for the disk. Further lines are dropped.
const BUFFER_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The pause between two writes, in which lines gather.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// For how long a lost line is a problem of the node.
const PROBLEM_DURATION: Duration = Duration::from_secs(60);

/// The status of a request whose client left before the answer, as in nginx.
const CLIENT_LEFT: u16 = 499;

/// The access log of a listener.
pub struct AccessLog {
    /// Held during a write, so that lines keep their order.
    output: Mutex<Output>,
    buffer: Mutex<Vec<u8>>,
    has_lines: Notify,
    lost_lines: AtomicU64,
    /// When a line was last lost, and why.
    last_loss: Mutex<Option<(Instant, String)>>,
}

enum Output {
    Stdout,
    File { path: PathBuf, file: File, bytes_max: u64 },
}

/// The line of a running request. It is written when this is dropped.
pub(super) struct LogEntry {
    log: Arc<AccessLog>,
    began: Instant,
    pub(super) line: Line,
}

#[derive(Serialize)]
pub(super) struct Line {
    time: String,
    client: IpAddr,
    scheme: &'static str,
    host: Option<String>,
    method: String,
    pub(super) target: String,
    status: u16,
    pub(super) bytes: u64,
    duration_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deployment: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    referer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_agent: Option<String>,
}

impl AccessLog {
    /// Appends to the file at `path`, or to standard output if that is `-`. A file that has `bytes_max` is renamed to
    /// `PATH.1`; with 0 it never is.
    ///
    /// # Errors
    /// If the file can't be opened.
    pub fn open(path: &Path, bytes_max: u64) -> io::Result<Self> {
        let output = if path == Path::new("-") {
            Output::Stdout
        } else {
            Output::File { path: path.to_owned(), file: open_file(path)?, bytes_max }
        };
        Ok(Self {
            output: Mutex::new(output),
            buffer: Mutex::default(),
            has_lines: Notify::new(),
            lost_lines: AtomicU64::new(0),
            last_loss: Mutex::default(),
        })
    }

    pub(super) fn begin(self: &Arc<Self>, request: &Request, client: IpAddr, scheme: &'static str) -> Box<LogEntry> {
        let uri = request.uri();
        let headers = request.headers();
        let line = Line {
            time: tiebeam_units::format_timestamp(tiebeam_world::wall_clock_ms()),
            client,
            scheme,
            // An authority may have a password before its host.
            host: uri.host().map(str::to_owned).or_else(|| text(headers, &HOST)),
            method: request.method().to_string(),
            target: uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
            status: CLIENT_LEFT,
            bytes: 0,
            duration_ms: 0.0,
            deployment: None,
            user: None,
            error: None,
            referer: text(headers, &REFERER),
            user_agent: text(headers, &USER_AGENT),
        };
        Box::new(LogEntry { log: Arc::clone(self), began: tiebeam_world::now(), line })
    }

    /// Writes lines as they come. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            self.flush().await;
            tiebeam_world::sleep(WRITE_INTERVAL).await;
            self.has_lines.notified().await;
        }
    }

    /// Writes the lines that wait, on another thread.
    pub(super) async fn flush(self: &Arc<Self>) {
        let log = Arc::clone(self);
        // After a panic, the next write continues.
        let _ = tiebeam_world::blocking(move || log.write_buffer()).await;
    }

    pub(super) fn lost_lines(&self) -> u64 {
        self.lost_lines.load(Ordering::Relaxed)
    }

    /// Returns why lines were lost, if some were a short time ago.
    pub(super) fn recent_loss(&self) -> Option<String> {
        let (at, reason) = lock(&self.last_loss).clone()?;
        (tiebeam_world::now().since(at) < PROBLEM_DURATION).then_some(reason)
    }

    fn append(&self, line: &[u8]) {
        let mut buffer = lock(&self.buffer);
        if buffer.len() + line.len() > BUFFER_BYTES_MAX {
            drop(buffer);
            return self.count_loss(1, "it is written too slowly".to_owned());
        }

        let is_first = buffer.is_empty();
        buffer.extend_from_slice(line);
        drop(buffer);
        if is_first {
            self.has_lines.notify_one();
        }
    }

    fn write_buffer(&self) {
        let mut output = lock(&self.output);
        let lines = std::mem::take(&mut *lock(&self.buffer));
        if !lines.is_empty()
            && let Err(error) = output.write(&lines)
        {
            tracing::debug!(%error, "lines of the access log are lost");
            self.count_loss(memchr::memchr_iter(b'\n', &lines).count(), error.to_string());
        }
    }

    fn count_loss(&self, lines: usize, reason: String) {
        self.lost_lines.fetch_add(lines as u64, Ordering::Relaxed);
        *lock(&self.last_loss) = Some((tiebeam_world::now(), reason));
    }
}

impl fmt::Debug for AccessLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessLog").finish_non_exhaustive()
    }
}

impl Output {
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let Self::File { path, file, bytes_max } = self else { return io::stdout().write_all(lines) };

        let open = file.metadata()?;
        // A tool such as logrotate has moved or deleted the file, so it needs no signal.
        let is_moved = !fs::metadata(&path).is_ok_and(|named| named.dev() == open.dev() && named.ino() == open.ino());
        let is_full = *bytes_max != 0 && open.len() >= *bytes_max;
        if is_full && !is_moved {
            fs::rename(&path, path.with_added_extension("1"))?;
        }
        if is_full || is_moved {
            *file = open_file(path)?;
        }
        file.write_all(lines)
    }
}

impl LogEntry {
    pub(super) fn set_answer(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.line.status = status.as_u16();
        self.line.error = text(headers, &HeaderName::from_static(ERROR_HEADER));
    }
}

impl Drop for LogEntry {
    fn drop(&mut self) {
        self.line.duration_ms = tiebeam_world::now().since(self.began).as_micros() as f64 / 1000.0;
        let mut line = serde_json::to_vec(&self.line).expect("a line has only texts and numbers");
        line.push(b'\n');
        self.log.append(&line);
    }
}

fn open_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o640).open(path)
}

fn text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(log: &AccessLog, line: &str) {
        log.append(line.as_bytes());
        log.write_buffer();
    }

    #[tokio::test(start_paused = true)]
    async fn request_whose_client_leaves_has_one_line_with_its_text_escaped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = Arc::new(AccessLog::open(file.path(), 0).unwrap());
        let request = Request::get("/a?b").header(HOST, "a.org").header(USER_AGENT, &b"\"\t\xff"[..]);
        let mut entry = log.begin(&request.body(().into()).unwrap(), [192, 0, 2, 1].into(), "https");
        entry.line.time = "T".to_owned();
        tiebeam_world::sleep(Duration::from_millis(5)).await;
        drop(entry);

        log.flush().await;
        let expected = concat!(
            r#"{"time":"T","client":"192.0.2.1","scheme":"https","host":"a.org","method":"GET","target":"/a?b","#,
            r#""status":499,"bytes":0,"duration_ms":5.0,"user_agent":"\"\t�"}"#,
            "\n",
        );
        assert_eq!(fs::read_to_string(file.path()).unwrap(), expected);
    }

    #[test]
    fn write_that_hangs_stalls_no_request_and_the_excess_is_counted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = AccessLog::open(file.path(), 0).unwrap();
        let hanging_write = lock(&log.output);
        for _ in 0..BUFFER_BYTES_MAX / 1024 + 3 {
            log.append(&[b'\n'; 1024]);
        }
        assert_eq!(log.lost_lines(), 3);
        assert_eq!(log.recent_loss().unwrap(), "it is written too slowly");

        drop(hanging_write);
        log.write_buffer();
        assert_eq!(file.path().metadata().unwrap().len(), BUFFER_BYTES_MAX as u64);
    }

    #[test]
    fn file_is_replaced_when_it_is_full_or_moved_and_a_failed_write_is_counted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("access.log");
        let log = AccessLog::open(&path, 4).unwrap();
        for line in ["a\n", "b\n", "c\n"] {
            write(&log, line);
        }
        fs::rename(&path, dir.path().join("moved")).unwrap();
        write(&log, "d\n");
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(["access.log.1", "moved", "access.log"].map(read), ["a\nb\n", "c\n", "d\n"]);

        drop(dir);
        write(&log, "e\nf\n");
        assert_eq!(log.lost_lines(), 2);
    }
}
