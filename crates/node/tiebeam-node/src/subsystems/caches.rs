//! Runs the node's caches, and serves their operations.

use std::future::ready;
use std::sync::Arc;

use futures::StreamExt;
use tiebeam_admin::{Operations, Problem};
use tiebeam_api::operations::{InvalidateCache, ListCaches};
use tiebeam_api::{CacheList, CacheUsage, CacheView};
use tiebeam_cache::{Caches, InvalidateError};
use tiebeam_cluster::{Cluster, Service};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Subsystem, Tree, gather, task};

/// The subsystem of caches. Every node has it.
#[derive(Clone)]
pub(crate) struct CacheHost {
    cluster: Cluster,
    caches: Arc<Caches>,
}

impl CacheHost {
    pub(crate) fn new(cluster: &Cluster, caches: &Caches) -> Self {
        let caches = Arc::new(caches.clone());
        // The cluster keeps its handlers, and the caches keep the cluster.
        let weak = Arc::downgrade(&caches);
        gather::serve(cluster, Service::CACHES, move |_, ()| {
            ready(weak.upgrade().map(|caches| caches.usage()).ok_or_else(|| "node is stopping".to_owned()))
        });
        Self { cluster: cluster.clone(), caches }
    }

    async fn list(self) -> Result<CacheList, Problem> {
        let requests = self.cluster.members().into_iter().map(|member| (member, ())).collect();
        let mut answers = gather::ask_each::<(), Vec<(String, CacheUsage)>>(&self.cluster, Service::CACHES, requests);
        let mut list = CacheList::default();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok((member, caches)) => {
                    let view = |(name, usage)| CacheView::new(name, member.name.clone(), usage);
                    list.caches.extend(caches.into_iter().map(view));
                }
                Err(node) => list.unanswered.push(node),
            }
        }
        list.caches.sort_by(|a, b| (&a.name, &a.node).cmp(&(&b.name, &b.node)));
        list.unanswered.sort_by(|a, b| a.node.cmp(&b.node));
        Ok(list)
    }

    async fn invalidate(self, InvalidateCache { cache, key, .. }: InvalidateCache) -> Result<(), Problem> {
        if !self.caches.contains(&cache) {
            // A node that doesn't answer may have the cache, and will apply the invalidation when it is back.
            let list = self.clone().list().await?;
            if list.unanswered.is_empty() && list.caches.iter().all(|other| other.name != cache) {
                return Err(Problem::not_found(format!("no node has a cache {cache:?}; hint: tiebeam cache list")));
            }
        }
        self.caches.invalidate(&cache, key.as_deref()).await.map_err(|error| match error {
            InvalidateError::Store(cause) => cause.into(),
            InvalidateError::Version(_) => Problem::conflict(error),
            _ => Problem::invalid(error),
        })
    }
}

impl Subsystem for CacheHost {
    fn supervise(&mut self, tree: &Tree) {
        let caches = Caches::clone(&self.caches);
        tree.branch(Branch::Storage).child(task("caches", move || caches.clone().run()));
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.caches.measure(scrape);
    }

    fn operations(&self) -> Operations {
        let lister = self.clone();
        let invalidator = self.clone();
        Operations::default()
            .with(move |_, _: ListCaches| lister.clone().list())
            .with(move |_, request| invalidator.clone().invalidate(request))
    }
}
