//! The output of a container, across its restarts.

use std::collections::VecDeque;
use std::sync::Mutex;

use futures::StreamExt;
use futures::stream::BoxStream;
use tiebeam_world::lock;
use tokio::sync::broadcast;

/// How many lines are kept, and how far a subscriber may lag. The oldest are dropped.
pub(crate) const LINES_MAX: usize = 1024;
/// The longest line of output, in bytes. The rest is cut off.
const LINE_BYTES_MAX: usize = 4096;

/// One line of a container's output.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogLine {
    /// Where the container wrote it.
    pub stream: LogStream,
    /// The text without its line end, cut after 4 KiB. The engine splits lines of more than 16 KiB.
    pub text: String,
}

/// An output stream of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

pub(crate) type Redact = Box<dyn Fn(String) -> String + Send>;

pub(crate) struct Logs {
    pub(crate) redact: Mutex<Redact>,
    recent: Mutex<VecDeque<LogLine>>,
    subscribers: broadcast::Sender<LogLine>,
}

impl Logs {
    pub(crate) fn new() -> Self {
        let redact: Mutex<Redact> = Mutex::new(Box::new(std::convert::identity));
        Self { redact, recent: Mutex::default(), subscribers: broadcast::Sender::new(LINES_MAX) }
    }

    pub(crate) fn push(&self, container: &str, stream: LogStream, text: &str) {
        let text = lock(&self.redact)(text.trim_end_matches(['\n', '\r']).to_owned());
        let text = &text[..text.floor_char_boundary(LINE_BYTES_MAX)];
        tracing::info!(container, ?stream, text, "container wrote");
        let line = LogLine { stream, text: text.to_owned() };
        let mut recent = lock(&self.recent);
        if recent.len() == LINES_MAX {
            recent.pop_front();
        }
        recent.push_back(line.clone());
        // Fails if nobody subscribes.
        let _ = self.subscribers.send(line);
    }

    pub(crate) fn recent(&self) -> Vec<LogLine> {
        lock(&self.recent).iter().cloned().collect()
    }

    pub(crate) fn subscribe(&self) -> BoxStream<'static, LogLine> {
        let next = |mut lines: broadcast::Receiver<LogLine>| async move {
            loop {
                match lines.recv().await {
                    Ok(line) => return Some((line, lines)),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        };
        futures::stream::unfold(self.subscribers.subscribe(), next).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn buffer_and_slow_subscriber_keep_the_newest_lines() {
        let logs = Logs::new();
        let subscriber = logs.subscribe();
        (0..10 * LINES_MAX).for_each(|n| logs.push("web", LogStream::Stdout, &format!("{n}\r\n")));
        let recent = logs.recent();
        drop(logs);
        assert_eq!((recent.len(), recent[0].text.as_str()), (LINES_MAX, "9216"));
        assert_eq!(subscriber.collect::<Vec<_>>().await, recent);
    }

    #[test]
    fn line_is_redacted_before_it_is_cut() {
        let spec = crate::Docker::local("shop").container("web", "web:1").redact(|line| line.replace("sesame", "?"));
        let handle = spec.handle();
        let filler = "x".repeat(LINE_BYTES_MAX - 3);
        handle.0.logs.push("web", LogStream::Stderr, &format!("{filler}sesame"));
        assert_eq!(handle.logs()[0].text, format!("{filler}?"));
    }

    #[test]
    fn long_line_is_cut_between_characters() {
        let logs = Logs::new();
        logs.push("web", LogStream::Stderr, &"€".repeat(LINE_BYTES_MAX));
        assert_eq!(logs.recent()[0].text, "€".repeat(LINE_BYTES_MAX / 3));
    }
}
