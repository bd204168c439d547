//! Handles several produce requests of a connection at once, and answers them in their order.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use kafka_protocol::messages::ApiKey;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Connection, ConnectionError, principal, write};
use crate::api::{ApiError, Request};
use crate::broker::Broker;
use crate::frames::Frame;
use crate::produce::UnknownOffset;
use crate::sasl::Session;
use crate::turns::LastTurns;

/// How many produce requests of a connection are handled at once. A partition deduplicates only this many of a
/// producer's latest batches.
const CONCURRENT_PRODUCES_MAX: usize = tiebeam_topics::partition::RECENT_BATCHES;

/// The result of a request; nothing if its client wants no answer.
type Answer = Result<Option<Bytes>, ApiError>;

impl<R: AsyncRead + Unpin> Connection<R> {
    /// Answers `first` and the produce requests that follow it, several at a time, until none is left. Returns the
    /// request that has to be handled alone next, if there is one.
    pub(super) async fn produce_concurrently(
        &mut self,
        first: Frame,
        writer: &mut (impl AsyncWrite + Unpin),
        client: (IpAddr, &Session),
        broker: &Broker,
    ) -> Result<Option<Frame>, ConnectionError> {
        let mut running = FuturesOrdered::new();
        let mut last_turns = LastTurns::default();
        let mut next = Some(first);
        let mut alone = None;

        loop {
            match next.take().map(|frame| begin_produce(frame, &mut last_turns, client, self.unknown_offset, broker)) {
                Some(Ok(answer)) => running.push_back(answer),
                Some(Err(frame)) => alone = Some(frame),
                None => {}
            }

            let has_room = alone.is_none() && running.len() < CONCURRENT_PRODUCES_MAX;
            if has_room && !self.queue.is_empty() {
                next = self.queue.pop_front();
                continue;
            }

            let may_read = self.may_read_ahead();
            tokio::select! {
                biased;
                answer = running.next() => match answer {
                    Some(answer) => write_answers(writer, answer, &mut running).await?,
                    None => return Ok(alone),
                },
                read = self.frames.next(), if may_read => self.accept(read),
            }
        }
    }
}

/// Begins a produce request that may be handled beside others. Gives the frame back if it is another request,
/// or if its client has a quota, because throttling pauses between requests.
fn begin_produce<'a>(
    frame: Frame,
    last_turns: &mut LastTurns,
    (from, session): (IpAddr, &Session),
    unknown_offset: UnknownOffset,
    broker: &'a Broker,
) -> Result<BoxFuture<'a, Answer>, Frame> {
    let mut admit = || {
        if !frame.bytes.starts_with(&(ApiKey::Produce as i16).to_be_bytes()) {
            return None;
        }
        let mut request = Request::read(frame.bytes.clone()).ok()?;

        let policy = broker.rights.policy();
        if !policy.is_loaded() {
            return None;
        }
        let principal = principal(&policy, (from, session), broker)?;
        if broker.meter(&request, &principal.name).is_some() {
            return None;
        }

        request.turns = Arc::new(last_turns.enqueue(request.concurrent_partitions()?.into_iter()));
        request.unknown_offset = unknown_offset;
        Some((request, policy, principal))
    };
    let Some((request, policy, principal)) = admit() else { return Err(frame) };

    let host = format!("/{from}");
    broker.counters.count_request(request.key);
    Ok(Box::pin(async move {
        let answer = broker.answer_authorized(&request, &principal, &policy, &host).await;
        request.turns.finish().await;
        drop(frame);
        answer
    }))
}

/// Writes `first`, and the answers that become ready meanwhile. Running requests hold memory and locks that other
/// connections need, so they must not wait for a client that reads slowly.
async fn write_answers(
    writer: &mut (impl AsyncWrite + Unpin),
    first: Answer,
    running: &mut FuturesOrdered<BoxFuture<'_, Answer>>,
) -> Result<(), ConnectionError> {
    let mut ready = VecDeque::from([first]);
    while let Some(answer) = ready.pop_front() {
        let Some(answer) = answer? else { continue };
        let mut writing = pin!(write(writer, &answer));
        loop {
            tokio::select! {
                biased;
                written = &mut writing => break written?,
                Some(answer) = running.next() => ready.push_back(answer),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncReadExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn requests_go_on_while_the_client_reads_no_answer() {
        let (mut writer, mut client) = tokio::io::duplex(1);
        let (done, mut is_done) = oneshot::channel();
        let second = async {
            done.send(()).unwrap();
            Ok(Some(Bytes::from("second")))
        };
        let mut running = FuturesOrdered::from_iter([second.boxed()]);
        let mut writing = pin!(write_answers(&mut writer, Ok(Some(Bytes::from("first "))), &mut running));
        assert!(writing.as_mut().now_or_never().is_none());
        assert_eq!(is_done.try_recv(), Ok(()));

        let mut answers = [0; 12];
        let (written, read) = tokio::join!(writing, client.read_exact(&mut answers));
        assert!(written.is_ok() && read.is_ok());
        assert_eq!(&answers, b"first second");
    }
}
