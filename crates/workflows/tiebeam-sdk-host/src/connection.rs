//! Sends requests to a program, and matches its replies with them.
//!
//! A request needs neither a timer nor a task of its own, since a replay polls it where tokio has no timers.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use tiebeam_durable_code::json::shortened;
use tiebeam_world::{lock, now, sleep, timeout};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::io::{BufReader, BufWriter};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::error::SessionEnd;
use crate::limits::{HANG_TIMEOUT_MAX, LINE_BYTES_MAX, OPEN_REQUESTS_MAX};
use crate::protocol::manifest::Manifest;
use crate::protocol::turns::AttemptReply;
use crate::protocol::{Json, NodeLine, NodeMessage, ProgramLine, ProgramMessage, Request, VERSIONS};

const HELLO_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest pause between two pings.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// How long the program has to read the last line.
const LINGER: Duration = Duration::from_secs(1);

const BUFFER_BYTES: usize = 64 * 1024;

/// A stream to a program.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// Keeps the paused clock of a test from moving until its result is dropped, for at most the given real time.
pub(crate) type HoldClock = Box<dyn Fn(Duration) -> Box<dyn Send> + Send + Sync>;

/// Takes the notices of an attempt.
pub(crate) type NoticeSink = Arc<dyn Fn(&RawValue) + Send + Sync>;

/// The node's side of the connection to a program. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Connection(Arc<Shared>);

struct Shared {
    /// The lines to write. An empty one closes the stream.
    lines: mpsc::UnboundedSender<Vec<u8>>,
    requests: Mutex<Requests>,
    /// Counts the replies that show that the program's own thread gets on. Those of attempts don't.
    progress: AtomicU64,
    stop_request: Notify,
    end: watch::Sender<Option<SessionEnd>>,
    hold_clock: Option<HoldClock>,
}

#[derive(Default)]
struct Requests {
    last_id: u64,
    open: BTreeMap<u64, OpenRequest>,
}

struct OpenRequest {
    reply: oneshot::Sender<Json>,
    /// Set for an attempt.
    notices: Option<NoticeSink>,
}

/// The connection has ended. Whoever owns it learns why from [`Connection::ended`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ended;

/// Tells the program when an attempt is dropped before its reply.
struct AbortOnDrop<'a> {
    connection: &'a Connection,
    request: u64,
}

impl Connection {
    /// Serves `stream` in a task, until [`Connection::end`] or a fault of the program.
    pub(crate) fn open(stream: Box<dyn Stream>, hold_clock: Option<HoldClock>) -> Self {
        let (lines, queued) = mpsc::unbounded_channel();
        let connection = Self(Arc::new(Shared {
            lines,
            requests: Mutex::default(),
            progress: AtomicU64::new(0),
            stop_request: Notify::new(),
            end: watch::Sender::new(None),
            hold_clock,
        }));
        drop(tiebeam_world::spawn("sdk.connection", connection.clone().serve(stream, queued)));
        connection
    }

    /// Asks the program for its code. Ends the connection if that can't be used.
    pub(crate) async fn greet(&self) -> Result<Manifest, SessionEnd> {
        let hello = Request::Hello { versions: &VERSIONS };
        let manifest = match timeout(HELLO_TIMEOUT, self.ask::<Manifest>(&hello, "reply to hello")).await {
            Ok(Ok(manifest)) => manifest.check().map(|()| manifest),
            Ok(Err(Ended)) => Err(self.ended().await),
            Err(_) => Err(SessionEnd::Hung(HELLO_TIMEOUT)),
        };
        manifest.inspect_err(|end| _ = self.end(end.clone()))
    }

    /// Sends a request, and reads its reply. One that is no `T` ends the connection, and `what` names it then.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, request: &Request<'_>, what: &'static str) -> Result<T, Ended> {
        let _hold = self.0.hold_clock.as_ref().map(|hold| hold(HANG_TIMEOUT_MAX));
        let (_, reply) = self.send(request, None)?;
        self.read(reply, what).await
    }

    /// As [`Connection::ask`], for an attempt of a step or a compensation, which the engine drops after `time_limit`.
    pub(crate) async fn attempt(
        &self,
        request: &Request<'_>,
        notices: NoticeSink,
        time_limit: Duration,
    ) -> Result<AttemptReply, Ended> {
        let _hold = self.0.hold_clock.as_ref().map(|hold| hold(time_limit));
        let (request, reply) = self.send(request, Some(notices))?;
        let _abort = AbortOnDrop { connection: self, request };
        self.read(reply, "reply to an attempt").await
    }

    pub(crate) fn tell(&self, message: &NodeMessage<'_>) {
        // After the end, nobody needs the message.
        _ = self.0.lines.send(NodeLine::Message { message }.encode());
    }

    /// Ends the connection, unless it has ended already.
    pub(crate) fn end(&self, reason: SessionEnd) -> Ended {
        self.0.end.send_modify(|end| _ = end.get_or_insert(reason));
        // Dropped outside the lock, since a sink may hold the last reference to a run.
        let open = std::mem::take(&mut lock(&self.0.requests).open);
        drop(open);
        Ended
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.end.borrow().is_some()
    }

    /// Waits for the end of the connection, and returns its reason. Cancel safe.
    pub(crate) async fn ended(&self) -> SessionEnd {
        let mut end = self.0.end.subscribe();
        let reason = end.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.expect("`self` holds the sender")
    }

    /// Waits until the program asks to be stopped. Cancel safe.
    pub(crate) async fn stop_requested(&self) {
        self.0.stop_request.notified().await;
    }

    /// Pings the program, and ends the connection once it has answered nothing for `hang_timeout`.
    pub(crate) async fn watch_for_hang(&self, hang_timeout: Duration) -> Ended {
        let mut overtaken = None;
        loop {
            sleep(PING_INTERVAL.min(hang_timeout / 4)).await;

            let mut pong = pin!(self.ask::<IgnoredAny>(&Request::Ping {}, "reply to ping"));
            loop {
                // The ping may wait behind much other work, which is no hang.
                let progress = self.0.progress.load(Ordering::Relaxed);
                match timeout(hang_timeout, &mut pong).await {
                    Ok(Ok(IgnoredAny)) => break,
                    Ok(Err(ended)) => return ended,
                    Err(_) if self.0.progress.load(Ordering::Relaxed) > progress => {}
                    Err(_) => return self.end(SessionEnd::Hung(hang_timeout)),
                }
            }

            // A program that answers pings may still have forgotten a turn, whose instance would wait for ever.
            match (self.oldest_request(), overtaken) {
                (Some(id), Some((earlier, since))) if id == earlier => {
                    if now().since(since) > hang_timeout {
                        return self.end(SessionEnd::OutOfTurn(format!("request {id} is still open after later ones")));
                    }
                }
                (oldest, _) => overtaken = oldest.map(|id| (id, now())),
            }
        }
    }

    /// Returns the oldest open request that is no attempt.
    fn oldest_request(&self) -> Option<u64> {
        lock(&self.0.requests).open.iter().find(|(_, open)| open.notices.is_none()).map(|(id, _)| *id)
    }

    fn send(
        &self,
        request: &Request<'_>,
        notices: Option<NoticeSink>,
    ) -> Result<(u64, oneshot::Receiver<Json>), Ended> {
        let (reply, replied) = oneshot::channel();
        let mut requests = lock(&self.0.requests);
        if self.0.end.borrow().is_some() {
            return Err(Ended);
        }

        requests.last_id += 1;
        let id = requests.last_id;
        requests.open.insert(id, OpenRequest { reply, notices });
        let has_too_many = requests.open.len() > OPEN_REQUESTS_MAX;
        drop(requests);
        if has_too_many {
            return Err(self.end(SessionEnd::TooManyRequests));
        }

        self.0.lines.send(NodeLine::Request { id, request }.encode()).map_err(|_| Ended)?;
        Ok((id, replied))
    }

    async fn read<T: DeserializeOwned>(&self, reply: oneshot::Receiver<Json>, what: &'static str) -> Result<T, Ended> {
        let reply = reply.await.map_err(|_| Ended)?;
        serde_json::from_str(reply.get()).map_err(|error| self.end(SessionEnd::malformed(what, error)))
    }

    async fn serve(self, stream: Box<dyn Stream>, queued: mpsc::UnboundedReceiver<Vec<u8>>) {
        let (reader, writer) = tokio::io::split(stream);
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
        let mut writing = pin!(write_lines(BufWriter::with_capacity(BUFFER_BYTES, writer), queued));

        let reason = tokio::select! {
            biased;
            reason = self.ended() => reason,
            reason = self.read_lines(&mut reader) => reason,
            written = &mut writing => {
                self.end(written.err().map_or(SessionEnd::Closed, SessionEnd::from));
                return;
            }
        };
        self.end(reason.clone());
        tracing::debug!(%reason, "connection to a program ends");

        let is_failure = reason != SessionEnd::Stopped;
        self.tell(&NodeMessage::End { reason: &reason.to_string(), is_failure });
        _ = self.0.lines.send(Vec::new());
        // Closing a socket with unread input resets it, and the program would lose the last line.
        _ = timeout(LINGER, join(writing, tokio::io::copy_buf(&mut reader, &mut tokio::io::sink()))).await;
    }

    async fn read_lines(&self, reader: &mut (impl AsyncBufRead + Unpin)) -> SessionEnd {
        let mut line = Vec::new();
        loop {
            line.clear();
            line.shrink_to(BUFFER_BYTES);
            if let Err(error) = reader.take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line).await {
                return error.into();
            }

            if line.last() != Some(&b'\n') {
                return if line.len() > LINE_BYTES_MAX { SessionEnd::LineTooLong } else { SessionEnd::Closed };
            }
            if let Err(reason) = self.handle_line(&line) {
                return reason;
            }
            tiebeam_world::consume_budget().await;
        }
    }

    fn handle_line(&self, line: &[u8]) -> Result<(), SessionEnd> {
        match serde_json::from_slice(line).map_err(|error| SessionEnd::malformed("line", error))? {
            ProgramLine { id: Some(id), reply: Some(reply), error: None, message: None } => {
                self.handle_reply(id, reply)
            }
            ProgramLine { id: Some(_), reply: None, error: Some(error), message: None } => {
                Err(SessionEnd::GaveUp(shortened(error)))
            }
            ProgramLine { id: None, reply: None, error: None, message: Some(message) } => self.handle_message(message),
            _ => Err(SessionEnd::malformed("line", "expected an id with a reply or an error, or only a message")),
        }
    }

    fn handle_reply(&self, id: u64, reply: Json) -> Result<(), SessionEnd> {
        let open = lock(&self.0.requests).open.remove(&id);
        let open = open.ok_or_else(|| SessionEnd::OutOfTurn(format!("request {id} isn't open")))?;
        if open.notices.is_none() {
            self.0.progress.fetch_add(1, Ordering::Relaxed);
        }

        // Fails if the request was dropped meanwhile.
        _ = open.reply.send(reply);
        Ok(())
    }

    fn handle_message(&self, message: ProgramMessage) -> Result<(), SessionEnd> {
        match message {
            ProgramMessage::Stop {} => self.0.stop_request.notify_one(),
            ProgramMessage::Notice { request, value } => {
                let sink = lock(&self.0.requests).open.get(&request).and_then(|open| open.notices.clone());
                let sink =
                    sink.ok_or_else(|| SessionEnd::OutOfTurn(format!("request {request} is no open attempt")))?;
                sink(&value);
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("end", &*self.0.end.borrow()).finish_non_exhaustive()
    }
}

impl Drop for AbortOnDrop<'_> {
    fn drop(&mut self) {
        // The request stays open until the program answers, but its notices no longer count.
        let mut requests = lock(&self.connection.0.requests);
        let Some(open) = requests.open.get_mut(&self.request) else { return };
        let sink = open.notices.replace(Arc::new(|_| {}));
        drop(requests);

        drop(sink);
        self.connection.tell(&NodeMessage::Abort { request: self.request });
    }
}

/// Writes the lines that are queued at a time with one call of the system.
async fn write_lines(
    mut writer: impl AsyncWrite + Unpin,
    mut queued: mpsc::UnboundedReceiver<Vec<u8>>,
) -> std::io::Result<()> {
    while let Some(line) = queued.recv().await.filter(|line| !line.is_empty()) {
        writer.write_all(&line).await?;
        if queued.is_empty() {
            writer.flush().await?;
        }
    }
    writer.shutdown().await
}
