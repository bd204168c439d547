//! Connects a partition to its replicated log.

use bytes::Bytes;
use tiebeam_log::{RestoreError, StateMachine, StoredState, UnknownCommand};
use tiebeam_state_store::Store;
use tiebeam_wire::ClusterVersion;
use tiebeam_wire::codec::DecodeError;

use super::checks::size_refusal;
use super::dump::{self, Dump, DumpReader};
use super::instances::Instances;
use super::{Partition, RestoreCommand, RestoreReply, RestoreStep, actor_rows, peek_keys, snapshot};
use crate::command::{Command, LONG_REASON_VERSION, Refusal, Reply};
use crate::limits::{ERROR_BYTES_MAX, REASON_BYTES_MAX};
use crate::operation::{OPERATIONS_VERSION, Operation, V4_OPERATIONS_VERSION};
use crate::query::{Answer, Query};
use crate::search::{IndexAnswer, IndexQuery};
use crate::start_request::{self, StartRequest, StartResponse};

impl StateMachine for Partition {
    fn is_brief(&self) -> bool {
        true
    }

    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        self.try_apply(index, command).unwrap_or_else(|unknown| undecodable(unknown.0))
    }

    fn try_apply(&mut self, _index: u64, command: &Bytes) -> Result<Bytes, UnknownCommand> {
        self.export.expire();
        self.clear_peek_keys();
        if let Some(command) = RestoreCommand::decode(command) {
            return Ok(self.apply_restore(command).encode());
        }
        let reply = match command.first() {
            Some(&actor_rows::VERSION) => return Ok(self.apply_actor_batch(command).map(|()| Bytes::new())?),
            Some(&start_request::VERSION) => {
                return Ok(StartRequest::decode(command).map(|_| StartResponse::Declined.encode())?);
            }
            Some(&OPERATIONS_VERSION) => self.operate_all(Operation::decode_all(command)?),
            Some(&V4_OPERATIONS_VERSION) => {
                let operations = Operation::decode_all(command)?;
                self.has_version_4 = true;
                self.operate_all(operations)
            }
            Some(&LONG_REASON_VERSION) => self.execute_within(Command::decode(command)?, REASON_BYTES_MAX),
            _ => self.execute_within(Command::decode(command)?, ERROR_BYTES_MAX),
        };
        Ok(reply.encode())
    }

    fn admit(&self, command: &Bytes, version: ClusterVersion) -> Result<(), Bytes> {
        if self.own_entries.contains(command) {
            return Ok(());
        }
        if command.first() == Some(&start_request::VERSION) {
            StartRequest::decode(command).map_err(undecodable)?;
            return if version < ClusterVersion::V5 { Err(StartResponse::Declined.encode()) } else { Ok(()) };
        }

        if version < ClusterVersion::V3 {
            let decoded = Command::decode(command).map_err(undecodable)?;
            // The leader encodes commands again when it batches them, so their content counts as well as their version.
            if decoded.has_long_reason() || command.first() == Some(&LONG_REASON_VERSION) {
                // Clients of earlier releases know only this refusal.
                return Err(Reply::Refused(size_refusal("reason", decoded.reason_bytes(), 0, ERROR_BYTES_MAX)).encode());
            }
            // They can't decode that of an overloaded node either.
            return Ok(());
        }

        let refuse = |started: Vec<Option<&str>>| self.overload.refuse(&started, |id| self.status(id));
        let refused = if let Some(restore) = RestoreCommand::decode(command) {
            if matches!(restore.step, RestoreStep::ReleaseAndStart | RestoreStep::Release)
                && version < ClusterVersion::V5
            {
                return Err(RestoreReply::Invalid("this step needs cluster version 5".to_owned()).encode());
            }
            None
        } else if let Some(format @ (OPERATIONS_VERSION | V4_OPERATIONS_VERSION)) = command.first().copied() {
            let operations = Operation::decode_all(command).map_err(undecodable)?;
            let needs_version_4 = format == V4_OPERATIONS_VERSION || operations.iter().any(Operation::needs_version_4);
            if needs_version_4 && version < ClusterVersion::V4 {
                return Err(Reply::Refused(Refusal::NeedsVersion4).encode());
            }
            if operations.iter().any(Operation::needs_version_5) && version < ClusterVersion::V5 {
                // The leaders of earlier releases answer the same.
                return Err(Reply::Refused(Refusal::Undecodable("it needs cluster version 5".to_owned())).encode());
            }
            refuse(operations.iter().map(Operation::started_id).collect()).map(Reply::Batch)
        } else {
            match Command::decode(command).map_err(undecodable)? {
                Command::Batch(commands) => {
                    refuse(commands.iter().map(Command::started_id).collect()).map(Reply::Batch)
                }
                command => refuse(vec![command.started_id()]).and_then(|mut replies| replies.pop()),
            }
        };
        refused.map_or(Ok(()), |reply| Err(reply.encode()))
    }

    fn query(&self, request: &[u8]) -> Bytes {
        if let Some(answer) = self.answer_export(request) {
            return answer;
        }
        if self.is_loading() {
            return Self::new().query(request);
        }
        // After a failed read, an instance that exists would look like one that doesn't.
        let failure = || self.instances.store.failure().map(str::to_owned);
        if let Some(query) = IndexQuery::decode(request) {
            let answer = self.answer_index(query);
            return failure().map_or(answer, IndexAnswer::Refused).encode();
        }
        let answer =
            Query::decode(request).map_or_else(|error| Answer::Refused(error.to_string()), |query| self.answer(query));
        failure().map_or(answer, Answer::Refused).encode()
    }

    fn peek(&self, request: &[u8]) -> Option<Bytes> {
        match Query::decode(request) {
            Ok(query) if self.must_wait(&query) => None,
            _ => Some(self.query(request)),
        }
    }

    fn peek_version(&self) -> Option<u64> {
        Some(self.restores)
    }

    fn peek_key(&self, request: &[u8]) -> Option<u32> {
        peek_keys::of_query(&Query::decode(request).ok()?)
    }

    fn changed_peek_keys(&self) -> impl Iterator<Item = u32> {
        self.ended.iter().chain(&self.open_tasks.added).copied()
    }

    fn is_peeked(command: &[u8]) -> bool {
        // Only the leader reads the rows of actors.
        command.first() != Some(&actor_rows::VERSION)
    }

    fn stored(&self) -> Option<&dyn StoredState> {
        Some(self)
    }

    fn stored_mut(&mut self) -> Option<&mut dyn StoredState> {
        Some(self)
    }

    fn snapshot(&self) -> Vec<u8> {
        if self.is_stored() { Dump::default().next(self, usize::MAX) } else { snapshot::write(self) }
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let restored = if snapshot::first_version(snapshot) == Some(dump::VERSION) {
            let mut reader = DumpReader::default();
            let mut store = Store::default();
            reader.push(snapshot, &mut store)?;
            reader.finish(store)?
        } else {
            snapshot::read(snapshot, Instances::default())?
        };
        *self = Self { overload: self.overload.clone(), engine: self.engine.clone(), ..restored };
        Ok(())
    }
}

impl StoredState for Partition {
    fn store(&self) -> &Store {
        &self.instances.store
    }

    fn store_mut(&mut self) -> &mut Store {
        &mut self.instances.store
    }

    fn uses_files(&self) -> bool {
        self.is_stored()
    }

    fn head(&self) -> Vec<u8> {
        self.encode_head()
    }

    fn restore_head(&mut self, head: &[u8], store: Store) -> Result<(), RestoreError> {
        *self =
            Self { overload: self.overload.clone(), engine: self.engine.clone(), ..Self::decode_head(head, store)? };
        Ok(())
    }
}

/// Partitions are equal if their replicated state is, wherever its rows are.
impl PartialEq for Partition {
    fn eq(&self, other: &Self) -> bool {
        self.snapshot() == other.snapshot()
    }
}

impl Eq for Partition {}

fn undecodable(error: DecodeError) -> Bytes {
    Reply::Refused(Refusal::Undecodable(error.to_string())).encode()
}
