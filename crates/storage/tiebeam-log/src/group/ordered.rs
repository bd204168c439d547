//! Lets a caller on the leader append a command before the previous one is committed, and keeps their order.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use openraft::errors::{Fatal, RaftError};
use openraft::impls::ProgressResponder;
use openraft::vote::RaftLeaderId;

use super::error::ProposeError;
use super::replica::Replica;
use super::status::Term;
use crate::message::COMMAND_BYTES_MAX;
use crate::progress::REQUEST_TIME_MAX;
use crate::type_config::{Command, RaftTypes, Vote};

/// How long the core may take to accept an entry, and a former leader to learn its outcome. Neither happens while the
/// disk has stalled, and another replica may lead by then.
const STALL_MAX: Duration = Duration::from_secs(2);

/// A command in the leader's log that may not be committed yet.
#[non_exhaustive]
pub struct Appended<'a> {
    /// The term of its entry. A later entry of this term is committed only if this one is.
    pub term: Term,
    /// The state machine's answer. After an error the command may still be committed.
    pub reply: BoxFuture<'a, Result<Bytes, ProposeError>>,
}

impl fmt::Debug for Appended<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Appended").field("term", &self.term).finish_non_exhaustive()
    }
}

/// The core has stalled or stopped, and may have appended the command.
struct Stalled;

/// Why it is unknown which of several commands are committed.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnknownOutcome {
    #[error("replica has stalled or stopped")]
    Stalled,
    #[error(transparent)]
    NoReply(ProposeError),
}

impl Replica {
    /// See [`Group::append`](crate::Group::append).
    pub(crate) fn append_command(&self, command: Bytes, in_term: Option<Term>) -> BoxFuture<'_, Option<Appended<'_>>> {
        self.try_append(command, in_term, STALL_MAX).map(|appended| appended.ok().flatten()).boxed()
    }

    /// See [`Group::append_patiently`](crate::Group::append_patiently).
    pub(crate) fn append_patiently(&self, command: Bytes, term: Term) -> BoxFuture<'_, Option<Appended<'_>>> {
        self.try_append(command, Some(term), REQUEST_TIME_MAX).map(|appended| appended.ok().flatten()).boxed()
    }

    /// Appends `commands` in their order and in one term, up to the first that is refused. Returns the replies to those
    /// before it.
    pub(super) async fn commit_all(&self, commands: Vec<Bytes>) -> Result<Vec<Bytes>, UnknownOutcome> {
        let mut term = None;
        let mut replies = Vec::new();
        for command in commands {
            let appended =
                self.try_append(command, term, STALL_MAX).await.map_err(|Stalled| UnknownOutcome::Stalled)?;
            let Some(appended) = appended else { break };
            term = Some(appended.term);
            replies.push(appended.reply);
        }
        try_join_all(replies).await.map_err(UnknownOutcome::NoReply)
    }

    /// Returns `None` if the command certainly wasn't appended.
    fn try_append(
        &self,
        command: Bytes,
        in_term: Option<Term>,
        stall_max: Duration,
    ) -> BoxFuture<'_, Result<Option<Appended<'_>>, Stalled>> {
        async move {
            let leadership = self.leadership();
            let is_usable = self.check_writes().is_ok() && !self.is_blocked();
            if leadership.leader != Some(self.parts.node) || !is_usable || command.len() > COMMAND_BYTES_MAX {
                return Ok(None);
            }

            let begun = tiebeam_world::now();
            let transport = &self.parts.transport;
            let prepared = self.shared.read().prepare(command, transport.cluster_version(), &transport.clock());
            let Ok(command) = prepared else { return Ok(None) };

            let (responder, mut outcome) = ProgressResponder::complete_only();
            let submit = async {
                self.wake_for_request().await.ok()?;
                let raft = self.raft().await.ok()?;
                // Only now, because the end of a hibernation begins a term.
                let term = in_term.unwrap_or_else(|| Term(self.leadership().term));
                let leader = Vote::new_committed(term.0, self.parts.node.0).leader_id().to_committed();
                raft.write(Command(command)).with_leader(leader).responder(responder).await.ok()?;
                // The core handles its requests in order, so after this one it has appended the entry or refused it.
                raft.with_raft_state(|_| ()).await.ok().map(|()| (raft, term))
            };
            let Ok(Some((raft, term))) = tiebeam_world::timeout(stall_max, submit).await else {
                tracing::debug!(group = %self.id, "core hasn't accepted a command: it has stalled or stopped");
                return Err(Stalled);
            };

            // A task that has used up its cooperative budget would not see a refusal.
            let early = tokio::task::unconstrained(&mut outcome).now_or_never();
            match early {
                Some(Err(_)) => return Err(Stalled),
                Some(Ok(Err(_))) => return Ok(None),
                Some(Ok(Ok(_))) | None => {}
            }

            let reply = async move {
                let outcome = match early {
                    Some(outcome) => outcome,
                    None => tokio::select! {
                        biased;
                        outcome = outcome => outcome,
                        () = self.deposed(term).then(|()| tiebeam_world::sleep(STALL_MAX)) => {
                            return Err(self.not_leader(None));
                        }
                    },
                };
                // The replica doesn't hibernate while this is held.
                drop(raft);
                let outcome = outcome.map_err(|_| self.stopped(&Fatal::<RaftTypes>::Stopped))?;
                let response = outcome.map_err(|error| self.propose_error(RaftError::APIError(error)))?;
                self.record_commit(begun);
                Ok(response.data.0)
            };
            Ok(Some(Appended { term, reply: reply.boxed() }))
        }
        .boxed()
    }
}
