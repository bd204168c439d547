//! Writes log lines to standard error.
//!
//! The reader of these lines may disconnect, fall behind, or run out of disk space. The node then continues: it drops
//! and counts the lines that can't be written, and reports their number when it can write again.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use tiebeam_api::LogLevel;
use tiebeam_world::lock;

use super::line;

/// The largest write to a pipe that is ready. Larger ones could block (pipe(7), `PIPE_BUF`).
const PIECE_BYTES_MAX: usize = 4096;

/// How long a line waits for a slow reader. Every thread that logs waits with it.
const WRITE_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };

/// After a line was dropped, lines don't wait for the reader until this many were written without waiting.
const LINES_BEFORE_WAITING: u32 = 100;

static LINES: Lines = Lines::new();

/// Whether lines are written as JSON.
static IS_JSON: AtomicBool = AtomicBool::new(false);

pub(super) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

pub(super) fn use_json() {
    IS_JSON.store(true, Ordering::Relaxed);
}

/// Writes a line that ends with a line feed.
pub(super) fn write(line: &[u8]) {
    LINES.write(&mut io::stderr(), line);
}

/// Returns the number of lines dropped since the process started.
pub(crate) fn dropped_lines() -> u64 {
    LINES.dropped.load(Ordering::Relaxed)
}

/// Writes complete lines or drops them. It never fails, and waits at most [`WRITE_TIMEOUT`] for the reader of a pipe,
/// socket or terminal.
struct Lines {
    dropped: AtomicU64,
    state: Mutex<State>,
}

struct State {
    /// The number of dropped lines that were not reported yet.
    unreported: u64,
    /// Whether the last write ended in the middle of a line.
    is_cut: bool,
    /// The number of lines written since one was dropped.
    written: u32,
}

impl Lines {
    const fn new() -> Self {
        let state = State { unreported: 0, is_cut: false, written: LINES_BEFORE_WAITING };
        Self { dropped: AtomicU64::new(0), state: Mutex::new(state) }
    }

    fn write(&self, out: &mut (impl Write + AsFd), line: &[u8]) {
        // Write one line at a time, since a ready pipe may have space for only one.
        let mut state = lock(&self.state);
        if state.unreported > 0 {
            let end = if state.is_cut { "\n" } else { "" };
            let mut notice = format!("{} log lines that could not be written were dropped here", state.unreported);
            if is_json() {
                notice = line::to_json(&line::new(LogLevel::Warn, module_path!(), notice));
            }
            let notice = format!("{end}{notice}\n");
            match write_all(out, notice.as_bytes(), false) {
                Ok(()) => {
                    state.unreported = 0;
                    state.is_cut = false;
                }
                Err(written) => state.is_cut |= written > 0,
            }
        }

        let may_wait = state.written >= LINES_BEFORE_WAITING;
        let result = if state.unreported > 0 { Err(0) } else { write_all(out, line, may_wait) };
        match result {
            Ok(()) => state.written = state.written.saturating_add(1),
            Err(written) => {
                state.unreported += 1;
                state.is_cut |= written > 0;
                state.written = 0;
                self.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Writes `bytes`. If not all can be written, returns the number of bytes written as an error.
fn write_all(out: &mut (impl Write + AsFd), bytes: &[u8], may_wait: bool) -> Result<(), usize> {
    let timeout = if may_wait { WRITE_TIMEOUT } else { Timespec { tv_sec: 0, tv_nsec: 0 } };
    let mut written = 0;
    while written < bytes.len() {
        let piece = &bytes[written..bytes.len().min(written + PIECE_BYTES_MAX)];
        // If the reader has closed the pipe, `poll` reports it as ready and the write fails.
        let is_ready = retry_on_intr(|| poll(&mut [PollFd::new(&*out, PollFlags::OUT)], Some(&timeout)));
        if !is_ready.is_ok_and(|ready| ready > 0) {
            return Err(written);
        }
        match out.write(piece) {
            Ok(0) | Err(_) => return Err(written),
            Ok(count) => written += count,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    /// Fails if a slow reader blocks the node, or if the number of missing lines isn't reported.
    #[test]
    fn lines_that_are_not_read_are_dropped_and_counted() {
        let lines = Lines::new();
        let (mut reader, mut writer) = io::pipe().expect("a file descriptor is available");
        let line = [&[b'x'; 999][..], b"\n"].concat();
        // More than fits into a pipe.
        (0..200).for_each(|_| lines.write(&mut writer, &line));
        let dropped = lines.dropped.load(Ordering::Relaxed);
        assert!((1..200).contains(&dropped), "{dropped}");

        let mut received = vec![0; (200 - usize::try_from(dropped).expect("it is small")) * line.len()];
        reader.read_exact(&mut received).expect("they were written");
        assert!(received.chunks(line.len()).all(|received| received == line));
        lines.write(&mut writer, b"next\n");
        drop(writer);
        let mut rest = String::new();
        reader.read_to_string(&mut rest).expect("it is text");
        let notice = format!("{dropped} log lines that could not be written were dropped here\nnext\n");
        assert_eq!(rest.trim_start_matches(['x', '\n']), notice);
    }

    /// Fails if the node ends because the reader of its log has closed the pipe.
    #[test]
    fn lines_without_a_reader_are_dropped() {
        let lines = Lines::new();
        let (reader, mut writer) = io::pipe().expect("a file descriptor is available");
        drop(reader);
        (0..3).for_each(|_| lines.write(&mut writer, b"line\n"));
        let mut full = std::fs::File::options().write(true).open("/dev/full").expect("every Linux has it");
        lines.write(&mut full, b"line\n");
        assert_eq!(lines.dropped.load(Ordering::Relaxed), 4);
    }
}
