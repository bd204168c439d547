//! Answers requests of other nodes to a replica.

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_state_store::Download;
use tiebeam_storage::SnapshotDraft;
use tiebeam_wire::{NodeId, Role, codec};
use tiebeam_world::{blocking_io, error_chain, lock};
use tokio::sync::MutexGuard;

use super::append_order::End;
use super::error::ProposeError;
use super::majority::VoterSets;
use super::outdated::brings_up_to_date;
use super::refusal::{Refusal, SNAPSHOT_BYTES_MAX};
use super::replica::{LINEARIZE_TIMEOUT, Replica};
use crate::message::{GroupReply, Kind, SnapshotChunk, TO_LEAD, WIRE_VERSION};
use crate::progress::while_progressing;
use crate::raft_logging::filtered;
use crate::raft_wire::{AppendAnswer, Candidacy};
use crate::snapshot::{IncomingSnapshot, Snapshot, SnapshotData, openraft_snapshot};
use crate::store::{decode_append, to_disk};
use crate::transport::Asker;
use crate::type_config::{RaftTypes, Vote};

/// How long a leader waits for another node's proposal to commit, unless it is still sending entries to its followers.
/// It may still commit later.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a replica waits for an answer of the state machine. The client's timeout is longer.
const PEEK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a replica copies the external data of a snapshot before it answers. The leader's timeout is longer; it
/// sends its newest snapshot again, and the copy continues.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

impl Replica {
    /// Answers a request of another replica. The order of the arms matters: questions are answered even before this
    /// replica takes part, and votes, snapshots and transfers are refused while its disk hangs.
    pub(crate) async fn serve_raft(&self, kind: Kind, from: NodeId, body: &Bytes) -> Result<Bytes, Refusal> {
        self.parts.recovery.check_serving()?;
        if matches!(kind, Kind::Append | Kind::NextAppend | Kind::Vote | Kind::PreVote | Kind::SnapshotChunk) {
            self.refuse_earlier_group().await?;
        }

        let append = || decode_append(WIRE_VERSION, body).map_err(Refusal::Undecodable);
        match kind {
            Kind::HasLog => Ok(codec::encode(WIRE_VERSION, &!self.store().is_blank()).into()),
            Kind::Applied => Ok(codec::encode(WIRE_VERSION, &*self.shared.applied().borrow()).into()),
            Kind::IsAvailable if body == TO_LEAD && self.parts.rules.was_starved(tiebeam_world::now()) => {
                Ok(codec::encode(WIRE_VERSION, &false).into())
            }
            Kind::IsAvailable => Ok(codec::encode(WIRE_VERSION, &self.can_write()).into()),
            Kind::NeverHadLog => Ok(codec::encode(WIRE_VERSION, &self.never_had_log()).into()),
            Kind::HoldsFounding => Ok(codec::encode(WIRE_VERSION, &self.holds_founding()).into()),
            Kind::Voters => Ok(codec::encode(WIRE_VERSION, &self.voters()).into()),
            Kind::VoterSets => Ok(codec::encode(WIRE_VERSION, &VoterSets::of(&self.membership())).into()),
            Kind::AcceptFounding => Ok(codec::encode(WIRE_VERSION, &self.on_founding().await?).into()),
            _ if !self.takes_part() => Err(Refusal::NotMember),
            Kind::Quiesce => match self.agree_to_quiesce(decode_request(body)?) {
                // A refusal would keep the group active. The leader quiesces without a replica that fails.
                false if self.parts.wal.is_hung() => Err(Refusal::DiskHangs),
                agrees => Ok(codec::encode(WIRE_VERSION, &agrees).into()),
            },
            Kind::Wake => {
                let is_from_leader = self.leadership().leader == Some(from);
                if is_from_leader {
                    self.wake_alone("the leader has resumed");
                    // The leader's turn includes the start of this core, which its heartbeats have no time for.
                    self.raft().await?;
                } else {
                    self.wake("another replica has resumed");
                }
                Ok(codec::encode(WIRE_VERSION, &is_from_leader).into())
            }
            Kind::Append => self.serve_append(append()?, from).await,
            Kind::NextAppend => Box::pin(self.serve_next_append(append()?, from)).await,
            _ if self.parts.wal.is_hung() => Err(Refusal::DiskHangs),
            Kind::Vote => self.serve_candidate(kind, decode_request(body)?).await,
            // A quiesced replica got no heartbeats, so it can't tell whether there is a leader. If there is one, it
            // sends a heartbeat before the candidate asks again.
            Kind::PreVote if self.is_quiesced() => {
                self.wake("a candidate asks for a pre-vote");
                Err(Refusal::WasQuiesced)
            }
            Kind::PreVote => self.serve_candidate(kind, decode_request(body)?).await,
            Kind::SnapshotChunk => encode_answer(Box::pin(self.receive_chunk(decode_request(body)?)).await?),
            Kind::StoreFile => self.serve_store_file(decode_request(body)?).await,
            Kind::TransferLeader => {
                let raft = self.raft().await?;
                tracing::debug!(group = %self.id, %from, "leader announces a transfer of its leadership");
                let transfer = filtered(raft.handle_transfer_leader(decode_request(body)?));
                encode_answer(transfer.await.map_err(RaftError::Fatal))
            }
            _ => Err(Refusal::NotForRaft),
        }
    }

    /// Answers a request for a vote or, if `kind` says so, for a pre-vote.
    async fn serve_candidate(&self, kind: Kind, candidacy: Candidacy) -> Result<Bytes, Refusal> {
        let request = self.admit_candidate(candidacy.clone()).await?;

        let raft = self.raft().await?;
        let answer = match kind {
            Kind::PreVote => filtered(raft.pre_vote(request)).await,
            _ => filtered(raft.vote(request)).await,
        };

        if let Ok(response) = &answer {
            candidacy.log_answer(self.id, kind, self.parts.node, response);
        }
        encode_answer(answer)
    }

    /// Returns the request for the core, unless this replica knows a reason against the candidate that the core
    /// doesn't.
    async fn admit_candidate(&self, candidacy: Candidacy) -> Result<VoteRequest<RaftTypes>, Refusal> {
        self.check_join_point(&candidacy)?;
        let candidate = NodeId(candidacy.vote.leader_id().node_id);
        Box::pin(self.check_candidate(candidate, candidacy.last_log_id)).await?;

        let own_vote = self.store().vote()?;
        Ok(candidacy.into_request(own_vote))
    }

    fn can_write(&self) -> bool {
        let has_working_disk = !self.is_blocked() && !self.parts.rules.has_hung_disk.load(Ordering::Relaxed);
        self.takes_part() && self.leadership().stopped.is_none() && has_working_disk && !self.leaves_leading_to_others()
    }

    async fn serve_next_append(&self, append: AppendEntriesRequest<RaftTypes>, from: NodeId) -> Result<Bytes, Refusal> {
        if !self.append_order.wait_for_predecessor(&append).await {
            tracing::debug!(group = %self.id, %from, "predecessor of an append hasn't come in time");
        }

        // The node may have left its cluster meanwhile.
        self.parts.recovery.check_serving()?;
        self.serve_append(append, from).await
    }

    async fn serve_append(&self, append: AppendEntriesRequest<RaftTypes>, from: NodeId) -> Result<Bytes, Refusal> {
        if let Some(later) = self.later_vote_than(&append.vote) {
            tracing::debug!(group = %self.id, %from, "append refused: its leader is older than the join point");
            return encode_answer(Ok(AppendAnswer::HigherVote(later)));
        }

        let term = append.vote.leader_id().term;
        self.on_append(term, from);
        let entries = append.prev_log_id.into_iter().chain(append.entries.iter().map(|entry| entry.log_id));
        self.keep_committed(&append.vote, entries).await?;

        if let Some(committed) = append.leader_commit {
            lock(&self.commit_history).announce(term, committed.index().saturating_add(1));
        }

        // An answer would let the leader count on a replica that stores nothing, and appends would pile up.
        if self.parts.wal.is_hung() {
            return Err(Refusal::DiskHangs);
        }
        if !append.entries.is_empty() {
            // The entries would wait in memory.
            if let Some(blocked) = self.parts.wal.blocked() {
                return Err(Refusal::DiskBlocked(blocked));
            }
            self.wake_alone("the leader sends entries");
        }

        let raft = self.raft().await?;
        let is_complete = brings_up_to_date(&append);
        let result = self.append_order.submit(End::of(&append), raft.append_entries(append)).await;
        if is_complete && matches!(result, Ok(Ok(_))) {
            lock(&self.disk_check).on_up_to_date();
        }
        encode_answer(result.map(AppendAnswer::from))
    }

    pub(crate) async fn serve_group(&self, kind: Kind, asker: Asker, body: Bytes) -> Result<Bytes, Refusal> {
        self.parts.recovery.check_serving()?;

        // A follower that restores a snapshot holds its state's lock for long. Each request would take a thread.
        let is_installing = self.shared.is_installing.load(Ordering::Acquire);
        let reply = match kind {
            Kind::Propose if is_installing => GroupReply::NotLeader(self.leadership().leader),
            Kind::Peek if is_installing => GroupReply::Unavailable("replica installs a snapshot".to_owned()),
            Kind::Propose => {
                let reply = while_progressing(self.propose_or_batch(body), PROPOSE_TIMEOUT, || self.is_replicating());
                reply.await.unwrap_or_else(|| self.not_committed_in_time())
            }
            Kind::ProposeAll => Box::pin(self.propose_all(decode_request(&body)?)).await,
            Kind::Query => {
                let round = async { self.linearize(openraft::ReadPolicy::ReadIndex).await };
                let linear = self.read_rounds.confirm(round);
                match tiebeam_world::timeout(LINEARIZE_TIMEOUT, linear).await {
                    Ok(result) => reply_of(result.map(|()| self.shared.read().query(&body))),
                    Err(_) => {
                        tracing::debug!(group = %self.id, from = %asker.node, "read fails: no majority in time");
                        GroupReply::Unavailable("no quorum in time".to_owned())
                    }
                }
            }
            Kind::Peek if self.is_hung_follower() => GroupReply::Unavailable(Refusal::DiskHangs.to_string()),
            // Its empty state would keep the asker from looking for the replicas that have the data.
            Kind::Peek if self.awaits_keys() => GroupReply::Unavailable("replica has no data".to_owned()),
            Kind::Peek => {
                let peeked = tiebeam_world::timeout(PEEK_TIMEOUT, self.peek(&body)).await;
                peeked.unwrap_or(GroupReply::Nothing)
            }
            Kind::Remove if asker.role != Role::Core => {
                return Err(Refusal::NotFromCore { node: asker.node, role: asker.role });
            }
            // Boxed, so that these rare requests don't enlarge the future of every request.
            Kind::Remove => Box::pin(self.remove_member(asker.node)).await.into(),
            Kind::IsMember => reply_of(Box::pin(self.is_member(asker.node)).await),
            _ => return Err(Refusal::NotForGroup),
        };

        Ok(codec::encode(WIRE_VERSION, &reply).into())
    }

    /// Returns whether commands are only slow to commit: this replica sends entries, and a majority follows it.
    async fn is_replicating(&self) -> bool {
        let is_sending = self.parts.followers.is_sending() && !self.is_blocked();
        is_sending && self.linearize(openraft::ReadPolicy::ReadIndex).await.is_ok()
    }

    fn not_committed_in_time(&self) -> GroupReply {
        let blocked = self.parts.wal.blocked().map(|blocked| blocked.to_string());
        let reason = blocked.unwrap_or_else(|| "no quorum in time".to_owned());
        tracing::debug!(group = %self.id, reason, "command wasn't committed in time, but still may be");
        GroupReply::Unavailable(reason)
    }

    async fn propose_all(&self, commands: Vec<Bytes>) -> GroupReply {
        // They get as much time as they would have had one after the other.
        let timeout = PROPOSE_TIMEOUT.saturating_mul(u32::try_from(commands.len()).unwrap_or(u32::MAX));
        match while_progressing(self.commit_all(commands), timeout, || self.is_replicating()).await {
            Some(Ok(replies)) => GroupReply::Done(codec::encode(WIRE_VERSION, &replies).into()),
            Some(Err(unknown)) => GroupReply::Unavailable(unknown.to_string()),
            None => self.not_committed_in_time(),
        }
    }

    async fn propose_or_batch(&self, command: Bytes) -> GroupReply {
        let command = match self.interceptor.try_batch(command) {
            Ok(reply) => return reply.await.map_or_else(GroupReply::Unavailable, GroupReply::Done),
            Err(command) => command,
        };

        let sequence = self.wait_for_predecessor(&command).await;

        let transport = &self.parts.transport;
        let prepared = self.shared.read().prepare(command, transport.cluster_version(), &transport.clock());
        let command = match prepared {
            Ok(command) => command,
            // Only the leader refuses, because another replica may have an older program.
            Err(refusal) => match self.leadership().leader {
                Some(leader) if leader == self.parts.node => return GroupReply::Done(refusal),
                leader => return GroupReply::NotLeader(leader),
            },
        };

        match self.proposal_batcher.try_batch(command) {
            Ok(reply) => reply.await.map_or_else(GroupReply::Unavailable, GroupReply::Done),
            Err(command) => reply_of(self.propose_in_sequence(command, sequence).await),
        }
    }

    /// Waits until the state machine has an answer.
    async fn peek(&self, request: &[u8]) -> GroupReply {
        let mut changes = self.shared.answer_changes();
        let mut leadership = self.watch_leadership();
        let key = self.shared.read().peek_key(request);
        loop {
            // These come before the state is read, so that any later change wakes this task.
            changes.borrow_and_update();
            let woken = OptionFuture::from(key.map(|key| self.shared.peek_waiters.woken(key)));

            if let Some(reason) = self.leadership().stopped {
                return GroupReply::Unavailable(reason);
            }
            let answer = self.shared.read().peek(request);
            if let Some(answer) = answer {
                return GroupReply::Done(answer);
            }

            // This future keeps the replica and its disk in use, so it must end when the replica stops.
            tokio::select! {
                Some(()) = woken => {}
                _ = changes.changed() => {}
                _ = leadership.wait_for(|now| now.stopped.is_some()) => {}
            }
        }
    }

    /// Writes a chunk to the draft of a snapshot, and installs the snapshot after the last one. A chunk at offset 0
    /// begins a new draft. The inner result is Raft's answer to the leader.
    async fn receive_chunk(
        &self,
        chunk: SnapshotChunk,
    ) -> Result<Result<SnapshotResponse<RaftTypes>, RaftError<RaftTypes>>, Refusal> {
        if let Some(later) = self.later_vote_than(&chunk.vote) {
            return Ok(Ok(SnapshotResponse::new(later)));
        }
        if chunk.offset == 0 {
            self.check_snapshot(&chunk.vote, chunk.meta.last_log_id).await?;
            tracing::debug!(
                group = %self.id,
                leader = %chunk.vote,
                entries = chunk.meta.applied(),
                bytes = chunk.bytes_total,
                "receiving a snapshot"
            );
        }

        let mut incoming = self.turn_of(&chunk).await;
        // Notifying now covers every way out of this function. Later chunks wait for the lock that this one holds, so
        // they still see its outcome.
        self.chunk_turns.notify_waiters();
        if chunk.offset == 0 {
            if chunk.bytes_total > SNAPSHOT_BYTES_MAX {
                return Err(Refusal::SnapshotTooLarge { bytes: chunk.bytes_total });
            }
            // Dropped first, because it takes space on the disk.
            if let Some(earlier) = incoming.take() {
                discard(earlier.draft).await;
            }
        }

        // A late chunk of another snapshot leaves the draft alone.
        let partial = incoming.take_if(|partial| is_part_of(&chunk, partial));
        let received = partial.as_ref().map_or(0, |partial| partial.draft.len());
        if received != chunk.offset {
            return Err(Refusal::ChunkOutOfOrder { offset: chunk.offset, expected: received });
        }

        let snapshots = self.parts.snapshots.clone();
        let group = self.id;
        let meta = to_disk(&chunk.meta);
        let vote = chunk.vote;
        let data = chunk.data;
        let write = move || {
            let begun = partial.map_or_else(|| snapshots.begin(group, &meta), |partial| Ok(partial.draft));
            let written = begun.and_then(|mut draft| draft.write(&data).map(|()| draft));
            written.map_err(io::Error::other)
        };
        // After an error the leader starts again from the beginning, until there is space.
        let draft = blocking_io(write).await.map_err(Refusal::SnapshotNotStored)?;

        if draft.len() < chunk.bytes_total {
            *incoming = Some(IncomingSnapshot { vote, last_log_id: chunk.meta.last_log_id, draft });
            return Ok(Ok(SnapshotResponse::new(chunk.vote)));
        }

        let (draft, files) = self.fetch_external(draft, NodeId(vote.leader_id().node_id)).await?;
        drop(incoming);
        let snapshot = openraft_snapshot(&chunk.meta, SnapshotData::Received(draft));
        self.install(chunk.vote, snapshot, files).await
    }

    /// Locks the incoming snapshot once it has the chunks before `chunk`, which that may have overtaken. The leader
    /// cancels the wait if one of them fails.
    async fn turn_of(&self, chunk: &SnapshotChunk) -> MutexGuard<'_, Option<IncomingSnapshot>> {
        loop {
            let incoming = self.incoming.lock().await;
            let is_early =
                |partial: &IncomingSnapshot| is_part_of(chunk, partial) && partial.draft.len() < chunk.offset;
            if !incoming.as_ref().is_some_and(is_early) {
                return incoming;
            }

            let next_turn = self.chunk_turns.notified();
            drop(incoming);
            next_turn.await;
        }
    }

    /// Installs a received snapshot after the previous one, also if the leader has stopped waiting for that. Each holds
    /// a whole state, and `files` must stay until the core has installed theirs.
    async fn install(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        files: Vec<Download>,
    ) -> Result<Result<SnapshotResponse<RaftTypes>, RaftError<RaftTypes>>, Refusal> {
        let turn = Arc::clone(&self.installation).lock_owned().await;
        let raft = self.raft().await?;
        let installation = tiebeam_world::spawn("log.install", async move {
            let answer = filtered(raft.install_full_snapshot(vote, snapshot)).await;
            drop(files);
            drop(turn);
            answer.map_err(RaftError::Fatal)
        });
        installation.await.map_err(Refusal::SnapshotNotInstalled)
    }

    /// Copies the files that a received snapshot refers to, and returns the snapshot once they are complete. Those of a
    /// store must be kept until it is installed.
    async fn fetch_external(
        &self,
        draft: SnapshotDraft,
        leader: NodeId,
    ) -> Result<(SnapshotDraft, Vec<Download>), Refusal> {
        let external = self.shared.read().external();
        if external.is_none() && self.shared.files.get().is_none() {
            return Ok((draft, Vec::new()));
        }

        let (state, draft) = blocking_io(move || Ok((draft.data().map_err(io::Error::other)?, draft)))
            .await
            .map_err(|error| self.report_failed_copy(leader, error))?;

        let fetch = async {
            let files = self.download_store(&state, leader).await?;
            if let Some(external) = external {
                external.fetch(state.into(), leader).await?;
            }
            io::Result::Ok(files)
        };

        let refusal = match tiebeam_world::timeout(FETCH_TIMEOUT, fetch).await {
            Ok(Ok(files)) => return Ok((draft, files)),
            Ok(Err(error)) => self.report_failed_copy(leader, error),
            Err(_) => Refusal::SnapshotDataPending,
        };
        discard(draft).await;
        Err(refusal)
    }

    fn report_failed_copy(&self, leader: NodeId, cause: io::Error) -> Refusal {
        let error = error_chain(&cause);
        tracing::warn!(group = %self.id, %leader, error, "data of a snapshot can't be copied, trying again");
        Refusal::SnapshotDataNotCopied(cause)
    }
}

fn is_part_of(chunk: &SnapshotChunk, partial: &IncomingSnapshot) -> bool {
    chunk.vote == partial.vote && chunk.meta.last_log_id == partial.last_log_id
}

/// Drops `draft` on another thread, because that removes its file, and the disk may hang.
async fn discard(draft: SnapshotDraft) {
    // After a panic, the next start removes the file.
    let _ = tiebeam_world::blocking(move || drop(draft)).await;
}

impl From<ProposeError> for GroupReply {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader, .. } => Self::NotLeader(leader),
            ProposeError::TooLarge { .. } | ProposeError::Stopped { .. } => Self::Unavailable(error.to_string()),
        }
    }
}

fn reply_of(result: Result<Bytes, ProposeError>) -> GroupReply {
    result.map_or_else(GroupReply::from, GroupReply::Done)
}

fn decode_request<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    codec::decode(WIRE_VERSION, body).map_err(Refusal::Undecodable)
}

fn encode_answer<T: Serialize>(result: Result<T, RaftError<RaftTypes>>) -> Result<Bytes, Refusal> {
    // A stopped core doesn't send its fatal error, which concerns this node alone. The peer treats an error message as
    // unreachable.
    if let Err(RaftError::Fatal(fatal @ (Fatal::Panicked | Fatal::Stopped))) = &result {
        return Err(Refusal::CoreEnded(Box::new(fatal.clone())));
    }
    Ok(codec::encode(WIRE_VERSION, &result).into())
}
