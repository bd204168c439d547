use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use tiebeam_actor::{CallError, Deadline, ExitReason, Pid, Starter, System};
use tiebeam_world::{lock, now};

use crate::actor::{self, JsonCall, JsonReply, ModuleActor, Start, Swap};
use crate::error::UpgradeError;
use crate::members::Members;
use crate::release::Release;

/// How many actors an upgrade waits for at a time, since each must first finish its handler.
const SWAPS_MAX: usize = 64;

/// How long an upgrade makes sandboxes before it yields.
const WORK_TIME_MAX: Duration = Duration::from_micros(500);

/// The first actor of a module, with all that it has started. Dropping the group kills them.
pub struct ActorGroup {
    system: System,
    members: Arc<Members>,
}

/// The result of an upgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Upgraded {
    /// How many actors have changed their code.
    pub actors: usize,
    /// The longest time for which one of them handled no message.
    pub longest_pause: Duration,
}

impl ActorGroup {
    /// Makes a group without actors. All that it will have end at `deadline`.
    #[must_use]
    pub fn new(system: System, deadline: Option<Deadline>) -> Self {
        Self { system, members: Arc::new(Members { deadline, state: Mutex::default() }) }
    }

    /// Starts the first actor of a release. Callers address it by any type that has the same messages and tags.
    ///
    /// # Errors
    /// The reason why its `init` has failed.
    pub fn start(
        &self,
        starter: Starter,
        release: Arc<Release>,
        args: &Value,
    ) -> BoxFuture<'static, Result<Pid, ExitReason>> {
        let name = release.description.actors.first().map(|first| first.name.clone());
        actor::spawn(
            starter,
            Start { members: Arc::clone(&self.members), release, name, args: args.to_string().into_bytes() },
        )
    }

    /// Calls an actor of a module on this node with JSON, such as `{"add": 5}` for the method `add`.
    ///
    /// # Errors
    /// As any call.
    pub async fn call_json(
        system: &System,
        actor: Pid,
        json: Vec<u8>,
        timeout: Duration,
    ) -> Result<JsonReply, CallError> {
        system.addr::<ModuleActor>(actor).call(JsonCall(json)).timeout(timeout).await
    }

    /// Returns the number of its actors.
    #[must_use]
    pub fn actors(&self) -> usize {
        lock(&self.members.state).releases.len()
    }

    /// Returns the number of its actors that don't run `release`.
    #[must_use]
    pub fn outdated(&self, release: &Arc<Release>) -> usize {
        lock(&self.members.state).releases.values().filter(|own| !Arc::ptr_eq(own, release)).count()
    }

    /// Moves actors to `release`, until `percent` of them run it. The first actor comes last.
    ///
    /// Each actor changes its code before its next message. A later upgrade ends this one, and dropping the future
    /// leaves each actor with one code or the other.
    ///
    /// # Errors
    /// Stops at the first actor that can't be migrated. That one continues with its old code.
    pub async fn upgrade(&self, release: &Arc<Release>, percent: u32) -> Result<Upgraded, UpgradeError> {
        let upgrade = self.begin_upgrade();
        let mut done = Upgraded::default();
        // Old code may start further actors meanwhile.
        loop {
            let count = |done: Upgraded, pause: Option<Duration>| async move {
                let longest_pause = done.longest_pause.max(pause.unwrap_or_default());
                Ok(Upgraded { actors: done.actors + usize::from(pause.is_some()), longest_pause })
            };
            done = self.swaps(release, percent, upgrade).try_fold(done, count).await?;
            if percent < 100 || self.outdated(release) == 0 {
                return Ok(done);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Moves all actors to `release` that can be migrated, as after a failed upgrade.
    ///
    /// # Errors
    /// The first actor that can't.
    pub async fn restore(&self, release: &Arc<Release>) -> Result<(), UpgradeError> {
        let upgrade = self.begin_upgrade();
        while self.outdated(release) > 0 {
            let first_error = |first: Option<_>, swap: Result<_, _>| async move { first.or_else(|| swap.err()) };
            self.swaps(release, 100, upgrade).fold(None, first_error).await.map_or(Ok(()), Err)?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn begin_upgrade(&self) -> u64 {
        let mut state = lock(&self.members.state);
        state.upgrade += 1;
        state.upgrade
    }

    /// Yields the pause of each actor; `None` for one that has ended.
    fn swaps<'a>(
        &'a self,
        release: &'a Arc<Release>,
        percent: u32,
        upgrade: u64,
    ) -> stream::BoxStream<'a, Result<Option<Duration>, UpgradeError>> {
        let state = lock(&self.members.state);
        let outdated = state.releases.iter().rev().filter(|(_, own)| !Arc::ptr_eq(own, release));
        let outdated: Vec<Pid> = outdated.map(|(pid, _)| *pid).collect();
        let left_out = state.releases.len() * 100_usize.saturating_sub(percent as usize) / 100;

        // Taken evenly from old and young actors, which may be of different types.
        let all = outdated.len();
        let wanted = outdated.len().saturating_sub(left_out);
        let chosen = (0..wanted).map(move |index| outdated[index * all / wanted]);

        let turn = Arc::new(tokio::sync::Mutex::new(Duration::ZERO));
        let swap = move |pid| self.swap(pid, Arc::clone(release), upgrade, Arc::clone(&turn));
        stream::iter(chosen).map(swap).buffer_unordered(SWAPS_MAX).boxed()
    }

    async fn swap(
        &self,
        pid: Pid,
        release: Arc<Release>,
        upgrade: u64,
        turn: Arc<tokio::sync::Mutex<Duration>>,
    ) -> Result<Option<Duration>, UpgradeError> {
        // Sandboxes are made outside of their actors, and one at a time, so that this thread serves others in between.
        let mut worked = turn.lock().await;
        let began = now();
        let sandbox = release.warm_sandbox().await.map_err(UpgradeError::of_sandbox)?;
        *worked += now().since(began);
        if *worked > WORK_TIME_MAX {
            *worked = Duration::ZERO;
            tokio::task::yield_now().await;
        }
        drop(worked);

        match self.system.addr::<ModuleActor>(pid).call_first(Swap { release, sandbox, upgrade }).await {
            Ok(swapped) => swapped.map(|swapped| Some(swapped.0)).map_err(UpgradeError),
            Err(_) => Ok(None),
        }
    }
}

impl Drop for ActorGroup {
    fn drop(&mut self) {
        let pids: Vec<Pid> = {
            let mut state = lock(&self.members.state);
            state.is_closed = true;
            state.releases.keys().copied().collect()
        };
        for pid in pids {
            self.system.exit(pid, ExitReason::Kill);
        }
    }
}

impl fmt::Debug for ActorGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActorGroup").field("actors", &self.actors()).finish_non_exhaustive()
    }
}
