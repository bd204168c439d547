//! The list of the tasks that run, and the counts of those that have ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_actor::{Pid, System};
use tiebeam_api::TaskView;
use tiebeam_metrics::Scrape;
use tokio::sync::{OwnedSemaphorePermit, watch};

/// The tasks of a node.
#[derive(Debug, Default)]
pub(super) struct Running(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    /// The name of each task, and its start in milliseconds since 1970.
    tasks: BTreeMap<Pid, (String, i64)>,
    /// The number of entries. It includes the tasks that are about to start.
    entries: usize,
    completed: u64,
    panicked: u64,
    cancelled: u64,
    refused: u64,
}

/// The place of one task in the list. Dropping it removes the task and frees its slot.
pub(super) struct Entry {
    running: Arc<Running>,
    /// `None` until the task has begun.
    pid: Option<Pid>,
    is_completed: bool,
    _slot: OwnedSemaphorePermit,
}

impl Running {
    pub(super) fn reserve(self: &Arc<Self>, slot: OwnedSemaphorePermit) -> Entry {
        self.0.send_modify(|state| state.entries += 1);
        Entry { running: Arc::clone(self), pid: None, is_completed: false, _slot: slot }
    }

    pub(super) fn count_refusal(&self) {
        self.0.send_modify(|state| state.refused += 1);
    }

    pub(super) fn contains(&self, pid: Pid) -> bool {
        self.0.borrow().tasks.contains_key(&pid)
    }

    pub(super) fn pids(&self) -> Vec<Pid> {
        self.0.borrow().tasks.keys().copied().collect()
    }

    pub(super) fn views(&self, node: &str) -> Vec<TaskView> {
        let view = |(pid, (name, started_ms)): (&Pid, &(String, i64))| {
            let mut view = TaskView::default();
            view.pid = pid.to_string();
            view.name = name.clone();
            view.node = node.to_owned();
            view.started_ms = *started_ms;
            view
        };
        self.0.borrow().tasks.iter().map(view).collect()
    }

    pub(super) async fn all_ended(&self) {
        // This value is the sender, so there is no error.
        let _ = self.0.subscribe().wait_for(|state| state.entries == 0).await;
    }

    pub(super) fn measure(&self, scrape: &mut Scrape) {
        let state = self.0.borrow();
        scrape.gauge("tiebeam_node_tasks", "Supervised tasks that are running.", state.tasks.len());
        let ended =
            [(["completed"], state.completed), (["panicked"], state.panicked), (["cancelled"], state.cancelled)];
        scrape.counters(
            "tiebeam_node_ended_tasks_total",
            "Supervised tasks that have ended: `completed`, `panicked` or `cancelled`.",
            ["outcome"],
            ended,
        );
        let help = "Supervised tasks that `try_spawn` refused at the limit.";
        scrape.counter("tiebeam_node_refused_tasks_total", help, state.refused);
    }
}

impl Entry {
    /// Lists the process that calls this.
    pub(super) fn begin(&mut self, system: &System, name: String) {
        let pid = system.sender();
        // Lists of actors and reports of crashes show this name. The task works without it, too.
        let _ = system.register(format!("task/{name}/{}", pid.serial), pid);
        self.running.0.send_modify(|state| _ = state.tasks.insert(pid, (name, tiebeam_world::wall_clock_ms())));
        self.pid = Some(pid);
    }

    pub(super) fn complete(mut self) {
        self.is_completed = true;
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut panicked = None;
        self.running.0.send_modify(|state| {
            state.entries -= 1;
            match self.pid.and_then(|pid| state.tasks.remove(&pid)) {
                None => {}
                Some(_) if self.is_completed => state.completed += 1,
                Some((name, _)) if std::thread::panicking() => {
                    state.panicked += 1;
                    panicked = Some(name);
                }
                Some(_) => state.cancelled += 1,
            }
        });
        if let Some((name, pid)) = panicked.zip(self.pid) {
            tracing::warn!(name, %pid, "background task panicked");
        }
    }
}
