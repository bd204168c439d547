use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::ClusterClock;
use tiebeam_world::shards::may_block;

use crate::external::ExternalData;
use crate::peek_waiters::PeekWaiters;
use crate::stored::StoredState;

/// The applied entries that a state machine still reads from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeededLog {
    /// None, because the state contains all data.
    Nothing,
    /// All entries, because the log itself is the data.
    Everything,
    /// The entries from this Raft index on.
    From(u64),
}

/// The place of a command among those of its sender, who may have several in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "state machines construct it")]
pub struct CommandSequence {
    /// The id by which the state machine knows the sender.
    pub sender: i64,
    /// Counts the starts of the sender. Commands of different epochs have no order.
    pub epoch: i16,
    /// The sequence number with which the command begins.
    pub first: u32,
    /// The one with which the sender's next command begins.
    pub next: u32,
}

/// The state of a group, to which its log is applied.
///
/// The state and the replies must depend on the log alone: on no clock, random number or hash-map order. Two replicas
/// that have applied the same commands then have equal states and have returned equal replies, byte for byte.
///
/// The same command can be in the log twice: if the leader dies between commit and reply, the client proposes the
/// command again. A state machine must therefore recognise a command that it has already applied, for instance by a
/// sequence number, a name or an expected revision, and return the same reply.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies the committed `command` at `index` of the log and returns the reply for its proposer.
    ///
    /// Called once for each index, in order. If a command isn't allowed, return an error as the reply. Don't panic,
    /// because every replica would panic.
    ///
    /// `command` may share its memory with other entries, so copy the parts that the state keeps.
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes;

    /// Applies `command` unless this program doesn't know it. Replicas call this method; the default calls
    /// [`StateMachine::apply`]. Implement it, and [`StateMachine::admit`], if a later program may add commands.
    ///
    /// # Errors
    /// [`UnknownCommand`], with the state unchanged. The replica then stops, because it would differ from those that
    /// know the command if it went on.
    fn try_apply(&mut self, index: u64, command: &Bytes) -> Result<Bytes, UnknownCommand> {
        Ok(self.apply(index, command))
    }

    /// Names the term of the leader that appended the next command. Replicas call it before each command, and agree on
    /// the term, so the state may depend on it.
    fn set_term(&mut self, term: u64) {
        let _ = term;
    }

    /// Checks on the leader whether the `command` of a [`Client`](crate::Client) may enter the log of a cluster that
    /// has `version`. Default: every command may.
    ///
    /// # Errors
    /// The reply for the client. Refuse at least what [`StateMachine::try_apply`] doesn't know, or one such command
    /// stops all replicas.
    fn admit(&self, command: &Bytes, version: ClusterVersion) -> Result<(), Bytes> {
        let _ = (command, version);
        Ok(())
    }

    /// Returns what the leader puts into the log for the `command` of a client. Implement it to add what only the
    /// leader knows, such as the time. Default: the command itself, if [`StateMachine::admit`] lets it pass.
    ///
    /// # Errors
    /// As [`StateMachine::admit`].
    fn prepare(&self, command: Bytes, version: ClusterVersion, clock: &ClusterClock) -> Result<Bytes, Bytes> {
        let _ = clock;
        self.admit(&command, version).map(|()| command)
    }

    /// Returns the sequence of a client's `command`, by which the leader puts commands in order that have overtaken
    /// each other. That can fail, so [`StateMachine::apply`] must check the order too. Default: it has none.
    #[doc(hidden)]
    fn sequence(&self, command: &Bytes) -> Option<CommandSequence> {
        let _ = command;
        None
    }

    /// Returns whether the leader should hold a command with `sequence`, because the one before it isn't applied.
    #[doc(hidden)]
    fn awaits_predecessor(&self, sequence: CommandSequence) -> bool {
        let _ = sequence;
        false
    }

    /// Answers the read `request` from the applied state, on the leader. Must not change replicated state.
    fn query(&self, request: &[u8]) -> Bytes;

    /// Answers the read `request` on any replica, whose state may lag behind the leader's. Returns `None` if the
    /// request has to wait until more entries are applied. Default: as [`StateMachine::query`].
    fn peek(&self, request: &[u8]) -> Option<Bytes> {
        Some(self.query(request))
    }

    /// Returns a number that changes whenever [`StateMachine::peek`] may have a new answer; waiting requests are tried
    /// again only then, or for their [key](StateMachine::peek_key). Returns `None`, the default, if any entry may lead
    /// to a new answer.
    fn peek_version(&self) -> Option<u64> {
        None
    }

    /// Returns a hash of the one thing that `request` waits for. With [`StateMachine::changed_peek_keys`], a command
    /// then wakes only the requests that it concerns, as long as [`StateMachine::peek_version`] returns the same
    /// number. Default: none.
    fn peek_key(&self, request: &[u8]) -> Option<u32> {
        let _ = request;
        None
    }

    /// Returns the [keys](StateMachine::peek_key) of the requests for which the last command may have brought an
    /// answer. [`StateMachine::peek_version`] needn't change for them. Default: none.
    fn changed_peek_keys(&self) -> impl Iterator<Item = u32> {
        std::iter::empty()
    }

    /// Returns whether a [`StateMachine::peek`] may wait for `command`. If not, followers may learn of its commit
    /// about 200 ms later, which saves messages and lets them apply several commands at once. Default: it may.
    fn is_peeked(command: &[u8]) -> bool {
        let _ = command;
        true
    }

    /// Returns which applied entries [`Group::commands`](crate::Group::commands) may still read. The log keeps them on
    /// this replica, and on replicas that receive the state from it. Default: none.
    fn needed_log(&self) -> NeededLog {
        NeededLog::Nothing
    }

    /// Returns the files that this replica's snapshots refer to. Default: there are none.
    fn external(&self) -> Option<Arc<dyn ExternalData>> {
        None
    }

    /// Returns this state if it keeps rows on disk. Implement [`StateMachine::stored_mut`] too. Default: it doesn't.
    fn stored(&self) -> Option<&dyn StoredState> {
        None
    }

    /// As [`StateMachine::stored`], for changes.
    fn stored_mut(&mut self) -> Option<&mut dyn StoredState> {
        None
    }

    /// Returns whether commands and queries take a few milliseconds at most. Then they run on a thread that other groups
    /// and the node's connections wait for, which is faster. Default: false, so that they may take any time.
    fn is_brief(&self) -> bool {
        false
    }

    /// Encodes the whole state for [`StateMachine::restore`].
    fn snapshot(&self) -> Vec<u8>;

    /// Captures the state and returns a function that encodes it as [`StateMachine::snapshot`] does. No command is
    /// applied before this method returns. The function runs on a separate thread while further commands are applied.
    /// Implement this for large states whose clones share memory; the default encodes the state at once.
    fn freeze(&self) -> impl FnOnce() -> Vec<u8> + Send + use<Self> {
        let written = self.snapshot();
        move || written
    }

    /// Replaces the state by the one in `snapshot`.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a snapshot of this state machine; the state is unchanged then.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError>;
}

/// Encodes a state as it was when this function was made.
pub(crate) type Frozen = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// The function [`StateMachine::is_peeked`].
pub(crate) type IsPeeked = fn(&[u8]) -> bool;

/// A [`StateMachine`] of any type. Replicas hold it as a trait object, so that openraft is compiled once and not for
/// each type.
pub(crate) trait AnyStateMachine: Any + Send + Sync {
    fn try_apply(&mut self, term: u64, index: u64, command: &Bytes) -> Result<Bytes, UnknownCommand>;
    fn prepare(&self, command: Bytes, version: ClusterVersion, clock: &ClusterClock) -> Result<Bytes, Bytes>;
    fn sequence(&self, command: &Bytes) -> Option<CommandSequence>;
    fn awaits_predecessor(&self, sequence: CommandSequence) -> bool;
    fn query(&self, request: &[u8]) -> Bytes;
    fn peek(&self, request: &[u8]) -> Option<Bytes>;
    fn peek_version(&self) -> Option<u64>;
    fn peek_key(&self, request: &[u8]) -> Option<u32>;
    fn wake_peeks(&self, waiters: &PeekWaiters);
    fn is_peeked(&self) -> IsPeeked;
    fn needed_log(&self) -> NeededLog;
    fn external(&self) -> Option<Arc<dyn ExternalData>>;
    fn stored(&self) -> Option<&dyn StoredState>;
    fn stored_mut(&mut self) -> Option<&mut dyn StoredState>;
    fn freeze(&self) -> Frozen;
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError>;
}

/// Calls a method of a state machine.
fn run<T>(is_brief: bool, method: impl FnOnce() -> T) -> T {
    if is_brief { method() } else { may_block(method) }
}

impl<S: StateMachine> AnyStateMachine for S {
    fn try_apply(&mut self, term: u64, index: u64, command: &Bytes) -> Result<Bytes, UnknownCommand> {
        self.set_term(term);
        run(self.is_brief(), || StateMachine::try_apply(self, index, command))
    }

    fn prepare(&self, command: Bytes, version: ClusterVersion, clock: &ClusterClock) -> Result<Bytes, Bytes> {
        run(self.is_brief(), || StateMachine::prepare(self, command, version, clock))
    }

    fn sequence(&self, command: &Bytes) -> Option<CommandSequence> {
        StateMachine::sequence(self, command)
    }

    fn awaits_predecessor(&self, sequence: CommandSequence) -> bool {
        StateMachine::awaits_predecessor(self, sequence)
    }

    fn query(&self, request: &[u8]) -> Bytes {
        run(self.is_brief(), || StateMachine::query(self, request))
    }

    fn peek(&self, request: &[u8]) -> Option<Bytes> {
        run(self.is_brief(), || StateMachine::peek(self, request))
    }

    fn peek_version(&self) -> Option<u64> {
        StateMachine::peek_version(self)
    }

    fn peek_key(&self, request: &[u8]) -> Option<u32> {
        StateMachine::peek_key(self, request)
    }

    fn wake_peeks(&self, waiters: &PeekWaiters) {
        self.changed_peek_keys().for_each(|key| waiters.wake(key));
    }

    fn is_peeked(&self) -> IsPeeked {
        <S as StateMachine>::is_peeked
    }

    fn needed_log(&self) -> NeededLog {
        StateMachine::needed_log(self)
    }

    fn external(&self) -> Option<Arc<dyn ExternalData>> {
        StateMachine::external(self)
    }

    fn stored(&self) -> Option<&dyn StoredState> {
        StateMachine::stored(self)
    }

    fn stored_mut(&mut self) -> Option<&mut dyn StoredState> {
        StateMachine::stored_mut(self)
    }

    fn freeze(&self) -> Frozen {
        Box::new(may_block(|| StateMachine::freeze(self)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        StateMachine::restore(self, snapshot)
    }
}

/// A committed command that this program can't decode. A later program has probably written it.
#[derive(Debug, thiserror::Error)]
#[error("command is unknown to this program")]
pub struct UnknownCommand(#[from] pub tiebeam_wire::codec::DecodeError);

/// A snapshot that can't be read.
#[derive(Debug, thiserror::Error)]
#[error("snapshot can't be read")]
pub struct RestoreError(#[from] pub tiebeam_wire::codec::DecodeError);
