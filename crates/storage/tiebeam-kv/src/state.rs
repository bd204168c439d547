//! The state machine of the key store. Each replica applies the same commands in the same order, so all reach the same
//! state without talking to each other.
//!
//! A written key takes this way:
//!
//! 1. `try_apply` decodes the committed entry.
//! 2. `commit_once` looks up the request's id in its session, because the client may have sent it twice.
//! 3. `commit` evaluates the comparisons, and applies the operations of one branch at a new revision.
//! 4. The changes enter the history, from which watches read them.
//!
//! Reads don't enter the log. `query` answers them on the leader, and `peek` on any replica.

mod epoch;

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_kv_client::message::{
    Command, CommandReply, Query, QueryReply, RequestId, SEQUENCE_WINDOW, VERSION, decode, encode,
};
use tiebeam_kv_client::{
    BeginEpoch, Change, Changes, Compare, EPOCH_QUERY, Epoch, EpochCause, Keys, LeaseId, Op, Pair, Revision, Test, Txn,
    TxnReply,
};
use tiebeam_log::{RestoreError, StateMachine, UnknownCommand};
use tiebeam_metrics::Scrape;
use tiebeam_wire::ClusterVersion;
use tiebeam_wire::codec;
use tiebeam_world::ClusterClock;

pub use self::epoch::EPOCH_GAP_MIN;
use crate::history::History;
use crate::leases::Leases;
use crate::paged::PagedMap;
use crate::sessions::{RequestStatus, Sessions};

/// The largest number of pairs in the answer to one list query.
const LIST_PAIRS_MAX: u32 = 1_000;
/// The size at which the answer to a list query is complete, in bytes.
const LIST_BYTES_TARGET: usize = 4 * 1024 * 1024;
/// The size of the pairs that a failed comparison returns, in bytes.
const CONFLICT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The capacity of a store in bytes, counting each key with 100 bytes of overhead. A full store accepts only deletions.
pub const STORE_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// What a key takes beside its name and value, in bytes.
const KEY_OVERHEAD_BYTES: usize = 100;

/// First byte of the snapshot of a store that has an epoch, which precedes the state.
const SNAPSHOT_WITH_EPOCH: u8 = 5;

/// More revisions than any store makes by its own changes. Before cluster version 4, revisions continue at its next
/// multiple after a recovery.
pub const REVISION_GAP: u64 = 1 << 40;

/// The state of a key store: a pure function of the commands applied to it. Clones share nearly all of their memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvState {
    /// Grows with each command that changes keys. All changes of one command share it.
    revision: Revision,
    keys: PagedMap<String, StoredValue>,
    /// The size of all keys and values with their overhead.
    bytes: u64,
    /// The recent changes, by revision, for watches.
    history: History,
    /// The leases that haven't ended, each with the keys that are deleted when it does.
    leases: Leases,
    /// The outcomes of each client's recent transactions, by which repetitions are recognised.
    sessions: Sessions,
    /// Changes when the cluster may have lost writes; `None` before cluster version 4. A snapshot has it before the
    /// other fields.
    #[serde(skip)]
    epoch: Option<Epoch>,
    /// Whether this replica begins the first epoch when it leads. It isn't replicated.
    #[serde(skip)]
    begins_epoch: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredValue {
    value: Bytes,
    /// The revision that last changed the key.
    revision: Revision,
    /// The revision that created the key. A new value keeps it; a deletion ends it.
    created: Revision,
    /// The lease whose end deletes the key.
    lease: Option<LeaseId>,
}

/// Why the operations of a transaction can't be applied to the present state.
#[derive(Debug, thiserror::Error)]
enum OpsRefusal {
    #[error("key {key:?} can't be attached to lease {lease}, which has ended or never existed")]
    NoLease { key: String, lease: LeaseId },
    #[error("store is full: {used_bytes} of {STORE_BYTES_MAX} bytes are used; delete keys")]
    Full { used_bytes: u64 },
}

impl StoredValue {
    fn pair(&self, key: &str) -> Pair {
        let Self { value, revision, created, lease } = self.clone();
        Pair { key: key.to_owned(), value, revision, created, lease }
    }

    /// Returns how much the key counts towards [`STORE_BYTES_MAX`].
    const fn bytes(&self, key: &str) -> u64 {
        (KEY_OVERHEAD_BYTES + key.len() + self.value.len()) as u64
    }
}

impl KvState {
    /// Applies the operations `then` of `txn` if all its comparisons hold, and otherwise those of `or_else`. An invalid
    /// transaction changes nothing.
    pub fn commit(&mut self, txn: &Txn) -> TxnReply {
        if let Err(error) = txn.validate() {
            return TxnReply::Invalid(error.to_string());
        }

        let all_hold = txn.compare.iter().all(|compare| self.holds(compare));
        let ops = if all_hold { &txn.then } else { &txn.or_else };
        if let Err(refusal) = self.check_ops(ops) {
            return TxnReply::Invalid(refusal.to_string());
        }

        if all_hold {
            self.apply_ops(ops);
            return TxnReply::Done(self.revision);
        }

        // The caller learns what the comparisons saw, not what `or_else` makes of it.
        let compared = self.compared_pairs(txn);
        self.apply_ops(ops);
        TxnReply::Conflict(compared)
    }

    /// Returns whether `compare` holds. A key that doesn't exist counts as changed and created at revision 0.
    fn holds(&self, compare: &Compare) -> bool {
        let stored = self.keys.get(&compare.key);
        match &compare.test {
            Test::Changed(revision) => stored.map(|stored| stored.revision).unwrap_or_default() == *revision,
            Test::Created(revision) => stored.map(|stored| stored.created).unwrap_or_default() == *revision,
            Test::Holds(value) => stored.is_some_and(|stored| stored.value == *value),
        }
    }

    /// Returns why the operations can't be applied, before any of them is.
    fn check_ops(&self, ops: &[Op]) -> Result<(), OpsRefusal> {
        let mut added_bytes = 0;
        for op in ops {
            let Op::Put { key, value, lease } = op else { continue };
            if let Some(lease) = lease.filter(|lease| !self.leases.contains(*lease)) {
                return Err(OpsRefusal::NoLease { key: key.clone(), lease });
            }
            added_bytes += (KEY_OVERHEAD_BYTES + key.len() + value.len()) as u64;
        }

        // A value that is replaced still counts here, so a full store can't replace a value by a larger one.
        if added_bytes > 0 && self.bytes + added_bytes > STORE_BYTES_MAX {
            return Err(OpsRefusal::Full { used_bytes: self.bytes });
        }
        Ok(())
    }

    /// Applies `ops` in order at the next revision, and records their changes. Without any, the revision stays.
    fn apply_ops(&mut self, ops: &[Op]) {
        if ops.is_empty() {
            return;
        }
        self.revision.0 += 1;

        let mut changes = Vec::new();
        for op in ops {
            match op {
                Op::Put { key, value, lease } => {
                    self.put(key, value.clone(), *lease);
                    changes.push(Change { key: key.clone(), value: Some(value.clone()), lease: *lease });
                }
                Op::Delete(keys) => {
                    let gone: Vec<String> = self.range(keys, "").map(|(key, _)| key.clone()).collect();
                    changes.extend(gone.into_iter().map(|key| self.remove(key)));
                }
            }
        }

        self.history.push(Changes { revision: self.revision, changes });
    }

    /// Sets `key` at the current revision, and attaches it to `lease` in place of its earlier one.
    fn put(&mut self, key: &str, value: Bytes, lease: Option<LeaseId>) {
        let revision = self.revision;
        let mut stored = StoredValue { value, revision, created: revision, lease };
        self.bytes += stored.bytes(key);

        if let Some(old) = self.keys.get(key) {
            stored.created = old.created;
            self.bytes -= old.bytes(key);
            if let Some(old_lease) = old.lease
                && Some(old_lease) != lease
            {
                self.leases.detach(old_lease, key);
            }
        }

        if let Some(lease) = lease {
            self.leases.attach(lease, key);
        }
        self.keys.insert(key.to_owned(), stored);
    }

    /// Deletes `key`, and returns the change for the history.
    fn remove(&mut self, key: String) -> Change {
        if let Some(stored) = self.keys.remove(&key) {
            self.bytes -= stored.bytes(&key);
            if let Some(lease) = stored.lease {
                self.leases.detach(lease, &key);
            }
        }
        Change { key, value: None, lease: None }
    }

    /// Ends leases, and deletes all keys attached to them at one revision.
    fn revoke_leases(&mut self, leases: &[LeaseId]) {
        let keys: Vec<String> = leases.iter().flat_map(|lease| self.leases.revoke(*lease)).collect();
        if !keys.is_empty() {
            self.revision.0 += 1;
            let changes = keys.into_iter().map(|key| self.remove(key)).collect();
            self.history.push(Changes { revision: self.revision, changes });
        }
    }

    /// Applies `txn` unless that already happened. A repetition gets the original outcome. `index` is the entry's.
    fn commit_once(&mut self, index: u64, id: RequestId, txn: &Txn) -> CommandReply {
        let reply = match self.sessions.lookup(index, id) {
            RequestStatus::New => self.commit(txn),
            RequestStatus::Committed(revision) => TxnReply::Done(revision),
            RequestStatus::Conflicted => TxnReply::Conflict(self.compared_pairs(txn)),
            RequestStatus::Expired => return CommandReply::SessionExpired,
            RequestStatus::BeyondWindow => {
                let RequestId { sequence, lowest_pending, .. } = id;
                TxnReply::Invalid(format!(
                    "request {sequence} is {SEQUENCE_WINDOW} or more above request {lowest_pending}, \
                     which has no answer yet"
                ))
            }
        };

        // An invalid transaction has changed nothing, so its repetition may be judged anew.
        match reply {
            TxnReply::Done(revision) => self.sessions.record(id, Some(revision)),
            TxnReply::Conflict(_) => self.sessions.record(id, None),
            TxnReply::Invalid(_) => {}
        }
        CommandReply::Txn(reply)
    }

    /// Returns the pairs that `txn` compares and that exist, as many as fit in an answer.
    fn compared_pairs(&self, txn: &Txn) -> Vec<Pair> {
        let mut bytes = 0;
        let fits = |pair: &Pair| {
            bytes += pair.key.len() + pair.value.len();
            bytes <= CONFLICT_BYTES_MAX
        };
        txn.compare.iter().filter_map(|compare| self.get(&compare.key)).take_while(fits).collect()
    }

    /// Returns the pair of `key`, if there is one.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Pair> {
        self.keys.get(key).map(|stored| stored.pair(key))
    }

    /// Returns the pairs whose keys begin with `prefix`, in order of key.
    pub fn list(&self, prefix: &str) -> impl Iterator<Item = Pair> {
        let keys = Keys::Prefix(prefix.to_owned());
        let from = self.keys.range(Bound::Included(prefix));
        from.take_while(move |(key, _)| keys.contains(key)).map(|(key, stored)| stored.pair(key))
    }

    /// Returns the stored keys among `keys` that come after the key `after`, in order.
    fn range<'a>(&'a self, keys: &'a Keys, after: &'a str) -> impl Iterator<Item = (&'a String, &'a StoredValue)> {
        let from = match keys.start_bound() {
            Bound::Included(from) if after >= from => Bound::Excluded(after),
            from => from,
        };
        // An empty `after` sorts before every key, since a key has at least one byte.
        self.keys.range(from).take_while(|(key, _)| keys.contains(key))
    }

    /// Returns what changed in `keys` after a revision, and the revision up to which the changes are complete.
    ///
    /// # Errors
    /// Returns the first revision whose changes are known, if the next one was compacted.
    pub fn changes(&self, keys: &Keys, after: Revision) -> Result<(Revision, Vec<Changes>), Revision> {
        self.history.changes_after(after, self.revision, Some(keys))
    }

    /// Returns the revision of the last change.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// Writes the metrics of this replica.
    pub fn measure(&self, scrape: &mut Scrape) {
        scrape.gauge("tiebeam_kv_keys", "Keys in this core's replica.", self.keys.len());
        scrape.gauge(
            "tiebeam_kv_bytes",
            "Size of all keys and values, with 100 bytes of overhead for each key.",
            self.bytes,
        );
        scrape.gauge("tiebeam_kv_revision", "Revision of the last change.", self.revision.0);
        scrape.gauge("tiebeam_kv_leases", "Current leases of keys.", self.leases.count());
    }

    pub(crate) const fn leases(&self) -> &Leases {
        &self.leases
    }

    /// Applies a command. `index` names the session or lease that it creates.
    fn apply_command(&mut self, index: u64, command: Command<'_>) -> CommandReply {
        match command {
            Command::Txn { id, txn } => self.commit_once(index, id, &txn),
            Command::OpenSession => CommandReply::SessionOpened(self.sessions.open(index)),
            Command::GrantLease(ttl) => match self.leases.grant(LeaseId(index), ttl) {
                Ok(()) => CommandReply::LeaseGranted(LeaseId(index)),
                Err(refusal) => CommandReply::Refused(refusal.to_string()),
            },
            Command::RevokeLeases(leases) => {
                self.revoke_leases(&leases);
                CommandReply::Done
            }
            Command::Compact(revision) => {
                self.history.compact(revision);
                CommandReply::Done
            }
            Command::SkipRevisions => {
                self.history.compact(self.revision);
                self.revision.0 = (self.revision.0 + 1).next_multiple_of(REVISION_GAP);
                CommandReply::Done
            }
        }
    }

    /// Returns a page of `keys` after the key `after`. It ends once it has [`LIST_BYTES_TARGET`].
    fn list_page(&self, keys: &Keys, after: &str, limit: u32) -> Vec<Pair> {
        let mut page = Vec::new();
        let mut bytes = 0;
        for (key, stored) in self.range(keys, after).take(limit.min(LIST_PAIRS_MAX) as usize) {
            if bytes >= LIST_BYTES_TARGET {
                break;
            }
            bytes += key.len() + stored.value.len();
            page.push(stored.pair(key));
        }
        page
    }

    /// Returns `None` if the query waits for a change, and there is none yet.
    fn answer_query(&self, query: Query) -> Option<QueryReply> {
        let pairs = |pairs| QueryReply::Pairs { revision: self.revision, pairs };
        Some(match query {
            Query::Get(key) => pairs(self.get(&key).into_iter().collect()),
            Query::GetIfNewer(key, after) => {
                let changed = self.keys.get(&key).filter(|stored| stored.revision > after);
                pairs(changed.map(|stored| stored.pair(&key)).into_iter().collect())
            }
            Query::List { keys, after, limit } => pairs(self.list_page(&keys, &after, limit)),
            Query::Changes { keys, after, waits } => {
                match self.history.changes_after(after, self.revision, keys.as_ref()) {
                    Ok((upto, _)) if waits && upto == after => return None,
                    Ok((upto, changes)) => QueryReply::Changes { upto, changes },
                    Err(first) => QueryReply::Compacted { first },
                }
            }
            Query::KeepLeaseAlive(lease) => QueryReply::LeaseKept(self.leases.keep_alive(lease)),
        })
    }
}

impl StateMachine for KvState {
    fn is_brief(&self) -> bool {
        true
    }

    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        self.try_apply(index, command).unwrap_or_else(|unknown| encode(&CommandReply::Refused(unknown.0.to_string())))
    }

    fn try_apply(&mut self, index: u64, command: &Bytes) -> Result<Bytes, UnknownCommand> {
        // An entry that begins an epoch may carry a command, which is applied in that epoch.
        let command: Command<'_> = match BeginEpoch::decode(command) {
            Some(begin) => {
                let then = begin.then.as_deref().map(decode).transpose()?;
                self.begin_epoch(&begin);
                let Some(then) = then else { return Ok(encode(&CommandReply::Done)) };
                then
            }
            None => decode(command)?,
        };

        // Sessions and leases are named after their entry. Lost entries had the same indexes as the ones that follow.
        let index = index + self.first_id();

        Ok(encode(&self.apply_command(index, command)))
    }

    fn admit(&self, command: &Bytes, version: ClusterVersion) -> Result<(), Bytes> {
        let refuse = |reason: String| Err(encode(&CommandReply::Refused(reason)));
        if BeginEpoch::decode(command).is_some_and(|begin| begin.is_admissible()) {
            return version.require(ClusterVersion::V4, "an epoch").or_else(|error| refuse(error.to_string()));
        }

        match decode::<Command<'_>>(command) {
            Ok(Command::SkipRevisions) => refuse("only `tiebeam cluster recover` skips revisions".to_owned()),
            Ok(_) => Ok(()),
            Err(error) => refuse(error.to_string()),
        }
    }

    /// Runs before the command enters the log. The first write at cluster version 4 also begins the first epoch.
    fn prepare(&self, command: Bytes, version: ClusterVersion, clock: &ClusterClock) -> Result<Bytes, Bytes> {
        self.admit(&command, version)?;
        if self.needs_first_epoch(&command, version) {
            return Ok(BeginEpoch { then: Some(command), ..BeginEpoch::now(EpochCause::First, clock) }.encode());
        }
        Ok(command)
    }

    fn query(&self, request: &[u8]) -> Bytes {
        if request == EPOCH_QUERY {
            return encode(&self.epoch);
        }
        // A caller can't decode an empty answer, and so learns that this replica doesn't understand the query.
        let answer = decode::<Query>(request).ok().and_then(|query| self.answer_query(query));
        answer.map(|answer| encode(&answer)).unwrap_or_default()
    }

    fn peek(&self, request: &[u8]) -> Option<Bytes> {
        if request == EPOCH_QUERY {
            return Some(encode(&self.epoch));
        }
        match decode::<Query>(request) {
            // Only the leader knows when leases expire.
            Ok(Query::KeepLeaseAlive(_)) | Err(_) => Some(Bytes::new()),
            Ok(query) => self.answer_query(query).map(|answer| encode(&answer)),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        let size = usize::try_from(self.bytes).unwrap_or_default();
        match self.epoch {
            Some(epoch) => codec::encode_sized(SNAPSHOT_WITH_EPOCH, &(epoch, self), size),
            None => codec::encode_sized(VERSION, self, size),
        }
    }

    fn freeze(&self) -> impl FnOnce() -> Vec<u8> + Send + use<> {
        let frozen = self.clone();
        move || frozen.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let mut restored: Self = if snapshot.first() == Some(&SNAPSHOT_WITH_EPOCH) {
            let (epoch, state): (Epoch, Self) = codec::decode_any_size(SNAPSHOT_WITH_EPOCH, snapshot)?;
            Self { epoch: Some(epoch), ..state }
        } else {
            codec::decode_any_size(VERSION, snapshot)?
        };

        restored.begins_epoch = self.begins_epoch;
        // This replica keeps its own lease timers.
        self.leases.restore_grants(std::mem::take(&mut restored.leases));
        restored.leases = std::mem::take(&mut self.leases);
        *self = restored;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;
    use tiebeam_kv_client::LEASE_MIN;

    fn put(key: &str, value: &str) -> Txn {
        Txn::of(vec![Op::put(key, value.to_owned())])
    }

    /// Fails if a comparison is skipped, or if only half of a transaction is applied.
    #[test]
    fn failed_comparison_changes_nothing() {
        let mut state = KvState::default();
        assert_eq!(state.commit(&put("a", "1")), TxnReply::Done(Revision(1)));
        let before = state.clone();
        let mut txn = put("b", "2");
        txn.compare.push(Compare::changed("a", Revision(0)));
        let TxnReply::Conflict(pairs) = state.commit(&txn) else { panic!("comparison held") };
        assert_eq!(pairs[0].revision, Revision(1));
        assert_eq!(state, before);
    }

    #[test]
    fn transaction_with_a_comparison_is_applied_once_when_proposed_twice() {
        let mut state = KvState::default();
        let txn = Txn::put_if("leader", Revision(0), "n1");
        assert_eq!(state.commit(&txn), TxnReply::Done(Revision(1)));
        assert!(matches!(state.commit(&txn), TxnReply::Conflict(_)));
        assert_eq!(state.revision(), Revision(1));
    }

    #[test]
    fn malformed_command_is_refused_and_changes_nothing() {
        let mut state = KvState::default();
        let reply = state.apply(0, &Bytes::from_static(b"\x02\xff\xff\xff"));
        assert!(matches!(decode(&reply).unwrap(), CommandReply::Refused(_)));
        assert_eq!(state, KvState::default());
    }

    /// Fails if a fencing token, a session or a lease of lost entries could be given out again, or if a watch that has
    /// seen lost changes simply went on.
    #[test]
    fn skipped_revisions_and_ids_are_not_used_again() {
        let mut state = KvState::default();
        let skip = encode(&Command::SkipRevisions);
        assert_eq!(skip[..], [VERSION, 5], "golden bytes");
        assert!(state.admit(&skip, ClusterVersion::NEWEST).is_err());
        state.commit(&put("a", "1"));
        state.apply(4, &skip);
        assert_eq!(state.commit(&put("a", "2")), TxnReply::Done(Revision(REVISION_GAP + 1)));
        let opened = decode::<CommandReply>(&state.apply(5, &encode(&Command::OpenSession))).unwrap();
        assert_eq!(opened, CommandReply::SessionOpened(REVISION_GAP + 5));
        assert!(state.changes(&Keys::Prefix(String::new()), Revision(2)).is_err());
        state.apply(6, &skip);
        assert_eq!(state.revision(), Revision(2 * REVISION_GAP));
    }

    fn txn_command(id: (u64, u64, u64), txn: &Txn) -> Bytes {
        let (session, sequence, lowest_pending) = id;
        encode(&Command::Txn { id: RequestId { session, sequence, lowest_pending }, txn: Cow::Borrowed(txn) })
    }

    /// The client sends the first put again because its acknowledgement was lost. If the store applied it again, a
    /// reader would see the values `1`, `2` and `1` after only two puts.
    #[test]
    fn repeated_put_does_not_overwrite_a_later_one() {
        let mut state = KvState::default();
        assert_eq!(
            decode::<CommandReply>(&state.apply(5, &encode(&Command::OpenSession))).unwrap(),
            CommandReply::SessionOpened(5)
        );
        let first = txn_command((5, 0, 0), &put("a", "1"));
        let reply = state.apply(6, &first);
        state.apply(7, &txn_command((5, 1, 0), &put("a", "2")));
        assert_eq!(state.apply(8, &first), reply, "the original answer");
        assert_eq!((&state.get("a").unwrap().value[..], state.revision()), (&b"2"[..], Revision(2)));
        let unknown_session = state.apply(9, &txn_command((4, 0, 0), &put("a", "3")));
        assert_eq!(decode::<CommandReply>(&unknown_session).unwrap(), CommandReply::SessionExpired);
        assert_eq!(state.revision(), Revision(2));
    }

    /// The caller knows that nothing was changed. A duplicate that arrives late must not make that untrue.
    #[test]
    fn refused_transaction_stays_refused_when_its_comparison_holds_again() {
        let mut state = KvState::default();
        state.apply(1, &encode(&Command::OpenSession));
        state.apply(2, &txn_command((1, 0, 0), &put("a", "1")));
        let create = txn_command((1, 1, 1), &Txn::put_if("a", Revision(0), "2"));
        let reply = |bytes: Bytes| decode::<CommandReply>(&bytes).unwrap();
        assert!(matches!(reply(state.apply(3, &create)), CommandReply::Txn(TxnReply::Conflict(_))));
        let delete = Txn::of(vec![Op::Delete(Keys::One("a".to_owned()))]);
        state.apply(4, &txn_command((1, 2, 1), &delete));
        assert_eq!(reply(state.apply(5, &create)), CommandReply::Txn(TxnReply::Conflict(Vec::new())));
        assert_eq!(state.get("a"), None);
    }

    #[test]
    fn bytes_of_a_transaction_are_golden() {
        let bytes = txn_command((9, 4, 3), &Txn::put_if("k", Revision(7), "v"));
        assert_eq!(bytes[..], [4, 1, 9, 4, 3, 1, 1, b'k', 0, 7, 1, 0, 1, b'k', 1, b'v', 0, 0]);
    }

    /// Fails if a store can't be restored when its snapshot is larger than the largest value in a message.
    #[test]
    fn store_of_ten_times_the_wire_limit_is_restored() {
        const VALUE: usize = 1_000_000;
        let count = 10 * codec::VALUE_BYTES_MAX / VALUE;
        let mut state = KvState::default();
        for number in 0..count {
            state.commit(&Txn::of(vec![Op::put(format!("k{number}"), vec![number as u8; VALUE])]));
        }
        let mut restored = KvState::default();
        restored.restore(&state.snapshot()).unwrap();
        assert!(restored == state);
    }

    #[test]
    fn list_is_ordered_and_stops_at_the_prefix() {
        let mut state = KvState::default();
        for key in ["b/2", "a/1", "b/1", "c"] {
            state.commit(&put(key, key));
        }
        let keys: Vec<String> = state.list("b/").map(|pair| pair.key).collect();
        assert_eq!(keys, ["b/1", "b/2"]);
    }

    fn ops() -> impl Strategy<Value = Vec<(u8, Option<u8>, Option<u64>)>> {
        prop::collection::vec((0_u8..4, prop::option::of(any::<u8>()), prop::option::of(0_u64..6)), 0..40)
    }

    proptest! {
        /// Each transaction arrives up to three times, in any order among the others. Only the first arrival counts.
        #[test]
        fn repetitions_change_nothing(order in prop::collection::vec(0_u64..12, 0..40)) {
            let (mut state, mut once) = (KvState::default(), KvState::default());
            let (mut seen, id) = (Vec::new(), 1);
            state.apply(id, &encode(&Command::OpenSession));
            for (index, number) in (2..).zip(order) {
                let txn = put(&format!("k{}", number % 3), &number.to_string());
                state.apply(index, &txn_command((id, number, 0), &txn));
                if !seen.contains(&number) {
                    seen.push(number);
                    once.commit(&txn);
                }
            }
            prop_assert_eq!((state.revision, state.keys), (once.revision, once.keys));
        }

        /// Compares the store with a naive model that knows only values and the number of changes.
        #[test]
        fn behaves_as_a_map_with_versions(ops in ops()) {
            let mut state = KvState::default();
            let mut model: HashMap<String, (u8, u64)> = HashMap::new();
            let mut revision = 0;
            for (key, value, expected) in ops {
                let key = format!("k{key}");
                let compare = expected.map(|r| Compare::changed(&key, Revision(r))).into_iter().collect();
                let then = vec![match value {
                    Some(v) => Op::put(&key, vec![v]),
                    None => Op::Delete(Keys::One(key.clone())),
                }];
                let done = matches!(state.commit(&Txn { compare, ..Txn::of(then) }), TxnReply::Done(_));
                let holds = expected.is_none_or(|r| model.get(&key).map_or(0, |m| m.1) == r);
                prop_assert_eq!(done, holds);
                if holds {
                    revision += 1;
                    match value {
                        Some(v) => drop(model.insert(key, (v, revision))),
                        None => drop(model.remove(&key)),
                    }
                }
            }
            prop_assert_eq!(state.list("").count(), model.len());
            for (key, (value, revision)) in model {
                let pair = state.get(&key).unwrap();
                prop_assert_eq!((pair.value[0], pair.revision.0), (value, revision));
            }
            let mut restored = KvState::default();
            restored.restore(&state.snapshot()).unwrap();
            prop_assert_eq!(restored, state);
        }
    }
    /// Applies a command and decodes the answer.
    fn apply(state: &mut KvState, index: u64, command: &Command<'_>) -> CommandReply {
        decode(&state.apply(index, &encode(command))).unwrap()
    }

    #[test]
    fn lease_end_deletes_only_the_keys_still_attached() {
        let mut state = KvState::default();
        let lease = LeaseId(3);
        assert_eq!(apply(&mut state, 3, &Command::GrantLease(LEASE_MIN)), CommandReply::LeaseGranted(lease));
        let put_with_lease = |key: &str| Op::Put { key: key.to_owned(), value: Bytes::new(), lease: Some(lease) };
        state.commit(&Txn::of(vec![put_with_lease("a"), put_with_lease("b"), put_with_lease("c")]));
        state.commit(&put("b", "stays"));
        state.commit(&Txn::of(vec![Op::Delete(Keys::One("c".to_owned()))]));
        assert_eq!(apply(&mut state, 4, &Command::RevokeLeases(vec![lease, LeaseId(9)])), CommandReply::Done);
        assert_eq!(state.list("").map(|pair| pair.key).collect::<Vec<_>>(), ["b"]);
        let (_, changes) = state.history.changes_after(Revision(3), state.revision, None).unwrap();
        assert_eq!(
            changes,
            [Changes {
                revision: Revision(4),
                changes: vec![Change { key: "a".to_owned(), value: None, lease: None }]
            }]
        );
        let late = state.commit(&Txn::of(vec![put_with_lease("a")]));
        assert!(matches!(late, TxnReply::Invalid(reason) if reason.contains("lease 3, which has ended")));
        assert!(matches!(apply(&mut state, 5, &Command::GrantLease(LEASE_MIN / 2)), CommandReply::Refused(_)));
    }

    #[test]
    fn else_branch_is_applied_when_a_comparison_fails() {
        let mut state = KvState::default();
        state.commit(&put("a", "1"));
        let holds = |value: &'static str| Compare { key: "a".to_owned(), test: Test::Holds(value.into()) };
        let txn =
            |test| Txn { compare: vec![test], then: vec![Op::put("then", "")], or_else: vec![Op::put("else", "")] };
        assert!(matches!(state.commit(&txn(holds("2"))), TxnReply::Conflict(found) if found[0].value == "1"));
        assert_eq!(state.commit(&txn(holds("1"))), TxnReply::Done(Revision(3)));
        assert_eq!(state.list("").map(|pair| pair.key).collect::<Vec<_>>(), ["a", "else", "then"]);
    }

    #[test]
    fn stored_bytes_are_counted_exactly() {
        let mut state = KvState::default();
        state.commit(&put("a", "12345"));
        state.commit(&put("a", "1"));
        state.commit(&put("bc", "1"));
        assert_eq!(state.bytes, 2 * KEY_OVERHEAD_BYTES as u64 + 5);
        state.bytes = STORE_BYTES_MAX - 10;
        assert!(matches!(state.commit(&put("d", "1")), TxnReply::Invalid(reason) if reason.contains("full")));
        let all = Op::Delete(Keys::Prefix(String::new()));
        assert!(matches!(state.commit(&Txn::of(vec![all])), TxnReply::Done(_)), "a full store accepts deletions");
        assert_eq!(state.bytes, STORE_BYTES_MAX - 10 - 2 * KEY_OVERHEAD_BYTES as u64 - 5);
    }

    #[test]
    fn pages_of_a_range_are_contiguous() {
        let mut state = KvState::default();
        for key in ["a", "b", "c", "d"] {
            state.commit(&put(key, key));
        }
        let page = |keys: Keys, after: &str| {
            let query = Query::List { keys, after: after.to_owned(), limit: 2 };
            let QueryReply::Pairs { pairs, .. } = decode(&state.query(&encode(&query))).unwrap() else { panic!() };
            pairs.into_iter().map(|pair| pair.key).collect::<String>()
        };
        let range = || Keys::Range("b".to_owned(), "d".to_owned());
        assert_eq!([page(range(), ""), page(range(), "b"), page(range(), "c")], ["bc", "c", ""]);
        let all = || Keys::Prefix(String::new());
        assert_eq!([page(all(), ""), page(all(), "b"), page(all(), "d")], ["ab", "cd", ""]);
        assert_eq!([page(Keys::One("c".to_owned()), ""), page(Keys::One("c".to_owned()), "c")], ["c", ""]);
    }
}
