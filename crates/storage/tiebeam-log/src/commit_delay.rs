//! Announces the commit index late. That saves appends, and lets followers apply several entries at once.

use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tiebeam_wire::Instant;

use crate::state_machine::IsPeeked;
use crate::type_config::{Command, Entry, LogId, RaftTypes};

/// The longest delay of a commit index for which a request at the follower may wait.
const SHORT_DELAY: Duration = Duration::from_millis(2);

/// The delay of any other one. It can apply twice: while entries are sent, and after the last of them.
const LONG_DELAY: Duration = Duration::from_millis(100);

/// Commands of this total size are announced at once, so that a follower never has many to apply.
const WITHHELD_BYTES_MAX: usize = 64 * 1024;

type Append = AppendEntriesRequest<RaftTypes>;

/// The appends that a follower has got so far.
struct Sent {
    /// The last entry for which a request at the follower may wait.
    awaited: Option<LogId>,
    committed: Option<LogId>,
    /// When `committed` was sent, and the size of the commands since then.
    announced: Instant,
    bytes_since: usize,
}

impl Sent {
    /// Nothing is known about the entries before the `first` append, so they count as awaited.
    fn before(first: &Append) -> Self {
        Self { awaited: first.prev_log_id, committed: None, announced: tiebeam_world::now(), bytes_since: 0 }
    }

    /// Records an append, and gives it the previous commit index if nobody waits for a newer one.
    fn add(&mut self, append: &mut Append, is_peeked: IsPeeked) {
        let is_awaited = |entry: &&Entry| match &entry.payload {
            EntryPayload::Normal(Command(command)) => is_peeked(command),
            EntryPayload::Blank | EntryPayload::Membership(_) => true,
        };
        self.awaited = self.awaited.max(append.entries.iter().rfind(is_awaited).map(|entry| entry.log_id));
        self.bytes_since += append.entries.iter().map(command_bytes).sum::<usize>();

        let now = tiebeam_world::now();
        let is_due =
            self.is_awaited() || self.bytes_since >= WITHHELD_BYTES_MAX || now.since(self.announced) >= LONG_DELAY;
        // The commit of an entry leads to another append, which can announce these too.
        let is_followed = append.entries.last().map(|entry| entry.log_id) > append.leader_commit;
        if is_followed && !is_due {
            append.leader_commit = self.committed;
        } else {
            self.committed = append.leader_commit;
            self.announced = now;
            self.bytes_since = 0;
        }
    }

    fn is_awaited(&self) -> bool {
        self.awaited > self.committed
    }

    fn delay(&self) -> Duration {
        if self.is_awaited() { SHORT_DELAY } else { LONG_DELAY }
    }
}

pub(crate) const fn command_bytes(entry: &Entry) -> usize {
    if let EntryPayload::Normal(Command(command)) = &entry.payload { command.len() } else { 0 }
}

/// Delays appends without entries, which only announce the commit index, until the next entries carry it as well. Few
/// appends are in flight at a time, so otherwise a command could wait for the announcement of the one before.
///
/// While no request at the follower may wait for the entries, only some appends announce a newer commit index.
pub(crate) fn delay_commit_only_appends<S>(input: S, is_peeked: IsPeeked) -> impl Stream<Item = Append>
where
    S: Stream<Item = Append> + Unpin,
{
    futures::stream::unfold((input.fuse(), None::<Sent>), move |(mut input, sent)| async move {
        let mut append = input.next().await?;
        // The first append isn't delayed, because openraft may send it to find out which entries the follower has.
        if let Some(sent) = sent.as_ref().filter(|_| append.entries.is_empty()) {
            let next = async {
                while let Some(next) = input.next().await {
                    append = next;
                    if !append.entries.is_empty() {
                        return;
                    }
                }
            };
            // After the timeout, the delayed append is sent alone.
            let _ = tiebeam_world::timeout(sent.delay(), next).await;
        }

        let mut sent = sent.unwrap_or_else(|| Sent::before(&append));
        sent.add(&mut append, is_peeked);
        Some((append, (input, Some(sent))))
    })
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;

    use openraft::entry::RaftEntry;
    use openraft::vote::RaftLeaderId;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;
    use crate::type_config::Vote;

    /// Returns an append of the `commands` after the index `last`.
    fn append(last: u64, commands: &[&'static str], committed: u64) -> Append {
        let vote = Vote::new_committed(1, 1);
        let id = |index| LogId::new(vote.leader_id().to_committed(), index);
        let entry =
            |(index, text): (u64, &&'static str)| Entry::new(id(index), EntryPayload::Normal(Command((*text).into())));
        let entries = (last + 1..).zip(commands).map(entry).collect();
        Append { vote, prev_log_id: Some(id(last)), entries, leader_commit: Some(id(committed)) }
    }

    fn delayed() -> (UnboundedSender<Append>, Pin<Box<impl Stream<Item = Append>>>) {
        let (sender, mut receiver) = unbounded_channel();
        let input = futures::stream::poll_fn(move |cx| receiver.poll_recv(cx));
        (sender, Box::pin(delay_commit_only_appends(input, |command| command == b"peeked")))
    }

    /// Fails if a commit index is sent before entries that could carry it, or is never sent.
    #[tokio::test(start_paused = true)]
    async fn commit_index_is_sent_with_entries_or_alone_after_a_delay() {
        let (sender, mut output) = delayed();
        let mut next = async || output.next().await.map(|request| request.entries.len());
        for entries in [0, 2, 0, 0, 3, 0] {
            sender.send(append(1, &vec!["peeked"; entries], 1)).unwrap();
        }
        let began = tiebeam_world::now();
        assert_eq!([next().await, next().await, next().await], [Some(0), Some(2), Some(3)]);
        assert_eq!(tiebeam_world::now(), began, "no append was delayed");
        assert_eq!(next().await, Some(0));
        // The exact delay depends on the resolution of the timer.
        assert_ne!(tiebeam_world::now(), began, "the commit index was delayed");
        sender.send(append(1, &[], 1)).unwrap();
        drop(sender);
        assert_eq!([next().await, next().await], [Some(0), None]);
    }

    /// Fails if a request at a follower waits for the long delay, or if other commands cost a further append.
    #[tokio::test(start_paused = true)]
    async fn only_commits_that_nobody_waits_for_have_the_long_delay() {
        let (sender, mut output) = delayed();
        let mut is_late = async |append| {
            sender.send(append).unwrap();
            let began = tiebeam_world::now();
            output.next().await.unwrap();
            tiebeam_world::now().since(began) >= LONG_DELAY
        };
        assert!(!is_late(append(5, &["other"], 4)).await);
        assert!(!is_late(append(6, &[], 6)).await, "entry 5 came with an earlier stream");
        assert!(!is_late(append(6, &["other"], 6)).await);
        assert!(is_late(append(7, &[], 7)).await);
        assert!(!is_late(append(7, &["other", "peeked", "other"], 7)).await);
        assert!(!is_late(append(10, &[], 8)).await);
        assert!(!is_late(append(10, &[], 9)).await);
        assert!(is_late(append(10, &[], 10)).await);
    }

    /// Fails if a follower applies each entry by itself, or if it stays behind for long, by much, or for good.
    #[tokio::test(start_paused = true)]
    async fn commit_index_that_nobody_waits_for_is_withheld_within_limits() {
        let (sender, mut output) = delayed();
        let mut announced = async |append| {
            sender.send(append).unwrap();
            output.next().await.unwrap().leader_commit.unwrap().index()
        };
        assert_eq!(announced(append(5, &["other"], 5)).await, 5);
        assert_eq!(announced(append(6, &["other"], 6)).await, 5);
        assert_eq!(announced(append(7, &["other"], 7)).await, 5);
        tiebeam_world::sleep(LONG_DELAY).await;
        assert_eq!(announced(append(8, &["other"], 8)).await, 8, "the time is over");
        let half: &str = "x".repeat(WITHHELD_BYTES_MAX / 2).leak();
        assert_eq!(announced(append(9, &[half], 9)).await, 8);
        assert_eq!(announced(append(10, &[half], 10)).await, 10, "the commands are large");
        assert_eq!(announced(append(11, &["other"], 12)).await, 12, "no further append may follow");
        assert_eq!(announced(append(12, &["other", "peeked"], 13)).await, 13);
        assert_eq!(announced(append(14, &["other"], 14)).await, 14, "a request may wait for entry 14");
        assert_eq!(announced(append(15, &["other"], 15)).await, 14);
        assert_eq!(announced(append(16, &[], 16)).await, 16);
    }
}
