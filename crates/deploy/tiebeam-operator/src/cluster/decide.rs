//! Brings the stored state in line with the spec and the pods. Nothing else is changed before that state is saved.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::json;

use super::credentials::{Credentials, ISSUED_FOR, Signer};
use super::data::RETAINED_VOLUMES;
use super::observed::TRUST;
use super::pod::Pods;
use super::rollout::{self, Progress};
use super::run::Run;
use super::scaling::{locations, relocate_founders, resize};
use super::state::{Node, Phase};
use super::template::{ClusterTemplate, PoolTemplate};
use crate::error::{Error, Result};
use crate::resource::Pending;

impl Run<'_> {
    /// Reads or makes the cluster's credentials, and takes the next step towards another authority. Also returns
    /// whether that way has ended.
    pub(super) async fn credentials(&mut self) -> Result<(Credentials, bool)> {
        let name = format!("{}-credentials", self.name);
        let live = self.observed.secrets.get(&name).cloned();
        let given = match &self.cluster.spec.tls.authority_secret {
            Some(given) => {
                let secret = self.context.given_secret(&self.namespace, "tls.authoritySecret", given).await;
                secret.and_then(|secret| Signer::given(&self.name, &secret)).map(Some)
            }
            None => Ok(None),
        };

        let (mut credentials, given) = match (live.as_ref().and_then(Credentials::read), given) {
            (Some(credentials), Ok(given)) => (credentials, given),
            (Some(credentials), Err(error)) => {
                self.note(None, Err(error));
                return Ok((credentials, true));
            }
            (None, given) => {
                let of_node =
                    self.observed.secrets.values().find(|secret| secret.annotations().contains_key(ISSUED_FOR));
                let given = given?;
                (Credentials::generate(&self.name, given.clone(), of_node)?, given)
            }
        };

        let revision = credentials.revision();
        let is_spread = self.observed.pods.values().all(|pod| pod.annotations().get(TRUST) == Some(&revision));
        let step = if is_spread { credentials.advance(&self.name, given.as_ref())? } else { None };

        let manifest = json!({ "metadata": self.durable_metadata(&name), "data": credentials.data() });
        self.context.apply::<Secret>(live.as_ref(), manifest).await?;
        if let Some(step) = step {
            self.report("ReplacingAuthority", step).await;
        }
        let is_settled = credentials.is_settled(given.as_ref());
        Ok((credentials, is_settled))
    }

    /// Decides which templates and which nodes the cluster has.
    pub(super) async fn decide(&mut self, trust: String) -> Result<(Pods, Vec<Progress>)> {
        let wanted = ClusterTemplate::of(self.cluster);
        let mut problem = wanted.problem();
        for name in wanted.https_secret.iter().chain(&wanted.kafka_secret) {
            match self.context.given_secret(&self.namespace, "certificateSecret", name).await {
                Err(Error::Invalid(missing)) => problem = Some(missing),
                found => drop(found?),
            }
        }
        let mut pods = self.choose_templates(problem.as_ref(), trust.clone())?;
        for (pool, problem) in self.problems(problem.clone()) {
            self.note(pool.as_deref(), Err(Error::Invalid(problem)));
        }
        self.track_pods();
        let waits = self.resize(&pods);

        let rules = &self.cluster.spec.upgrade;
        let nodes = rollout::progress(&self.state, &pods, &self.pod_states, rules, self.now_ms);
        if rollout::judge(&mut self.state, &pods, &nodes, rules, self.now_ms) {
            pods = self.choose_templates(problem.as_ref(), trust)?;
        }
        let nodes = rollout::progress(&self.state, &pods, &self.pod_states, rules, self.now_ms);
        self.note_rollbacks(&nodes);
        for (pool, pending) in waits {
            self.note(pool.as_deref(), Ok(Some(pending)));
        }
        Ok((pods, nodes))
    }

    fn choose_templates(&mut self, problem: Option<&String>, trust: String) -> Result<Pods> {
        let cluster = self.state.rollout.choose(ClusterTemplate::of(self.cluster), problem);
        let cluster = cluster.ok_or_else(|| Error::Invalid(problem.cloned().unwrap_or_default()))?;

        self.state.pool_rollouts.retain(|name, _| self.pools.contains_key(name));
        let mut pools = BTreeMap::new();
        for (name, pool) in &self.pools {
            let wanted = PoolTemplate::of(pool);
            let rollout = self.state.pool_rollouts.entry(name.clone()).or_default();
            let problem = wanted.problem();
            pools.extend(rollout.choose(wanted, problem.as_ref()).map(|template| (name.clone(), template)));
        }

        Ok(Pods {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            cluster,
            pools,
            trust,
            platform: self.context.platform,
        })
    }

    /// Returns what is invalid in the cluster's spec and in those of its pools.
    fn problems(&self, of_cluster: Option<String>) -> Vec<(Option<String>, String)> {
        let of_pools =
            self.pools.iter().filter_map(|(name, pool)| Some((Some(name.clone()), PoolTemplate::of(pool).problem()?)));
        let unknown = self.cluster.spec.replace_nodes.iter().find(|id| **id > self.state.last_id);
        let unknown = unknown.map(|id| format!("replaceNodes has {id}, but the cluster never had such a node"));
        let restored = self.state.restored.as_ref().zip(self.cluster.spec.restore.as_ref());
        let restored = restored.filter(|(restored, wanted)| **restored != wanted.backup);
        let restored = restored.map(|(restored, _)| format!("the volumes have backup {restored}; {RETAINED_VOLUMES}"));
        of_cluster.into_iter().chain(unknown).chain(restored).map(|problem| (None, problem)).chain(of_pools).collect()
    }

    /// Notes since when each member is unready, and makes members of the nodes that need no request to join.
    fn track_pods(&mut self) {
        for node in self.state.nodes.iter_mut().filter(|node| node.phase <= Phase::Member) {
            let is_ready = self.pod_states.get(&node.id).is_some_and(|pod| pod.is_ready());
            if is_ready && (!node.is_core() || node.id <= self.state.founders) {
                node.phase = Phase::Member;
            }
            node.waits_since_ms = (!is_ready).then(|| node.waits_since_ms.unwrap_or(self.now_ms));
        }
    }

    /// Resizes the cores and each pool in the state. Returns what is pending for each pool; `None` stands for the
    /// cores.
    fn resize(&mut self, pods: &Pods) -> Vec<(Option<String>, Pending)> {
        let spec = &self.cluster.spec;
        let cores = locations(spec.cores.replicas, &spec.cores.zones, Some(&spec.cores.storage));
        relocate_founders(&mut self.state, &cores, |node| {
            self.pod_states.get(&node.id).is_some_and(|pod| pod.is_unscheduled)
        });

        let mut groups = BTreeMap::from([(None, cores)]);
        // The edges of a deleted pool leave.
        let orphans =
            self.state.nodes.iter().filter_map(|node| node.pool.clone()).filter(|pool| !self.pools.contains_key(pool));
        groups.extend(orphans.map(|pool| (Some(pool), Vec::new())));
        // Edges run applications, which must not write before a backup is restored.
        for (name, pool) in self.pools.iter().filter(|(name, _)| pods.pools.contains_key(*name) && !self.is_restoring())
        {
            groups.insert(
                Some(name.clone()),
                locations(pool.spec.replicas, &pool.spec.zones, pool.spec.storage.as_ref()),
            );
        }

        let is_ready = |node: &Node| self.pod_states.get(&node.id).is_some_and(|pod| pod.is_ready());
        let resized = |(pool, wanted): (Option<String>, _)| {
            let pending = resize(&mut self.state, pool.as_deref(), wanted, &spec.replace_nodes, is_ready)?;
            Some((pool, pending))
        };
        groups.into_iter().filter_map(resized).collect()
    }

    fn note_rollbacks(&mut self, nodes: &[Progress]) {
        let of_pools =
            self.state.pool_rollouts.iter().map(|(pool, rollout)| (Some(pool.clone()), rollout.failure.clone()));
        let failures: Vec<_> = [(None, self.state.rollout.failure.clone())].into_iter().chain(of_pools).collect();
        for (pool, failure) in failures.into_iter().filter_map(|(pool, failure)| Some((pool, failure?))) {
            let is_unfinished =
                |node: &Progress| node.is_outdated || (node.node.phase == Phase::Member && !node.pod.is_ready());
            let is_under_way =
                nodes.iter().any(|node| (pool.is_none() || node.node.pool == pool) && is_unfinished(node));
            let reason = if is_under_way { "RollingBack" } else { "RolledBack" };
            let message = format!("nodes keep the previous spec, because with this one {}", failure.message);
            self.note(pool.as_deref(), Ok(Some(Pending::new(reason, message))));
        }
    }
}
