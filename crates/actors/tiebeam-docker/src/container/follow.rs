//! Copies a container's output to its handle and to the log.

use bollard::container::LogOutput;
use bollard::query_parameters::LogsOptions;
use futures::StreamExt;

use crate::engine::RETRY_PAUSE;
use crate::handle::{ContainerHandle, Running};
use crate::logs::{LINES_MAX, LogStream};

/// The time of the newest line of one stream, and the number of lines with that time.
/// The parts of a long line share one time.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The engine writes times in UTC with a fixed width, so they sort as text.
    time: String,
    count: usize,
}

/// Returns when the container has ended and its output is read. After a lost connection it reads the last lines again,
/// and skips those that it has seen.
pub(super) async fn follow_output(ContainerHandle(shared): ContainerHandle, running: Running) {
    let mut tail = if running.is_adopted { LINES_MAX.to_string() } else { "all".to_owned() };
    let mut copied = [Position::default(), Position::default()];
    let mut has_ended = false;

    loop {
        if let Ok(client) = shared.engine.client().await {
            let options =
                LogsOptions { follow: true, stdout: true, stderr: true, timestamps: true, tail, since: 0, until: 0 };
            let mut output = client.logs(&running.id, Some(options)).boxed();
            let mut read = [Position::default(), Position::default()];

            while let Some(Ok(entry)) = output.next().await {
                let stream =
                    if matches!(entry, LogOutput::StdErr { .. }) { LogStream::Stderr } else { LogStream::Stdout };
                let entry = entry.to_string();
                let Some((time, text)) = entry.split_once(' ') else { continue };

                let read = &mut read[stream as usize];
                let copied = &mut copied[stream as usize];
                if time > read.time.as_str() {
                    *read = Position { time: time.to_owned(), count: 0 };
                }
                read.count += 1;
                if read > copied {
                    copied.clone_from(read);
                    shared.logs.push(&shared.name, stream, text);
                }
            }
            tail = LINES_MAX.to_string();
        }

        if has_ended {
            return;
        }
        // One more pass follows the end, because the engine may close the stream before it has sent the last lines.
        let state = shared.engine.inspect(&running.id).await.map(|found| found.and_then(|found| found.state));
        has_ended = state.is_ok_and(|state| state.is_none_or(|state| state.running != Some(true)));
        if !has_ended {
            tracing::debug!(container = shared.name, "output of a container broke off, following it again");
            tiebeam_world::sleep(RETRY_PAUSE).await;
        }
    }
}
