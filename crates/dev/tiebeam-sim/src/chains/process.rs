//! Runs the nodes of a chain.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use tiebeam_backup::MemoryStore;
use tiebeam_node::durable::DurableCode;
use tiebeam_node::{AppError, Application, Config, Handle, Node, toml};
use tiebeam_wire::{NodeId, Role};
use tiebeam_workflow::Registry;
use tiebeam_world::lock;

use super::client::{Client, Shared};
use super::link::{Link, LinkKind, Reader};
use super::operator::Operator;
use super::{actor, callbacks, relays, worker, workflows};
use crate::environment::Environment;
use crate::node_context::NodeContext;
use crate::workload::Cores;

/// The processes of all nodes, and what outlasts them.
#[derive(Default)]
pub(super) struct Processes {
    pub(super) links: Vec<Link>,
    pub(super) shared: Arc<Shared>,
    pub(super) cores: Cores,
    pub(super) repository: MemoryStore,
    pub(super) started: Mutex<BTreeMap<NodeId, Process>>,
}

/// A node that has started.
pub(super) struct Process {
    pub(super) node: Node,
    pub(super) operator: Operator,
}

impl Processes {
    pub(super) async fn start(self: Arc<Self>, node_ctx: NodeContext) {
        let app = Arc::new(App {
            links: self.links.clone(),
            env: Arc::clone(&node_ctx.env),
            shared: Arc::clone(&self.shared),
        });
        let configure = |config: &mut Config| {
            "memory".clone_into(&mut config.backup.location);
            config.backup.simulated = Some(self.repository.clone());
        };
        match self.cores.start_with(&node_ctx, app.clone(), configure).await {
            Ok(node) => {
                let operator = Operator { client: app.client(node.handle()), admin: node.admin_client() };
                lock(&self.started).insert(node_ctx.node(), Process { node, operator });
            }
            Err(error) => node_ctx.env.fail(format!("{} doesn't start: {error:#}", node_ctx.node())),
        }
    }
}

struct App {
    links: Vec<Link>,
    env: Arc<Environment>,
    shared: Arc<Shared>,
}

impl App {
    fn client(&self, handle: &Handle) -> Client {
        Client { handle: handle.clone(), env: Arc::clone(&self.env), shared: Arc::clone(&self.shared) }
    }
}

impl Application for App {
    fn name(&self) -> &'static str {
        "chain"
    }

    fn workflows(&self, handle: &Handle, registry: &mut Registry) {
        workflows::register(&self.client(handle), &self.links, registry);
    }

    fn durable_actors(&self) -> Vec<DurableCode> {
        vec![actor::CODE]
    }

    fn start(&self, handle: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        let client = self.client(&handle);
        let links = self.links.clone();
        Box::pin(async move {
            if handle.cluster().role() != Role::Edge {
                return Ok(());
            }

            // A node that stops waits for its tasks, so the consumers can commit what they have done.
            for link in links.iter().filter(|link| link.reader() != Reader::Route) {
                let relay = Box::pin(relays::run(client.clone(), *link));
                drop(handle.tasks().spawn(&link.name(), relay).await?);
            }
            if links.iter().any(|link| link.kind == LinkKind::Callback) {
                drop(tiebeam_world::spawn("sim.callbacks", callbacks::run(client.clone())));
            }
            if links.iter().any(|link| link.kind == LinkKind::Activity) {
                drop(tiebeam_world::spawn("sim.worker", worker::run(client)));
            }
            Ok(())
        })
    }
}
