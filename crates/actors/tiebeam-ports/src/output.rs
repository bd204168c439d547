use std::sync::{Arc, Mutex};

use tiebeam_world::lock;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::calls::Calls;
use crate::config::Redact;
use crate::deliveries::Deliveries;
use crate::failure::ProgramFailure;
use crate::observer::{OutputStream, PortObserver};
use crate::protocol::{Decoder, FrameError, Item, log_text};

/// Passes what a program writes to its callers, its receiver and the log.
pub(crate) struct Output {
    pub(crate) name: Arc<str>,
    pub(crate) os_pid: u32,
    pub(crate) calls: Arc<Calls>,
    pub(crate) deliveries: Option<Deliveries>,
    pub(crate) observer: PortObserver,
    pub(crate) redact: Redact,
    /// The latest line on standard error. It often says why a program has failed.
    pub(crate) last_error: Mutex<Option<String>>,
}

impl Output {
    /// Reads one stream to its end.
    ///
    /// # Errors
    /// Why the port must end.
    pub(crate) async fn read(
        &self,
        stream: OutputStream,
        mut pipe: impl AsyncRead + Unpin,
        mut decoder: Decoder,
    ) -> Result<(), ProgramFailure> {
        let redact = |error: FrameError| ProgramFailure::Protocol { redacted: (self.redact)(error.to_string()) };
        while pipe.read_buf(decoder.buffer()).await.map_err(ProgramFailure::Pipe)? > 0 {
            while let Some(item) = decoder.next().map_err(redact)? {
                self.pass_on(stream, item).await?;
            }
        }

        match decoder.finish() {
            Some(rest) => self.pass_on(stream, rest).await,
            None => Ok(()),
        }
    }

    async fn pass_on(&self, stream: OutputStream, item: Item) -> Result<(), ProgramFailure> {
        match (item, &self.deliveries) {
            (Item::Answer { id, result }, _) => {
                if !self.calls.answer(id, result) {
                    self.log(stream, format!("[an answer to call {id}, which is not in flight]"));
                }
            }
            (Item::Message(body), Some(deliveries)) => {
                deliveries.push(body).await.ok_or(ProgramFailure::ReceiverPanicked)?;
            }
            (Item::Message(body), None) => self.log(stream, log_text(&body)),
            (Item::Text(line), _) => self.log(stream, line),
        }
        // One read may hold thousands of lines.
        tokio::task::consume_budget().await;
        Ok(())
    }

    fn log(&self, stream: OutputStream, line: String) {
        let line = (self.redact)(line);
        // As a field, so that the log escapes control characters.
        tracing::info!(program = &*self.name, os_pid = self.os_pid, %stream, line, "output of a program");
        if stream == OutputStream::Stderr {
            *lock(&self.last_error) = Some(line.clone());
        }
        self.observer.record_line(stream, line);
    }
}
