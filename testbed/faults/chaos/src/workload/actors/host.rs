//! A node that hosts the actors.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use tiebeam_node::actor::{Actor, Ctx, ExitReason, Handler, Info, MessageTable};
use tiebeam_node::cluster::Cluster;
use tiebeam_node::cluster::leases::Fence;
use tiebeam_node::cluster::singletons::Singleton;
use tiebeam_node::cluster::virtual_actors::{Activation, HostingConfig, Kind};
use tiebeam_node::{Config, Handle, telemetry};
use tokio::signal::unix::{SignalKind, signal};

use super::{CALLS_FILE, Call, FILE, RATE_KEY, Run};
use crate::clock;
use crate::workload::durable::bank::CODE;

const SINGLETON: Singleton<RecordingActor> = Singleton::new("singleton");
const VIRTUAL: Kind<RecordingActor> = Kind::new("virtual");
const VIRTUAL_KEYS: [&str; 4] = ["virtual-1", "virtual-2", "virtual-3", "virtual-4"];
/// How often each node calls each virtual actor, so that one that ended begins again.
const CALL_INTERVAL: Duration = Duration::from_millis(500);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a node of the testbed until SIGTERM.
pub(crate) async fn host(config: &Path) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    telemetry::install();
    let mut config = Config::read(Some(config))?;
    config.apps.entry(CODE.kind().to_owned()).or_default();
    let dir = config.node.dir.clone();
    let node = tiebeam_node::start_with_config(config, vec![Arc::new(CODE)]).await?;
    let hosting = async {
        offer(node.handle(), &dir).await?;
        std::future::pending::<anyhow::Result<()>>().await
    };
    tokio::select! {
        failed = hosting => failed?,
        _ = terminate.recv() => {}
    }
    node.stop().await;
    Ok(())
}

/// Offers to run the actors on this node.
async fn offer(handle: &Handle, dir: &Path) -> anyhow::Result<()> {
    let open = |name: &str| File::options().create(true).append(true).open(dir.join(name));
    let file = open(FILE)?;
    let rate = loop {
        match handle.kv().get(RATE_KEY).await {
            Ok(rate) => break rate.context("the cluster has no rate for the actors")?,
            // After a crash the node may be back before the majority is.
            Err(_) => tokio::time::sleep(CALL_INTERVAL).await,
        }
    };
    let rate: f64 = std::str::from_utf8(&rate.value)?.parse()?;
    let interval = Duration::from_secs_f64((1 + VIRTUAL_KEYS.len()) as f64 / rate);
    let log = Arc::new(RunLog { node: handle.name().to_owned(), interval, file });
    let (cluster, of_singleton) = (handle.cluster(), Arc::clone(&log));
    let args = move |fence| (Arc::clone(&of_singleton), SINGLETON.name().to_owned(), fence);
    cluster.singletons().host(&SINGLETON, None, args).await?;
    let args = move |activation: Activation| (Arc::clone(&log), activation.key, activation.fence);
    cluster.virtual_actors().host(&VIRTUAL, HostingConfig::default(), args).await?;
    for key in VIRTUAL_KEYS {
        tokio::spawn(call(cluster.clone(), key, open(CALLS_FILE)?));
    }
    Ok(())
}

async fn call(cluster: Cluster, key: &'static str, file: File) {
    let actor = cluster.virtual_actors().actor_ref(&VIRTUAL, key);
    loop {
        // While no majority is connected, there is no such actor.
        if actor.call(Wake).timeout(CALL_TIMEOUT).await.is_ok() {
            append(&file, &Call { actor: key.to_owned(), at: clock::now() });
        }
        tokio::time::sleep(CALL_INTERVAL).await;
    }
}

fn append(mut file: &File, entry: &impl Serialize) {
    let mut line = serde_json::to_vec(entry).expect("it has only texts and numbers");
    line.push(b'\n');
    // One call, so that a node that is killed leaves whole lines.
    file.write_all(&line).expect("the node's disk has room");
}

/// The file in which the actors of this node record when they run.
struct RunLog {
    node: String,
    /// How often each actor does so.
    interval: Duration,
    file: File,
}

/// An actor that records when it runs.
struct RecordingActor {
    log: Arc<RunLog>,
    name: String,
    fence: Fence,
    began: u64,
}

#[derive(Serialize, Deserialize)]
struct Wake;

impl RecordingActor {
    /// Records a run. Callers read the time without an `.await` since the check of the lease.
    fn record(&self, at: u64) {
        let Self { log, name, fence, began } = self;
        let run = Run { actor: name.clone(), node: log.node.clone(), began: *began, fence: fence.0, at };
        append(&log.file, &run);
    }
}

impl Actor for RecordingActor {
    type Args = (Arc<RunLog>, String, Fence);

    async fn init((log, name, fence): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let began = clock::now();
        ctx.send_after(log.interval, 0);
        let witness = Self { log, name, fence, began };
        witness.record(began);
        Ok(witness)
    }

    async fn info(&mut self, _: Info, ctx: &mut Ctx<Self>) {
        self.record(clock::now());
        ctx.send_after(self.log.interval, 0);
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Wake>(1)
    }
}

impl Handler<Wake> for RecordingActor {
    type Reply = ();

    async fn handle(&mut self, _: Wake, _: &mut Ctx<Self>) {
        self.record(clock::now());
        // The lease may end here. Then the rest must not run.
        tokio::time::sleep(self.log.interval / 2).await;
        self.record(clock::now());
    }
}
