use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_actor::ReplyTo;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::Notify;

use crate::error::PortError;
use crate::observer::PortObserver;

type Answer = Result<Bytes, PortError>;

/// The calls in flight. The port adds them, and the task that reads the program's output answers them.
pub(crate) struct Calls {
    state: Mutex<State>,
    calls_max: usize,
    room: Notify,
    observer: PortObserver,
}

#[derive(Default)]
struct State {
    calls: BTreeMap<u64, Call>,
    /// Counts the program's answers.
    answers: u64,
}

struct Call {
    reply_to: ReplyTo<Answer>,
    /// Set once the port has noticed that the caller has given up.
    abandoned: Option<Abandoned>,
}

#[derive(Clone, Copy)]
struct Abandoned {
    since: Instant,
    /// The count of the program's answers at that time. While it stays the same, the program has answered nothing.
    answers: u64,
}

/// How a program deals with the calls whose callers have given up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Normal,
    /// Since the last check a caller has given up, and the program has never answered anything.
    NeverAnswered,
    Hung,
}

impl Calls {
    pub(crate) fn new(calls_max: usize, observer: PortObserver) -> Self {
        Self { state: Mutex::default(), calls_max, room: Notify::new(), observer }
    }

    pub(crate) fn add(&self, id: u64, reply_to: ReplyTo<Answer>) {
        self.observer.record_call();
        lock(&self.state).calls.insert(id, Call { reply_to, abandoned: None });
    }

    /// Passes an answer to its caller. Returns whether the call was in flight.
    pub(crate) fn answer(&self, id: u64, answer: Answer) -> bool {
        let mut state = lock(&self.state);
        state.answers += 1;
        let Some(call) = state.calls.remove(&id) else { return false };
        drop(state);
        self.note_ended(1);
        call.reply_to.send(answer);
        true
    }

    /// Waits until another call may be added. Only the port may wait.
    pub(crate) async fn wait_for_room(&self) {
        while self.len() >= self.calls_max {
            self.room.notified().await;
        }
    }

    pub(crate) fn len(&self) -> usize {
        lock(&self.state).calls.len()
    }

    /// Notes which callers have given up, and forgets the calls that were abandoned `hang_timeout` ago.
    pub(crate) fn check(&self, now: Instant, hang_timeout: Duration) -> Progress {
        let State { calls, answers } = &mut *lock(&self.state);
        let before = calls.len();
        let mut progress = Progress::Normal;

        // A program that handles one call at a time can't answer those behind a long one, such as health checks.
        let first_awaited = calls.iter().find(|(_, call)| call.reply_to.is_awaited()).map(|(id, _)| *id);
        calls.retain(|id, call| {
            let Some(abandoned) = call.abandoned else {
                if !call.reply_to.is_awaited() {
                    call.abandoned = Some(Abandoned { since: now, answers: *answers });
                    if *answers == 0 && progress == Progress::Normal {
                        progress = Progress::NeverAnswered;
                    }
                }
                return true;
            };

            let is_silent = abandoned.answers == *answers;
            let is_behind_awaited = first_awaited.is_some_and(|first| first < *id);
            if (is_silent && is_behind_awaited) || now.since(abandoned.since) < hang_timeout {
                return true;
            }

            tracing::debug!(call = *id, is_silent, "forgetting a call whose caller has given up");
            if is_silent {
                progress = Progress::Hung;
            }
            false
        });

        self.note_ended(before - calls.len());
        progress
    }

    /// Drops all calls. Once the port has ended, their callers get its exit reason.
    pub(crate) fn clear(&self) {
        let calls = std::mem::take(&mut lock(&self.state).calls);
        self.note_ended(calls.len());
    }

    fn note_ended(&self, count: usize) {
        self.observer.record_ended_calls(count);
        self.room.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn program_is_not_hung_while_the_caller_of_an_earlier_call_waits() {
        let calls = Calls::new(8, PortObserver::new());
        let [long, check, _later] = [1, 2, 3].map(|id| {
            let (reply_to, reply) = ReplyTo::<Answer>::channel();
            calls.add(id, reply_to);
            reply
        });
        let is_hung_at = |second| {
            calls.check(Instant::default() + Duration::from_secs(second), Duration::from_secs(30)) == Progress::Hung
        };
        drop(check);
        assert!(!is_hung_at(0));
        assert!(!is_hung_at(100));
        drop(long);
        assert!(is_hung_at(101));
    }
}
