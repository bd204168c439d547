//! Runs the applications of a node, each under a supervisor of its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_actor::current_actor;
use tiebeam_subsystem::{Branch, Subsystem, Subtree, Tree, Unready, task};
use tiebeam_world::undo::UndoLog;
use tiebeam_world::{error_chain, lock};

use crate::app::Application;
use crate::handle::{Handle, PROGRAM};
use crate::retry::Retry;

/// The id of the child that calls [`Application::start`]. The brackets keep it apart from the application's own ids.
const START: &str = "(start)";

/// The applications that run on this node.
#[derive(Clone)]
pub(crate) struct Apps {
    running: Vec<Arc<App>>,
    /// The supervisors of the program and of each name.
    supervisors: Vec<Subtree>,
}

struct App {
    application: Arc<dyn Application>,
    handle: Handle,
    settings: toml::Table,
    progress: Mutex<Progress>,
    /// The registrations of the running attempt to start, which are undone if it fails.
    registered: UndoLog,
}

enum Progress {
    Starting,
    /// The last start returned this error.
    Failed(String),
    Started,
}

impl Apps {
    /// Selects the applications that have one of the `sections`, and logs why the others don't run.
    pub(crate) fn new(all: Vec<Arc<dyn Application>>, sections: &BTreeMap<String, toml::Table>, node: &Handle) -> Self {
        let mut handles = BTreeMap::from([(PROGRAM, node.clone())]);
        let mut running = Vec::new();
        let mut supervisors = Vec::new();

        for application in all {
            let name = application.name();
            let Some(settings) = sections.get(name).cloned() else {
                tracing::info!(app = name, "application doesn't run: the configuration has no section [apps.{name}]");
                continue;
            };

            let handle = handles.entry(name).or_insert_with(|| {
                let handle = node.for_application(name);
                supervisors.push(handle.supervisor.clone());
                handle
            });
            let handle = handle.clone();
            let progress = Mutex::new(Progress::Starting);
            running.push(Arc::new(App { application, handle, settings, progress, registered: UndoLog::default() }));
        }

        // The program's own children may use the applications, so they stop first.
        supervisors.push(node.supervisor.clone());
        Self { running, supervisors }
    }

    /// Returns the report of the application `name`, if it runs here and has one.
    pub(crate) fn report(&self, name: &str) -> Option<String> {
        let app = self.running.iter().find(|app| app.application.name() == name)?;
        app.application.report(&app.handle)
    }
}

#[cfg(feature = "durable")]
impl Apps {
    pub(crate) fn register_workflows(&self, registry: &mut tiebeam_workflow::Registry) {
        for app in &self.running {
            app.application.workflows(&app.handle, registry);
        }
    }

    #[cfg(feature = "node")]
    pub(crate) fn connectors(&self) -> Vec<Arc<dyn tiebeam_bridge::Connector>> {
        self.running.iter().flat_map(|app| app.application.connectors()).collect()
    }

    /// Returns the code of all durable actors, or a kind that two applications have.
    pub(crate) fn durable_actors(&self) -> Result<tiebeam_durable::Codes, &'static str> {
        tiebeam_durable::Codes::new(self.running.iter().flat_map(|app| app.application.durable_actors()))
    }

    pub(crate) async fn run_consumers(&self) -> Result<(), tiebeam_actor::ChildError> {
        for app in &self.running {
            for consumer in app.application.consumers(&app.handle) {
                app.handle.run_consumer(consumer).await?;
            }
        }
        Ok(())
    }
}

impl Subsystem for Apps {
    fn supervise(&mut self, tree: &Tree) {
        for apps in by_name(&self.running) {
            let supervisor = apps[0].handle.supervisor.clone();
            supervisor.child(task(START, move || {
                let starts = futures::future::join_all(apps.iter().cloned().map(App::start));
                async move { drop(starts.await) }
            }));
        }
        for supervisor in &self.supervisors {
            tree.branch(Branch::Apps).subtree(supervisor);
        }
    }

    fn health(&self) -> Vec<Unready> {
        let reason = |app: &Arc<App>| {
            let starting = Unready::new(format!("application {} is starting", app.application.name()));
            match &*lock(&app.progress) {
                Progress::Starting => Some(starting),
                Progress::Failed(error) => Some(starting.because(error)),
                Progress::Started => None,
            }
        };
        self.running.iter().filter_map(reason).collect()
    }
}

impl App {
    /// Starts the application, until that succeeds. After a restart of its supervisor there is nothing to do, because
    /// the supervisor has restarted the application's children.
    async fn start(self: Arc<Self>) {
        self.handle.context.client_gate.opened().await;

        let name = self.application.name();
        let mut retry = Retry::default();
        while !matches!(*lock(&self.progress), Progress::Started) {
            // An attempt that has panicked or was killed has left its registrations.
            self.registered.undo().await;

            let starter = current_actor();
            let attempt = async { self.application.start(self.handle.clone(), self.settings.clone()).await };
            let attempt = self.registered.record_during(move || current_actor() == starter, attempt);
            // Children that other tasks of the application have added are still there.
            match self.handle.supervisor.repeat(attempt).await {
                Ok(()) => {
                    self.registered.keep();
                    tracing::info!(app = name, "application started");
                    *lock(&self.progress) = Progress::Started;
                }
                Err(error) => {
                    tracing::warn!(app = name, error = &*error, "application did not start, trying again");
                    *lock(&self.progress) = Progress::Failed(error_chain(&*error));
                    self.registered.undo().await;
                    retry.pause().await;
                }
            }
        }
    }
}

/// Groups applications by their names. Those with the same name share a section and a supervisor.
fn by_name(apps: &[Arc<App>]) -> impl Iterator<Item = Vec<Arc<App>>> {
    let mut groups: BTreeMap<&str, Vec<Arc<App>>> = BTreeMap::new();
    for app in apps {
        groups.entry(app.application.name()).or_default().push(Arc::clone(app));
    }
    groups.into_values()
}
