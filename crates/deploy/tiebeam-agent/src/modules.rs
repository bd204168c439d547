//! The compiled modules of a node, and the metrics of their instances.

mod producers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tiebeam_deployments::keys;
use tiebeam_kv::Kv;
use tiebeam_metrics::Scrape;
use tiebeam_wasm::{ActorGroup, InvalidModule, Module};
use tiebeam_world::{lock, sleep};
use tokio::sync::OnceCell;

use self::producers::Producers;
use crate::error::ModuleError;

/// How many modules of a deployment stay compiled: one that runs, one on trial, and one to return to.
const KEPT_EACH: usize = 3;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// One compilation, which all instances of a deployment share.
type Compiled = Arc<OnceCell<Result<Module, InvalidModule>>>;

#[derive(Default)]
pub(crate) struct Modules {
    /// By deployment, each with its hash, the one that was needed last first. They serve restarts while the cores are
    /// away.
    compiled: Mutex<BTreeMap<String, VecDeque<(String, Compiled)>>>,
    groups: Mutex<Vec<(String, Weak<ActorGroup>)>>,
    pub(crate) producers: Producers,
    pub(crate) upgraded_actors: AtomicU64,
    pub(crate) failed_upgrades: AtomicU64,
    /// By deployment.
    crashes: Mutex<BTreeMap<String, u64>>,
}

impl Modules {
    /// Returns a module of a deployment. Waits for the cores unless it is compiled already.
    pub(crate) async fn get(&self, kv: &Kv, deployment: &str, sha256: &str) -> Result<Module, ModuleError> {
        let compiled = {
            let mut all = lock(&self.compiled);
            let own = all.entry(deployment.to_owned()).or_default();
            let known = own.iter().position(|(known, _)| known == sha256).and_then(|at| own.remove(at));
            own.push_front(known.unwrap_or_else(|| (sha256.to_owned(), Compiled::default())));
            own.truncate(KEPT_EACH);
            Arc::clone(&own[0].1)
        };

        let compile = || async {
            Ok::<_, ModuleError>(Module::compile(read(kv, &keys::module(deployment, sha256)).await?).await)
        };
        Ok(compiled.get_or_try_init(compile).await?.clone()?)
    }

    /// Frees the modules of a deployment that has no instance on this node any more.
    pub(crate) fn forget(&self, deployment: &str) {
        lock(&self.compiled).remove(deployment);
        lock(&self.crashes).remove(deployment);
    }

    pub(crate) fn count_crash(&self, deployment: &str) {
        *lock(&self.crashes).entry(deployment.to_owned()).or_default() += 1;
    }

    pub(crate) fn add_group(&self, deployment: &str, group: &Arc<ActorGroup>) {
        let mut groups = lock(&self.groups);
        groups.retain(|(_, group)| group.strong_count() > 0);
        groups.push((deployment.to_owned(), Arc::downgrade(group)));
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let mut actors = BTreeMap::<_, u64>::new();
        for (deployment, group) in lock(&self.groups).iter() {
            if let Some(group) = group.upgrade() {
                *actors.entry([deployment.clone()]).or_default() += group.actors() as u64;
            }
        }
        scrape.gauges("tiebeam_agent_module_actors", "Actors of modules on this node.", ["deployment"], actors);

        let crashes = lock(&self.crashes).clone().into_iter().map(|(deployment, count)| ([deployment], count));
        scrape.counters("tiebeam_agent_module_crashes_total", "Crashes of module actors.", ["deployment"], crashes);

        let mut counter = |name, help, value: &AtomicU64| scrape.counter(name, help, value.load(Ordering::Relaxed));
        counter("tiebeam_agent_upgraded_actors_total", "Actors that have switched to new code.", &self.upgraded_actors);
        counter("tiebeam_agent_failed_upgrades_total", "Upgrades that instances have given up.", &self.failed_upgrades);
    }
}

async fn read(kv: &Kv, key: &str) -> Result<Vec<u8>, ModuleError> {
    loop {
        match kv.list(key).await {
            Ok(parts) if parts.is_empty() => return Err(ModuleError::Missing),
            Ok(parts) => return Ok(parts.iter().map(|part| &*part.value).collect::<Vec<_>>().concat()),
            Err(error) if error.is_retryable() => {
                tracing::debug!(key, %error, "module can't be read, retrying");
                sleep(RETRY_PAUSE).await;
            }
            Err(error) => return Err(ModuleError::Unreadable { error }),
        }
    }
}
