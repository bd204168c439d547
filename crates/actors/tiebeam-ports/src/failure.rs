use std::io;
use std::time::Duration;

use tiebeam_world::TaskError;

/// The reason why a port kills its program. The text is a sentence without its subject: the port's exit reason puts the
/// program's name before it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramFailure {
    #[error("could not be read: {0}")]
    Pipe(io::Error),
    /// The task that reads the program's output has ended without a result.
    #[error("could not be read: {0}")]
    ReaderTask(TaskError),
    /// The program has broken the protocol. The decoder's error quotes its output, so only its redacted text is kept.
    #[error("{redacted}")]
    Protocol { redacted: String },
    #[error("sent a message, but its receiver has panicked")]
    ReceiverPanicked,
    #[error("has ended and left processes in the background, which were killed; it must stay in the foreground")]
    Daemon,
    #[error("was blocked for {hang_timeout:?} by the receiver of its messages, which may be waiting for the port")]
    Blocked { hang_timeout: Duration },
    #[error("answered nothing for {hang_timeout:?} after a caller gave up: it hangs, or doesn't flush its output")]
    Hung { hang_timeout: Duration },
}
