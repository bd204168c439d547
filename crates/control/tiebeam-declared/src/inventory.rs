use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tiebeam_admin::Problem;
use tiebeam_api::declared::{ReferenceView, ResourceId, ResourceView};
use tiebeam_cluster::Cluster;
use tiebeam_kv_client::Kv;

use crate::provider::{Outcome, Provider, Providers, Resources, Specs};
use crate::records::RecordProvider;
use crate::settings::SettingProvider;
use crate::store::Store;

/// Lists the resources of all kinds that a node has. Cheap to clone.
#[derive(Clone)]
pub struct Inventory {
    pub(crate) kv: Kv,
    pub(crate) cluster: Cluster,
    pub(crate) stores: Arc<BTreeMap<String, Store>>,
    /// Each kind follows those that it depends on.
    pub(crate) providers: Arc<Providers>,
}

impl Inventory {
    /// Makes the inventory of `stores`, of the kinds of `providers`, and of the settings.
    ///
    /// # Panics
    /// Panics if two kinds have the same name, since they would share keys, or if kinds depend on each other.
    #[must_use]
    pub fn new(kv: Kv, cluster: Cluster, stores: Vec<Store>, mut providers: Providers) -> Self {
        providers.push(Arc::new(SettingProvider(kv.clone())));
        providers.extend(stores.iter().filter_map(RecordProvider::of));
        let mut by_kind = BTreeMap::new();
        for store in stores {
            if let Some(other) = by_kind.insert(store.kind.id(), store) {
                panic!("two kinds are named {}", other.kind.plural);
            }
        }
        Self { kv, cluster, stores: Arc::new(by_kind), providers: Arc::new(in_order(providers)) }
    }

    /// Returns the specs of a kind as files declare them. They may hold credentials, and no role is checked.
    pub fn specs<'a>(&'a self, kind: &'a str) -> Outcome<'a, Specs> {
        Box::pin(async move { self.provider(kind)?.list().await })
    }

    /// Returns the uses of the resources of one kind or of all. Queues are left out, since they are parts of topics.
    pub fn references<'a>(&'a self, to_kind: Option<&'a str>) -> Outcome<'a, Vec<ReferenceView>> {
        Box::pin(async move {
            let mut all = Resources::default();
            let mut views = Vec::new();
            for provider in self.providers.iter() {
                let kind = provider.kind().id;
                all.0.insert(kind.clone(), provider.read(&[]).await?);

                for (name, spec) in all.of(&kind) {
                    tiebeam_world::consume_budget().await;
                    for reference in provider.references(name, spec, &all) {
                        let mut view = ReferenceView::default();
                        view.from = ResourceId::new(&kind, name);
                        view.to = reference.to;
                        view.relation = reference.relation;
                        views.push(view);
                    }
                }
            }

            views.retain(|view| to_kind.is_none_or(|kind| view.to.kind == kind));
            Ok(views)
        })
    }

    /// Describes the resources of one kind or of all, in order of kind and name.
    ///
    /// # Errors
    /// Fails if the kind is unknown, or if the keys can't be read.
    pub async fn views(&self, kind: Option<&str>) -> Result<Vec<ResourceView>, Problem> {
        if let Some(kind) = kind {
            return Ok(self.store(kind)?.views().await?);
        }
        let reads: Vec<_> = self.stores.values().map(|store| store.views()).collect();
        Ok(futures::future::try_join_all(reads).await?.concat())
    }

    pub(crate) fn kinds(&self) -> Vec<String> {
        self.providers.iter().map(|provider| provider.kind().id).collect()
    }

    pub(crate) fn provider(&self, kind: &str) -> Result<&dyn Provider, Problem> {
        match self.providers.iter().find(|provider| provider.kind().id == kind) {
            Some(provider) => Ok(provider.as_ref()),
            None => Err(Problem::invalid(format!("this node has no kind {kind:?}, only {}", self.kinds().join(", ")))),
        }
    }

    fn store(&self, kind: &str) -> Result<&Store, Problem> {
        self.stores.get(kind).ok_or_else(|| {
            let known: Vec<&str> = self.stores.keys().map(String::as_str).collect();
            Problem::invalid(format!("this node has no kind {kind:?}, only {}", known.join(", ")))
        })
    }
}

impl fmt::Debug for Inventory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inventory").field("kinds", &self.kinds()).finish_non_exhaustive()
    }
}

fn in_order(mut waiting: Providers) -> Providers {
    waiting.sort_by_key(|provider| provider.kind().id);
    let mut ordered = Providers::new();
    while !waiting.is_empty() {
        let kinds: Vec<String> = waiting.iter().map(|provider| provider.kind().id).collect();
        let is_waiting = |kind: &&str| kinds.iter().any(|other| other == kind);
        ordered.extend(waiting.extract_if(.., |provider| !provider.kind().after.iter().any(is_waiting)));
        assert!(waiting.len() < kinds.len(), "the kinds {kinds:?} depend on each other");
    }
    ordered
}
