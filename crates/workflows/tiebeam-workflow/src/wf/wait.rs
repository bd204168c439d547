//! Waits for a time or a signal. While the code only waits, no node keeps its instance in memory.

use std::future::{poll_fn, ready};
use std::panic::Location;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, select};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::codec;

use super::order::Origin;
use super::result::{NOW_STEP, RESULT_VERSION};
use super::run::Run;
use super::state::{Claim, StepDeclaration, StepKind, Wait};
use super::{Wf, fingerprint};
use crate::continuation::QUERY_PREFIX;
use crate::event::StepId;
use crate::retry::StepError;
use crate::signal::{DROPPED_PREFIX, SIGNAL_PREFIX};
use crate::timer::time_between;
use crate::typed::{Query, Signal, json};

/// Returns why the code can't read the payload of a signal, if it can't.
pub(super) type SignalCheck<'a> = dyn Fn(Bytes) -> BoxFuture<'a, Option<String>> + Send + Sync + 'a;

/// Registers a wait until it is dropped.
struct Waiting<'a> {
    run: &'a Run,
    step: StepId,
}

impl<'a> Waiting<'a> {
    fn new(run: &'a Run, step: StepId, wait: Wait) -> Self {
        run.state().waits.insert(step.clone(), wait);
        Self { run, step }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.run.state().waits.remove(&self.step);
    }
}

/// Returns the name of the step that sets the result of a query.
pub(crate) fn query_result_step(name: &str) -> String {
    format!("{QUERY_PREFIX}{name}")
}

impl Wf {
    /// Sets what [`Workflows::query`](crate::Workflows::query) returns for `name` from now on, on every node, for
    /// instance the progress of the workflow. This is a step called `answer <name>`, which is written with the next
    /// record.
    pub async fn set_query_result(&self, name: &str, value: impl Into<Bytes>) {
        // The step completes at once, so that it needs no record of its own.
        if let Ok((step, _)) = self.wait(query_result_step(name), Bytes::new()).await {
            self.run.record_completion(step, 1, codec::encode(RESULT_VERSION, &value.into()).into());
        }
    }

    /// Sets the answer to `query`, as [`Wf::set_query_result`] does.
    pub async fn answer<T: Serialize>(&self, query: &Query<T>, value: &T) {
        let name = query.name();
        let value = self.encode_for_step(&query_result_step(name), value);
        let value = value.map_err(|why| format!("answer to {name} can't be written as JSON: {why}"));
        self.set_query_result(name, self.or_halt(value).await).await;
    }

    /// Waits for `duration`, on whichever node the workflow is then.
    ///
    /// This is a step called `sleep`. Its start is recorded with the time, so that a new leader waits only for the
    /// remaining time.
    pub async fn sleep(&self, duration: Duration) {
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let args = Bytes::copy_from_slice(&millis.to_le_bytes());
        let Ok((step, ticket)) = self.wait("sleep".to_owned(), args).await else { return };
        let until_ms = self.run.started_ms(&step).saturating_add_unsigned(millis);
        self.wait_for_time(step, ticket, until_ms).await;
    }

    /// Waits until `time` by the cluster's clock, as [`Wf::sleep`] does. A time that has passed ends the wait at once.
    ///
    /// This is a step called `sleep until`. Each replay must give it the same time, so derive that from the input, the
    /// result of a step, or [`Wf::now`].
    #[track_caller]
    pub fn sleep_until(&self, time: impl Into<SystemTime>) -> impl Future<Output = ()> {
        self.sleep_until_from(time.into(), Location::caller())
    }

    async fn sleep_until_from(&self, time: SystemTime, place: &'static Location<'static>) {
        let nanos = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let until_ms = i64::try_from(nanos.div_ceil(1_000_000)).unwrap_or(i64::MAX);
        // With nanoseconds, even the immediate replay of a test notices a time from the system's clock.
        let args = self.or_halt(fingerprint::of(&nanos, place).map_err(|error| error.to_string())).await;
        self.sleep_until_ms(until_ms, args).await;
    }

    pub(super) async fn sleep_until_ms(&self, until_ms: i64, args: Bytes) {
        if let Ok((step, ticket)) = self.wait("sleep until".to_owned(), args).await {
            self.wait_for_time(step, ticket, until_ms).await;
        }
        self.reach(until_ms);
    }

    /// Returns the time by the cluster's clock, in whole milliseconds. Each replay gets the same time. It is never
    /// before one that this run has read or has slept until.
    ///
    /// This is a step called `tiebeam.now`, which is written with the next record.
    pub async fn now(&self) -> SystemTime {
        let now_ms = match self.wait(NOW_STEP.to_owned(), Bytes::new()).await {
            Ok((step, _)) => {
                let inherited = self.run.inherited_payload(&step).and_then(|payload| json::decode(&payload).ok());
                let now_ms = self.reach(inherited.unwrap_or_else(|| self.run.clock.now_ms()));
                let result = codec::encode(RESULT_VERSION, &Bytes::from(now_ms.to_string()));
                self.run.record_completion(step, 1, result.into());
                now_ms
            }
            Err(recorded) => self.or_halt(json::decode::<i64>(&recorded).map_err(|error| error.to_string())).await,
        };
        self.reach(now_ms);
        UNIX_EPOCH + time_between(0, now_ms)
    }

    /// Notes that `at_ms` has come, and returns the latest such time.
    fn reach(&self, at_ms: i64) -> i64 {
        let mut state = self.run.state();
        state.reached_ms = state.reached_ms.max(at_ms);
        state.reached_ms
    }

    async fn wait_for_time(&self, step: StepId, ticket: u32, until_ms: i64) {
        let run = &*self.run;
        let waiting = Waiting::new(run, step.clone(), Wait::Until(until_ms));
        run.wait_until_caught_up(ticket).await;
        run.clock.sleep_until(until_ms).await;
        run.wait_for_turn(&step, Origin::ThisRun).await;
        drop(waiting);
        run.record_completion(step, 1, codec::encode(RESULT_VERSION, &Bytes::new()).into());
    }

    /// As [`Wf::receive`], for a payload that isn't JSON, or a signal whose name is known only at run time.
    pub async fn receive_bytes(&self, name: &str) -> Bytes {
        self.read_signal(name, |payload| Ok(payload.clone())).await
    }

    /// Waits for `signal` and returns its payload; each signal is returned once, in the order of arrival. Signals that
    /// arrive before the code waits for them are kept.
    ///
    /// This is a step called `signal <name>`. To wait for one of several things, use `futures::select_biased!`: a race
    /// that isn't biased could end in another way when the code runs again.
    ///
    /// If a payload isn't the JSON of a `T`, the instance moves to a node whose code can read it. If there is none, the
    /// wait goes on, and the history shows a failed attempt. The signal is kept, and offered again when a node with the
    /// workflow joins.
    pub async fn receive<T: DeserializeOwned>(&self, signal: &Signal<T>) -> T {
        self.read_signal(signal.name(), |payload| json::decode(payload)).await
    }

    /// As [`Wf::receive`], but returns `None` after `timeout`. A signal that is sent later stays unread, even if
    /// the instance gets its turn only after both.
    pub async fn receive_within<T: DeserializeOwned>(&self, signal: &Signal<T>, timeout: Duration) -> Option<T> {
        match select(pin!(self.receive(signal)), pin!(self.sleep(timeout))).await {
            Either::Left((payload, _)) => Some(payload),
            Either::Right(_) => None,
        }
    }

    /// Waits for the first signal called `name` whose payload `read` accepts.
    async fn read_signal<T>(&self, name: &str, read: fn(&Bytes) -> Result<T, json::DecodeError>) -> T {
        // The value is read twice, since it may not be `Send`.
        let check = |payload: Bytes| ready(read(&payload).err().map(|why| why.to_string())).boxed();
        let payload = self.take_signal(name, &check).await;

        let why = match read(&payload) {
            Ok(value) => return value,
            Err(why) => why,
        };
        self.run.halt(format!("recorded result of signal {name} doesn't fit the code: {why}")).await
    }

    /// Returns the recorded payload of this wait, or else that of the first signal called `name` that passes `check`.
    pub(super) async fn take_signal(&self, name: &str, check: &SignalCheck<'_>) -> Bytes {
        let run = &*self.run;
        let (step, ticket) = match self.wait(format!("{SIGNAL_PREFIX}{name}"), Bytes::new()).await {
            Ok(open) => open,
            Err(recorded) => return recorded,
        };

        if let Some(payload) = run.inherited_payload(&step)
            && check(payload.clone()).await.is_none()
        {
            run.wait_until_caught_up(ticket).await;
            run.wait_for_turn(&step, Origin::ThisRun).await;
            tracing::debug!(instance = run.id(), %step, "wait ends with the signal of the replaced instance");
            run.record_completion(step, 1, codec::encode(RESULT_VERSION, &payload).into());
            return payload;
        }

        let _waiting = Waiting::new(run, step.clone(), Wait::Signal(name.to_owned()));
        run.wait_until_caught_up(ticket).await;
        loop {
            poll_fn(|cx| {
                let mut state = run.state();
                if state.find_signal(name).is_some() {
                    return Poll::Ready(());
                }
                state.register_waker(cx.waker());
                Poll::Pending
            })
            .await;

            run.wait_for_turn(&step, Origin::ThisRun).await;
            self.yield_to_earlier_timers(&step, name).await;
            // Another wait for this name may have had its turn first.
            let Some((number, payload)) = run.state().find_signal(name) else { continue };

            let attempt = run.state().steps.get(&step).map_or(0, |wait| wait.failures.count).saturating_add(1);
            let Some(why) = check(payload.clone()).await else {
                run.record_completion(step, attempt, codec::encode(RESULT_VERSION, &payload).into());
                run.state().take_message(number);
                return payload;
            };
            run.record_failure(&step, attempt, &StepError::Permanent(format!("{DROPPED_PREFIX}{why}")), false);
            run.state().take_message(number);
        }
    }

    /// Lets the timers end that were due before the first signal called `name` was sent. This follows them instead of
    /// waiting for their end, which would hang if the code holds a timer without polling it.
    async fn yield_to_earlier_timers(&self, step: &StepId, name: &str) {
        let run = &*self.run;
        let now_ms = run.clock.now_ms();
        let Some(deadline_ms) = run.state().deadline_missed_by(name, now_ms) else { return };
        // The timers begin to sleep during this turn at the latest, so this sleep doesn't end before theirs.
        run.wait_for_turn(step, Origin::ThisRun).await;
        run.clock.sleep_until(deadline_ms).await;
        // They queue up during the first of these turns, and so come before the second.
        run.wait_for_turn(step, Origin::ThisRun).await;
        run.wait_for_turn(step, Origin::ThisRun).await;
    }

    /// Begins a wait, which is recorded as a step. Returns the step and the event to wait for, or the recorded result
    /// if the wait is over.
    async fn wait(&self, name: String, args: Bytes) -> Result<(StepId, u32), Bytes> {
        let (step, claim) = self.run.claim(name, StepDeclaration { kind: StepKind::Wait, compensation: None, args });
        match claim {
            Claim::Started { ticket, .. } => Ok((step, ticket)),
            Claim::Completed(result) => {
                self.run.wait_for_turn(&step, Origin::Journal).await;
                let payload = codec::decode(RESULT_VERSION, &result);
                Err(self
                    .or_halt(payload.map_err(|why| format!("recorded result of {step} doesn't fit the code: {why}")))
                    .await)
            }
            Claim::Failed { error, .. } => {
                let reason = format!("code changed: {step} was recorded as a step that failed ({error}), code waits");
                self.run.halt(reason).await
            }
            Claim::Halted => std::future::pending().await,
        }
    }
}
