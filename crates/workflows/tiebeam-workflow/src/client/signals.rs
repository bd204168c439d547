//! Sends signals that may be repeated, and reads those that an instance hasn't taken.

use bytes::Bytes;
use tiebeam_wire::ClusterVersion;

use super::operate::reply_error;
use super::search::unexpected;
use super::{OperateError, Workflows};
use crate::command::{Command, Message, Refusal, Reply};
use crate::operation::{Operation, SendSignal};
use crate::search::{IndexAnswer, IndexQuery};
use crate::signal::UnreadSignal;

impl Workflows {
    /// As [`Workflows::signal`], but all signals of this name with the same `idempotency_key` count once. A repetition
    /// succeeds for as long as the instance is kept, even after its end. An instance that continues as new keeps a key
    /// for at least 24 hours. A replacement that inherits keys also knows those of the old instance's signals.
    ///
    /// Before cluster version 4, only an unfinished instance recognises a repetition, and only among its last 64
    /// messages.
    ///
    /// # Errors
    /// [`OperateError`], with [`Refusal::KeyReused`] if the first signal with this key had another payload.
    pub async fn signal_once(
        &self,
        id: &str,
        name: &str,
        payload: impl Into<Bytes>,
        idempotency_key: &str,
    ) -> Result<(), OperateError> {
        self.send_signal(id, name, payload.into(), Some(idempotency_key)).await
    }

    /// Returns the signals that an instance hasn't read, in the order of their arrival. A finished instance keeps
    /// them, and reads them if it is retried or redriven.
    ///
    /// # Errors
    /// [`OperateError`]; this needs cluster version 4.
    pub async fn unread_signals(&self, id: &str) -> Result<Vec<UnreadSignal>, OperateError> {
        let partition = self.partition_of(id);
        if self.cluster_version(partition).await? < ClusterVersion::V4 {
            return Err(reply_error(self, id, "asked for its signals", Reply::Refused(Refusal::NeedsVersion4)));
        }
        match self.query_index(partition, IndexQuery::Signals { id: id.to_owned() }).await? {
            IndexAnswer::Signals(signals) => signals.ok_or_else(|| OperateError::Unknown(id.to_owned())),
            other => Err(unexpected(partition, &other).into()),
        }
    }

    /// Sends a signal to the instance `id` or, if that was replaced, to its replacement.
    pub(super) async fn send_signal(
        &self,
        id: &str,
        name: &str,
        payload: Bytes,
        key: Option<&str>,
    ) -> Result<(), OperateError> {
        let may_be_known = key.is_some() && self.has_version_5(id).await?;
        let mut id = if may_be_known { self.first_with_same_keys(id).await? } else { id.to_owned() };
        loop {
            let sent = self.send_signal_to(&id, name, payload.clone(), key).await;
            if !matches!(sent, Err(OperateError::Status { .. })) {
                return sent;
            }

            // Each instance in the line may know the key.
            let Some(replacement) = self.replacement_of(&id).await? else { return sent };
            tracing::debug!(instance = id, by = replacement, signal = name, "signal is passed on to the replacement");
            id = replacement;
        }
    }

    async fn send_signal_to(
        &self,
        id: &str,
        name: &str,
        payload: Bytes,
        key: Option<&str>,
    ) -> Result<(), OperateError> {
        let partition = self.partition_of(id);
        let message_id = match key {
            Some(key) => message_id([name.as_bytes(), key.as_bytes(), &payload]),
            None => tiebeam_world::random(),
        };
        let sent_ms = self.timestamp_ms(partition).await?;
        let signal = Operation::Signal(SendSignal {
            id: id.to_owned(),
            message_id,
            name: name.to_owned(),
            payload: payload.clone(),
            key: key.map(str::to_owned),
            sent_ms,
        });

        let mut reply = self.operate(partition, signal).await?;
        if reply == Reply::Refused(Refusal::NeedsVersion4) {
            let message = Message::Signal { name: name.to_owned(), payload };
            reply = self.propose(partition, &Command::Send { id: id.to_owned(), message_id, message }).await?;
        }

        match reply {
            Reply::Sent => Ok(()),
            other => Err(reply_error(self, id, "signalled", other)),
        }
    }
}

/// Derives the id of a message with FNV-1a, which gives the same result on every node and in every version.
fn message_id(parts: [&[u8]; 3]) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for part in parts {
        // No text contains the separator.
        for byte in part.iter().chain(&[u8::MAX]) {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
    hash
}
