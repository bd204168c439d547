use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::{
    Addr, CallError, ChildError, ChildSpec, ChildState, ChildStatus, ExitReason, Pid, ProcessStatus, Restart, Starter,
    Strategy, Supervisor, SupervisorSpec, System,
};
use tokio::sync::watch;

use crate::task::uninterrupted;
use crate::unready::Unready;

/// The first and the longest pause before the restart of a child in a crash loop.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// How long a supervisor waits for the end of its predecessor, whose children may hold names and sockets.
const PREDECESSOR_WAIT: Duration = Duration::from_secs(4);

/// How long a change of the children waits for a supervisor that is being restarted.
const RESTART_WAIT: Duration = Duration::from_secs(15);

/// How long the start of an added child may take. A caller that gave up earlier wouldn't know whether the child runs.
const START_WAIT: Duration = Duration::from_hours(24);

/// A named supervisor of a node's tree. It remembers its children, so it has all of them again after its own restart.
/// Cheap to clone.
#[derive(Clone)]
pub struct Subtree {
    name: Arc<str>,
    strategy: Strategy,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    children: Vec<ChildSpec>,
    /// The children that are subtrees.
    subtrees: Vec<Subtree>,
    /// The number of starts that have begun. Each takes the children as they are then.
    starts: u64,
    /// The supervisor of the last start, once it has started its children.
    supervisor: Option<Addr<Supervisor>>,
    /// The ids of the children that may be added once more, without effect.
    repeatable: BTreeSet<String>,
    expects_children: bool,
    is_closed: bool,
}

impl Subtree {
    /// Makes a subtree without children.
    #[must_use]
    pub fn new(name: &str, strategy: Strategy) -> Self {
        Self { name: name.into(), strategy, state: watch::Sender::default() }
    }

    /// Adds a child after the others, before the tree starts. Use [`add`](Self::add) later.
    ///
    /// # Panics
    /// If the subtree has started, or has a child with this id.
    pub fn child(&self, child: ChildSpec) -> &Self {
        self.state.send_modify(|state| {
            assert_eq!(state.starts, 0, "subtree {} has started before it got {}", self.name, child.id());
            assert!(!state.has(child.id()), "subtree {} has two children {}", self.name, child.id());
            state.children.push(child);
        });
        self
    }

    /// Adds another subtree as a [`child`](Self::child).
    ///
    /// # Panics
    /// As [`child`](Self::child).
    pub fn subtree(&self, subtree: &Self) -> &Self {
        self.child(subtree.as_child());
        self.state.send_modify(|state| state.subtrees.push(subtree.clone()));
        self
    }

    /// Lets a branch start with the tree even if it has no children yet.
    pub fn expect_children(&self) -> &Self {
        self.state.send_modify(|state| state.expects_children = true);
        self
    }

    /// Returns the child `name`, which is a subtree that restarts one for one. If there is none, it is
    /// [added](Self::add). If the future is dropped, that happens nevertheless.
    ///
    /// # Errors
    /// As [`add`](Self::add).
    pub fn find_or_add_subtree(&self, name: &str) -> BoxFuture<'static, Result<Self, ChildError>> {
        let parent = self.clone();
        let subtree = Self::new(name, Strategy::OneForOne);
        Box::pin(uninterrupted(async move {
            if let Some(found) = parent.state.borrow().subtrees.iter().find(|other| other.name == subtree.name) {
                return Ok(found.clone());
            }
            parent.add(subtree.as_child()).await?;
            parent.state.send_modify(|state| state.subtrees.push(subtree.clone()));
            Ok(subtree)
        }))
    }

    /// Adds a child after the others and starts it; before the start of the tree, it starts with the tree. If the
    /// future is dropped, the child is added nevertheless.
    ///
    /// # Errors
    /// [`ChildError`], for instance if the id is taken, if the child doesn't start, or if the node has stopped.
    pub fn add(&self, child: ChildSpec) -> BoxFuture<'static, Result<(), ChildError>> {
        let subtree = self.clone();
        Box::pin(uninterrupted(async move {
            let id = child.id().to_owned();
            let mut starts = Ok(None);
            subtree.state.send_modify(|state| starts = state.remember(&child));
            let Some(starts) = starts? else { return Ok(()) };
            let added = subtree.start_child(child, starts).await;
            if added.is_err() {
                subtree.forget(&id);
            }
            added
        }))
    }

    /// Runs `attempt`, during which each of the present children may be [added](Self::add) once more, without effect.
    /// So a sequence of starts that failed halfway can be repeated from its beginning.
    pub async fn repeat<T>(&self, attempt: impl Future<Output = T>) -> T {
        self.state
            .send_modify(|state| state.repeatable = state.children.iter().map(|child| child.id().to_owned()).collect());
        let result = attempt.await;
        self.state.send_modify(|state| state.repeatable.clear());
        result
    }

    /// Stops and removes a child, if there is one with this id. If the future is dropped, that happens nevertheless.
    pub fn remove(&self, id: &str) -> BoxFuture<'static, ()> {
        let subtree = self.clone();
        let id = id.to_owned();
        Box::pin(uninterrupted(async move {
            subtree.forget(&id);
            if subtree.state.borrow().starts > 0
                && let Ok((supervisor, _)) = subtree.supervisor_after(0).await
            {
                // An error means that the child or its supervisor has already ended.
                let _ = supervisor.stop_child(&id).await;
                let _ = supervisor.delete_child(&id).await;
            }
        }))
    }

    /// Returns the pid of the supervisor, once it has started.
    #[must_use]
    pub fn pid(&self) -> Option<Pid> {
        self.state.borrow().supervisor.as_ref().map(Addr::pid)
    }

    pub(crate) fn supervisor(&self) -> Option<Addr<Supervisor>> {
        self.state.borrow().supervisor.clone()
    }

    /// Returns this subtree and all below it, each with its path. The path of this one is empty.
    pub(crate) fn descendants(&self) -> Vec<(String, Self)> {
        let mut all = vec![(String::new(), self.clone())];
        let subtrees = self.state.borrow().subtrees.clone();
        for subtree in subtrees {
            all.extend(subtree.descendants().into_iter().map(|(path, below)| (join(&subtree.name, &path), below)));
        }
        all
    }

    /// Returns the children of this supervisor, with their restarts.
    pub(crate) fn children(&self, system: &System) -> Vec<ChildStatus> {
        self.pid().map(|pid| system.children(pid)).unwrap_or_default()
    }

    /// Describes what is wrong with this supervisor and its children, and below those that aren't subtrees themselves.
    /// `path` is that of the subtree.
    pub(crate) fn failures(&self, path: &str, system: &System) -> Vec<Unready> {
        let Some(supervisor) = self.pid() else { return Vec::new() };
        let subtrees: Vec<Pid> = self.state.borrow().subtrees.iter().filter_map(Self::pid).collect();

        let mut found = Vec::new();
        if system.process_info(supervisor).is_some_and(|info| info.status == ProcessStatus::Suspended) {
            found.push(Unready::new(format!("{} is suspended", if path.is_empty() { &self.name } else { path })));
        }

        let mut open = vec![(path.to_owned(), supervisor)];
        while let Some((path, supervisor)) = open.pop() {
            for child in system.children(supervisor) {
                let path = join(&path, &child.info.id);
                if let Some(failure) = failure(&path, &child) {
                    found.push(failure);
                } else if let ChildState::Running(pid) = child.info.state
                    && child.info.is_supervisor
                    && !subtrees.contains(&pid)
                {
                    open.push((path, pid));
                }
            }
        }
        found
    }

    pub(crate) fn is_needed(&self) -> bool {
        let state = self.state.borrow();
        state.expects_children || !state.children.is_empty()
    }

    fn as_child(&self) -> ChildSpec {
        let subtree = self.clone();
        ChildSpec::new(&*self.name, move |starter| subtree.start(starter)).is_supervisor()
    }

    /// Starts a supervisor with the children that the subtree has now.
    pub(crate) fn start(&self, starter: Starter) -> BoxFuture<'static, Result<Addr<Supervisor>, ExitReason>> {
        let subtree = self.clone();
        Box::pin(async move {
            if let Some(predecessor) = subtree.pid() {
                // A supervisor that was killed has ended before its children.
                let system = starter.system();
                let orphans = system.processes().into_iter().filter(|process| process.parent == Some(predecessor));
                let ends = orphans.map(|orphan| orphan.pid).chain([predecessor]).map(|pid| system.wait(pid));
                if tiebeam_world::timeout(PREDECESSOR_WAIT, futures::future::join_all(ends)).await.is_err() {
                    tracing::debug!(
                        subtree = %subtree.name,
                        %predecessor,
                        "processes of the former supervisor still run, starting the new one anyway"
                    );
                }
            }

            let mut children = Vec::new();
            subtree.state.send_modify(|state| {
                state.starts += 1;
                state.supervisor = None;
                children.clone_from(&state.children);
            });

            tracing::debug!(subtree = %subtree.name, children = children.len(), "starting the supervisor");
            let spec = SupervisorSpec::new(subtree.strategy).backoff(PAUSES.0, PAUSES.1);
            let supervisor = children.into_iter().fold(spec, SupervisorSpec::child).start(starter).await?;
            subtree.state.send_modify(|state| state.supervisor = Some(supervisor.clone()));
            Ok(supervisor)
        })
    }

    /// Forgets all children, and refuses new ones. They own handles of the node, which own this subtree, so neither
    /// would be freed otherwise.
    pub(crate) fn close(&self) {
        // Dropped without the lock, since a child may own anything.
        drop(self.state.send_replace(State { is_closed: true, ..State::default() }));
    }

    /// Starts a child that was remembered when the subtree had begun `starts` starts.
    async fn start_child(&self, child: ChildSpec, starts: u64) -> Result<(), ChildError> {
        if starts == 0 {
            return Ok(());
        }

        let mut ended = 0;
        loop {
            let (supervisor, start) = self.supervisor_after(ended).await?;
            if start > starts && child.restart() != Restart::Temporary {
                // This supervisor has started with the child.
                return Ok(());
            }
            match supervisor.start_child_within(child.clone(), START_WAIT).await {
                Err(ChildError::Call(error)) if error != CallError::Timeout => {
                    tracing::debug!(
                        subtree = %self.name,
                        child = child.id(),
                        %error,
                        "child waits for the next supervisor"
                    );
                    ended = start;
                }
                started => return started.map(drop),
            }
        }
    }

    /// Waits for the supervisor of a start that is later than `start`, and returns it with the number of its start.
    async fn supervisor_after(&self, start: u64) -> Result<(Addr<Supervisor>, u64), CallError> {
        let mut changes = self.state.subscribe();
        let started = changes.wait_for(|state| state.is_closed || (state.starts > start && state.supervisor.is_some()));
        let state = tiebeam_world::timeout(RESTART_WAIT, started).await.map_err(|_| CallError::Timeout)?;
        state.ok().and_then(|state| Some((state.supervisor.clone()?, state.starts))).ok_or(CallError::NoProc)
    }

    fn forget(&self, id: &str) {
        let mut removed = Vec::new();
        self.state.send_modify(|state| {
            removed.extend(state.children.extract_if(.., |child| child.id() == id));
            state.subtrees.retain(|subtree| &*subtree.name != id);
        });
    }
}

impl State {
    fn has(&self, id: &str) -> bool {
        self.children.iter().any(|child| child.id() == id)
    }

    /// Keeps a child for later starts, and returns the number of starts so far; `None` for a repetition.
    fn remember(&mut self, child: &ChildSpec) -> Result<Option<u64>, ChildError> {
        if self.is_closed {
            return Err(ChildError::Call(CallError::NoProc));
        }
        if self.has(child.id()) {
            let id = child.id().to_owned();
            return if self.repeatable.remove(&id) { Ok(None) } else { Err(ChildError::Exists { id }) };
        }
        // A temporary child is never restarted, not even with its supervisor.
        if child.restart() != Restart::Temporary || self.starts == 0 {
            self.children.push(child.clone());
        }
        Ok(Some(self.starts))
    }
}

/// Describes a child that is in a crash loop, or stuck in its start.
fn failure(path: &str, child: &ChildStatus) -> Option<Unready> {
    if child.is_stuck() {
        return Some(Unready::new(format!("{path} is stuck in its start")));
    }
    let failing = Unready::new(format!("{path} keeps failing"));
    Some(match &child.last_failure.as_ref().filter(|_| child.is_failing())?.reason {
        ExitReason::Shutdown if child.info.is_supervisor => {
            failing.because("its children fail too often; tiebeam actor crashes says why")
        }
        reason => failing.because(tiebeam_secrets::READ_SECRETS.redactor().redact_truncated(&reason.to_string())),
    })
}

fn join(above: &str, below: &str) -> String {
    if above.is_empty() || below.is_empty() { format!("{above}{below}") } else { format!("{above}/{below}") }
}

impl fmt::Debug for Subtree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subtree").field("name", &self.name).field("pid", &self.pid()).finish_non_exhaustive()
    }
}
