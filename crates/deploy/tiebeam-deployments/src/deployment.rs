//! The record of a deployment, and what administrators do to it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::{Count, INSTANCES_MAX, PullPolicy, ScaleSpec, ServiceSpec};
use tiebeam_wire::{Incarnation, NodeId, checksum};

use crate::run::{Run, RunEnd, RunOutcome, Runs, UNFINISHED_RUNS_MAX};

/// How many of the newest versions are kept, besides those that the record names.
pub const VERSIONS_KEPT: u64 = 10;

/// The desired state of a deployment. It is stored at [`keys::deployment`](crate::keys::deployment).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// The name from its spec, which is also the last part of its key.
    pub name: String,
    /// How many instances it has. A roll-back leaves this as it is, if the earlier version works with it.
    pub scaling: Scaling,
    /// The version that its instances run, or are being updated to.
    pub target: Version,
    /// The state of the update to `target`.
    pub rollout: Rollout,
    /// The good version before the last good one.
    pub previous: Option<u64>,
    /// The number of its newest version.
    pub newest: u64,
    /// The newest update, if it has failed.
    pub failed_update: Option<FailedUpdate>,
    /// The nodes on which instances have failed recently, the oldest first.
    pub failures: Vec<NodeFailure>,
    /// Whether it was deleted. The record stays until its instances have stopped.
    pub is_deleted: bool,
    /// Where each instance number has its volumes or its data directory, also while the count is lower.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<u32, DataLocation>,
    /// For each stored version of a container, the digest that a node has reported first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_digests: BTreeMap<u64, String>,
    /// The port that the cluster has chosen for the versions whose `[tcp]` names none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen_port: Option<u16>,
    /// The version that the last restart has made. Older instances of a module don't reach it by an upgrade in place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_version: Option<u64>,
    /// Whether callers need a right whatever the target says, since the update that made it private has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays_private: bool,
    /// What returns if the target keeps crashing soon after its update has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probation: Option<Box<Probation>>,
    /// The stored versions whose command in `[pre_deploy]` hasn't succeeded. They get no instance.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub awaiting_pre_deploy: BTreeSet<u64>,
    /// The unfinished and the recent runs of its commands.
    #[serde(default, skip_serializing_if = "Runs::is_empty")]
    pub runs: Runs,
}

/// The state of a deployment before its last update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probation {
    replaced: Version,
    previous: Option<u64>,
}

/// The node that has the data of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLocation {
    /// The only node on which the instance starts.
    pub node: NodeId,
    /// Whether an administrator has given the data up. The planner stops the instance, and then removes this entry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_released: bool,
    /// The node that has a copy of the released data. The planner then makes it the `node`, and keeps the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<NodeId>,
    /// The checksum of the names of the volumes with which the instance was last healthy, once it has been.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_storage: Option<u32>,
}

impl DataLocation {
    pub(crate) const fn new(node: NodeId) -> Self {
        Self { node, is_released: false, target: None, used_storage: None }
    }
}

/// How many instances a deployment has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scaling {
    /// This many.
    Fixed(u32),
    /// One on each node that can run it.
    EachNode,
    /// As many as the load needs.
    ByLoad {
        /// The measure and the limits.
        scale: ScaleSpec,
        /// The count that the planner has chosen.
        count: u32,
    },
}

/// A spec that never changes. It is stored at [`keys::version`](crate::keys::version).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Its number, from 1.
    pub number: u64,
    /// The spec, whose `count` and `scale` may be outdated.
    pub spec: ServiceSpec,
    /// The caller that applied it.
    pub by: String,
    /// When it was applied, in milliseconds since 1970.
    pub at_ms: i64,
}

impl Version {
    pub(crate) fn is_public(&self) -> bool {
        self.spec.expose.as_ref().is_some_and(|expose| expose.public)
    }
}

/// Whether the target of a deployment has proved to be good.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rollout {
    /// No version has been healthy yet, so there is none to return to.
    First,
    /// The target replaces this good version, which returns if the target fails.
    From(Box<Version>),
    /// The target is good.
    Done,
}

/// An update that has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedUpdate {
    /// The version that didn't become healthy.
    pub version: u64,
    /// Why it didn't.
    pub reason: String,
}

/// Records that an instance has failed on a node, which is avoided for some time or until it restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFailure {
    /// The node that new instances of the deployment avoid.
    pub node: NodeId,
    /// Its incarnation at that time.
    pub incarnation: Incarnation,
    /// The number of the instance.
    pub instance: u32,
}

/// Says why a deployment can't be changed in this way.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// The deployment of this name is being deleted.
    #[error("deployment {0} is being deleted; apply it again when its instances have stopped")]
    Deleting(String),
    /// The deployment of this name has no count.
    #[error("deployment {0} scales by load or runs on each node; change that in its file, and apply the file")]
    NoFixedCount(String),
    /// This count is too high.
    #[error("{0} instances are above the limit of {INSTANCES_MAX}")]
    TooMany(u32),
    /// The deployment of this name has only one good version.
    #[error("deployment {0} has no earlier version that was healthy; name a version, or apply a file")]
    NoEarlierVersion(String),
    /// The deployment of this name has nothing to release on the node.
    #[error("no such instance of {0} has its data on that node; hint: tiebeam deploy status {0}")]
    NoData(String),
    /// A release names a target, but the deployment of this name has one instance on each node.
    #[error("deployment {0} runs on each node, so its instances can't move to another one")]
    CannotMove(String),
    /// A roll-back that names no version would open a private service with this one.
    #[error("version {0} is public, unlike the present one; hint: to let anybody call it again, name that version")]
    WouldBePublic(u64),
    /// The deployment of this name runs actors or a module.
    #[error("deployment {0} can't run commands, since it has neither a [program] nor a [container]")]
    NoCommands(String),
    /// The deployment with this name has volumes that only its instances may mount.
    #[error("a command of {0} would run without the volumes in volumes.exclusive; hint: use docker exec on its node")]
    ExclusiveVolumes(String),
    /// The deployment of this name has as many unfinished runs as the limit.
    #[error("deployment {0} has {UNFINISHED_RUNS_MAX} unfinished runs, the limit; hint: tiebeam deploy status {0}")]
    TooManyRuns(String),
    /// An earlier version can't be scaled as the deployment is now.
    #[error("version {version} doesn't work with the present count or [scale] ({reason}); apply its file instead")]
    Incompatible {
        /// The number of the version.
        version: u64,
        /// The rule that it would break.
        reason: String,
    },
}

impl Deployment {
    /// Makes a deployment from a checked spec. The caller also stores its `target` as version 1.
    #[must_use]
    pub fn new(spec: ServiceSpec, by: &str, at_ms: i64) -> Self {
        let awaiting_pre_deploy = if spec.pre_deploy.is_some() { BTreeSet::from([1]) } else { BTreeSet::new() };
        Self {
            name: spec.name.clone(),
            scaling: Scaling::of(&spec, 0),
            target: Version { number: 1, spec, by: by.to_owned(), at_ms },
            rollout: Rollout::First,
            previous: None,
            newest: 1,
            failed_update: None,
            failures: Vec::new(),
            is_deleted: false,
            data: BTreeMap::new(),
            image_digests: BTreeMap::new(),
            chosen_port: None,
            restart_version: None,
            stays_private: false,
            probation: None,
            awaiting_pre_deploy,
            runs: Runs::default(),
        }
    }

    /// Applies a checked spec, and returns the new version if it needs one. The caller stores both in one transaction,
    /// and deletes the versions that this no longer [keeps](Self::keeps).
    ///
    /// # Errors
    /// If the deployment is being deleted.
    pub fn apply(&mut self, spec: ServiceSpec, by: &str, at_ms: i64) -> Result<Option<Version>, ChangeRefused> {
        self.check_exists()?;
        self.scaling = Scaling::of(&spec, self.count().unwrap_or(0));
        self.stays_private = false;
        let known = self.versions().find(|version| version.spec.is_same_version(&spec)).cloned();
        if let Some(known) = known {
            self.update_to(known);
            return Ok(None);
        }
        Ok(Some(self.add_version(spec, by, at_ms)))
    }

    /// Updates to a copy of the target, which the caller stores as after [`apply`](Self::apply). The command in
    /// `[pre_deploy]` runs again only if it hasn't succeeded.
    ///
    /// # Errors
    /// If the deployment is being deleted.
    pub fn restart(&mut self, by: &str, at_ms: i64) -> Result<Version, ChangeRefused> {
        self.check_exists()?;
        let digest = self.image_digests.get(&self.target.number).cloned();
        let awaits_pre_deploy = self.awaits_pre_deploy();
        let version = self.add_version(self.spec(), by, at_ms);
        if !awaits_pre_deploy {
            self.awaiting_pre_deploy.remove(&version.number);
        }
        if let Some(digest) = digest.filter(|_| version.spec.image.pull != PullPolicy::Always) {
            self.image_digests.insert(version.number, digest);
        }
        self.restart_version = Some(version.number);
        self.failures.clear();
        Ok(version)
    }

    /// Gives up the data that one instance or all instances have on `node`. With a `target`, they go to the copy there.
    ///
    /// # Errors
    /// If there is none, the instances can't move, or the deployment is being deleted.
    pub fn release(
        &mut self,
        node: NodeId,
        instance: Option<u32>,
        target: Option<NodeId>,
    ) -> Result<(), ChangeRefused> {
        self.check_exists()?;
        if target.is_some() && self.scaling == Scaling::EachNode {
            return Err(ChangeRefused::CannotMove(self.name.clone()));
        }
        let mut has_data = false;
        for (number, location) in &mut self.data {
            if location.node == node && instance.is_none_or(|instance| instance == *number) {
                location.is_released = true;
                location.target = target;
                has_data = true;
            }
        }
        if has_data { Ok(()) } else { Err(ChangeRefused::NoData(self.name.clone())) }
    }

    /// Sets the number of instances.
    ///
    /// # Errors
    /// If the deployment has no fixed count or is being deleted, or the count is above the limit.
    pub fn scale(&mut self, count: u32) -> Result<(), ChangeRefused> {
        self.check_exists()?;
        match &mut self.scaling {
            Scaling::Fixed(_) if count > INSTANCES_MAX => return Err(ChangeRefused::TooMany(count)),
            Scaling::Fixed(fixed) => *fixed = count,
            _ => return Err(ChangeRefused::NoFixedCount(self.name.clone())),
        }
        Ok(())
    }

    /// Returns whether its last update has failed in a way that only another change can end: it was rolled back, or the
    /// command in `[pre_deploy]` of its only version has failed.
    #[must_use]
    pub fn awaits_action(&self) -> bool {
        self.was_rolled_back() || self.failed_update.is_some() && self.awaits_pre_deploy()
    }

    fn was_rolled_back(&self) -> bool {
        self.failed_update.as_ref().is_some_and(|failed| failed.version != self.target.number)
    }

    /// Returns the number of the version that a roll-back chooses by default: the good one before the target.
    ///
    /// # Errors
    /// If there is none.
    pub fn earlier_version(&self) -> Result<u64, ChangeRefused> {
        let earlier = self.fallback().map(|version| version.number).or(self.previous);
        earlier.ok_or_else(|| ChangeRefused::NoEarlierVersion(self.name.clone()))
    }

    /// Checks a version that a roll-back has chosen by default.
    ///
    /// # Errors
    /// If it is public, and the deployment is meant to be private.
    pub fn check_stays_private(&self, version: &Version) -> Result<(), ChangeRefused> {
        if version.is_public() && (self.stays_private || !self.target.is_public()) {
            return Err(ChangeRefused::WouldBePublic(version.number));
        }
        Ok(())
    }

    /// Returns to a stored version. That is an update like any other, so it is undone if the version isn't healthy.
    ///
    /// # Errors
    /// If the deployment is being deleted, or the version doesn't work with the present scaling.
    pub fn roll_back(&mut self, version: Version) -> Result<(), ChangeRefused> {
        self.check_exists()?;
        let checked = self.scaling.put_into(version.spec.clone()).check();
        checked.map_err(|error| ChangeRefused::Incompatible { version: version.number, reason: error.to_string() })?;
        self.stays_private = false;
        self.update_to(version);
        Ok(())
    }

    /// Checks that it can run commands.
    ///
    /// # Errors
    /// If it runs actors or a module, has an exclusive volume, or is being deleted.
    pub fn check_runs_commands(&self) -> Result<(), ChangeRefused> {
        self.check_exists()?;
        if self.version_for_commands().spec.runs_actors() {
            return Err(ChangeRefused::NoCommands(self.name.clone()));
        }
        if !self.version_for_commands().spec.volumes.exclusive.is_empty() {
            return Err(ChangeRefused::ExclusiveVolumes(self.name.clone()));
        }
        Ok(())
    }

    /// Adds a run with a checked command, unless it has one with that id.
    ///
    /// # Errors
    /// If it can't run commands, or has too many unfinished runs.
    pub fn start_run(&mut self, run: Run) -> Result<(), ChangeRefused> {
        if self.runs.get(&run.id).is_some() {
            return Ok(());
        }
        self.check_runs_commands()?;
        if self.runs.unfinished().count() >= UNFINISHED_RUNS_MAX {
            return Err(ChangeRefused::TooManyRuns(self.name.clone()));
        }
        self.runs.add(run);
        Ok(())
    }

    /// Returns whether the version with this number must stay stored.
    #[must_use]
    pub fn keeps(&self, number: u64) -> bool {
        number.saturating_add(VERSIONS_KEPT) > self.newest
            || self.previous == Some(number)
            || self.version(number).is_some()
    }

    /// Returns the locations with which a later deployment of this name begins. The data may be removed meanwhile.
    #[must_use]
    pub fn remaining_data(&self) -> BTreeMap<u32, DataLocation> {
        let node = |location: &DataLocation| if location.is_released { location.target } else { Some(location.node) };
        self.data.iter().filter_map(|(number, location)| Some((*number, DataLocation::new(node(location)?)))).collect()
    }

    /// Returns the spec of the target with the present count or scale, and the present access.
    #[must_use]
    pub fn spec(&self) -> ServiceSpec {
        let mut spec = self.scaling.put_into(self.target.spec.clone());
        if self.stays_private
            && let Some(expose) = &mut spec.expose
        {
            expose.public = false;
        }
        spec
    }

    /// Returns the number of instances, unless there is one on each node.
    #[must_use]
    pub const fn count(&self) -> Option<u32> {
        match self.scaling {
            Scaling::Fixed(count) | Scaling::ByLoad { count, .. } => Some(count),
            Scaling::EachNode => None,
        }
    }

    /// Returns the version that returns if the target fails.
    #[must_use]
    pub fn fallback(&self) -> Option<&Version> {
        match &self.rollout {
            Rollout::From(version) => Some(version),
            Rollout::First | Rollout::Done => None,
        }
    }

    /// Returns the target or the fallback, if it has this number.
    #[must_use]
    pub fn version(&self, number: u64) -> Option<&Version> {
        self.versions().find(|version| version.number == number)
    }

    /// Returns what [`DataLocation::used_storage`] is after a version has run. A data directory has no names.
    pub(crate) fn storage_of(&self, version: u64) -> Option<u32> {
        let spec = &self.version(version).filter(|version| version.spec.has_state())?.spec;
        let names: Vec<_> = spec.container.iter().flat_map(|it| it.volumes.keys()).map(String::as_str).collect();
        Some(checksum::crc32c(names.join("/").as_bytes()))
    }

    /// Returns whether an instance has been healthy on `node` with the data directory or the volumes of a version.
    pub(crate) fn expects_data(&self, instance: u32, version: u64, node: NodeId) -> bool {
        let location = self.data.get(&instance).filter(|location| location.node == node);
        location.is_some_and(|it| it.used_storage.is_some() && it.used_storage == self.storage_of(version))
    }

    /// Returns whether the locations of stopped instances are kept. Edges come and go, and an instance on each node
    /// finds its volumes under any number.
    pub(crate) fn keeps_unused_locations(&self) -> bool {
        self.scaling != Scaling::EachNode || self.versions().any(|version| version.spec.data.is_some())
    }

    /// Takes from the `former` record the fields that a node of an earlier release drops with each change.
    pub(crate) fn restore_dropped_fields(&mut self, former: &Self) {
        if self.is_deleted || former.is_deleted {
            return;
        }
        if self.data.is_empty() && former.keeps_unused_locations() {
            self.data.clone_from(&former.data);
            // The planner itself removes these.
            self.data.retain(|_, location| !location.is_released || location.target.is_some());
        }
        for (number, digest) in &former.image_digests {
            if self.keeps(*number) {
                self.image_digests.entry(*number).or_insert_with(|| digest.clone());
            }
        }
        self.restart_version = self.restart_version.or(former.restart_version);
    }

    /// Returns whether the target gets no instance, since its command in `[pre_deploy]` hasn't succeeded.
    pub(crate) fn awaits_pre_deploy(&self) -> bool {
        self.awaiting_pre_deploy.contains(&self.target.number)
    }

    /// Returns the version with which other commands run: the target, unless its migration is still to come.
    pub(crate) fn version_for_commands(&self) -> &Version {
        self.fallback().filter(|_| self.awaits_pre_deploy()).unwrap_or(&self.target)
    }

    /// Adds the run of the target's `[pre_deploy]` if that is due. It follows that of an abandoned version, so that two
    /// migrations don't overlap.
    pub(crate) fn begin_pre_deploy(&mut self) {
        let Version { number, spec, by, at_ms } = &self.target;
        let is_due = self.awaits_pre_deploy() && self.failed_update.is_none() && self.runs.pre_deploy().is_none();
        if is_due && let Some(command) = &spec.pre_deploy {
            let run = Run::new(&format!("pre-deploy.{number}"), command.clone(), by, *at_ms);
            self.runs.add(Run { pre_deploy_of: Some(*number), ..run });
        }
    }

    /// Records the end of a run. That of `[pre_deploy]` lets its version start, or fails the update.
    pub(crate) fn end_run(&mut self, run: &Run, end: RunEnd) {
        self.runs.end(run, end);
        let Some(version) = run.pre_deploy_of else { return };
        let Some(end) = self.runs.get(&run.id).and_then(|ended| ended.end.clone()) else { return };

        let place = end.node.map(|node| format!(" on {node}")).unwrap_or_default();
        match end.outcome {
            RunOutcome::Succeeded => _ = self.awaiting_pre_deploy.remove(&version),
            _ if version != self.target.number => {}
            RunOutcome::Failed { reason, .. } => {
                self.fail_update(format!("its pre-deploy command has failed{place}: {reason}"));
            }
            RunOutcome::Cancelled => self.fail_update("its pre-deploy command was cancelled".to_owned()),
        }
    }

    pub(crate) fn has_first_version_failed(&self) -> bool {
        self.rollout == Rollout::First && self.failed_update.is_some()
    }

    /// Records that the target is good.
    pub(crate) fn finish_update(&mut self) {
        // A first version that recovers has failed wherever it was tried, which says nothing about those nodes.
        if self.has_first_version_failed() {
            self.failures.clear();
        }
        // A roll-back after a restart must lead to other code.
        let is_restart = self.fallback().is_some_and(|fallback| {
            fallback.spec.is_same_version(&self.target.spec)
                && self.image_digests.get(&fallback.number) == self.image_digests.get(&self.target.number)
        });
        if !is_restart {
            let replaced = self.fallback().filter(|fallback| self.may_return_to(fallback)).cloned();
            self.probation = replaced.map(|replaced| Box::new(Probation { replaced, previous: self.previous }));
            self.previous = self.fallback().map(|version| version.number);
        }
        self.rollout = Rollout::Done;
        self.failed_update = None;
    }

    /// Returns whether the target may give way to `replaced` after the update has ended. An administrator's roll-back
    /// is not undone. The end of an update frees the addresses and volumes that only `replaced` has for other
    /// deployments.
    fn may_return_to(&self, replaced: &Version) -> bool {
        let old = &replaced.spec;
        let new = &self.target.spec;
        replaced.number < self.target.number
            && old.expose == new.expose
            && old.tcp == new.tcp
            && self.storage_of(replaced.number) == self.storage_of(self.target.number)
    }

    /// Undoes the last update, although it has ended.
    pub(crate) fn fail_probation(&mut self, reason: String) {
        let Some(probation) = self.probation.take() else { return };
        self.previous = probation.previous;
        self.rollout = Rollout::From(Box::new(probation.replaced));
        // The version was at fault, not the nodes.
        self.failures.clear();
        self.fail_update(reason);
    }

    /// Returns to the fallback. A first version stays, since it may recover when a node or a setting is added.
    pub(crate) fn fail_update(&mut self, reason: String) {
        let mut failed = FailedUpdate { version: self.target.number, reason };
        if let Some(fallback) = self.fallback().cloned() {
            if self.check_stays_private(&fallback).is_err() {
                self.stays_private = true;
                failed.reason.push_str("; the service stays private until you apply a public file");
            }
            // For example, a version that takes no calls would shrink to zero if it were scaled by them.
            if self.scaling.put_into(fallback.spec.clone()).check().is_err() {
                self.scaling = self.count().map_or_else(|| Scaling::of(&fallback.spec, 1), Scaling::Fixed);
            }
            self.update_to(fallback);
        }
        self.failed_update.get_or_insert(failed);
    }

    /// Returns the target and the fallback.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &Version> {
        std::iter::once(&self.target).chain(self.fallback())
    }

    fn add_version(&mut self, spec: ServiceSpec, by: &str, at_ms: i64) -> Version {
        self.newest += 1;
        let version = Version { number: self.newest, spec, by: by.to_owned(), at_ms };
        self.update_to(version.clone());
        let digests = std::mem::take(&mut self.image_digests);
        self.image_digests = digests.into_iter().filter(|(number, _)| self.keeps(*number)).collect();

        let awaiting = std::mem::take(&mut self.awaiting_pre_deploy);
        self.awaiting_pre_deploy = awaiting.into_iter().filter(|number| self.keeps(*number)).collect();
        if version.spec.pre_deploy.is_some() {
            self.awaiting_pre_deploy.insert(version.number);
        }
        version
    }

    fn update_to(&mut self, version: Version) {
        if version.number == self.target.number {
            // Applying the good file again acknowledges a failed update. A first version repeats its failed command.
            let repeats_command = self.awaits_pre_deploy();
            self.failed_update.take_if(|failed| failed.version != version.number || repeats_command);
            return;
        }
        let replaced = std::mem::replace(&mut self.target, version);
        self.failed_update = None;
        self.probation = None;
        match &self.rollout {
            // These failures say nothing about the nodes, since the version never worked.
            Rollout::First => self.failures.clear(),
            Rollout::From(fallback) if fallback.number == self.target.number => self.rollout = Rollout::Done,
            Rollout::From(_) => {}
            Rollout::Done => self.rollout = Rollout::From(Box::new(replaced)),
        }
    }

    fn check_exists(&self) -> Result<(), ChangeRefused> {
        if self.is_deleted { Err(ChangeRefused::Deleting(self.name.clone())) } else { Ok(()) }
    }
}

impl Scaling {
    /// Returns the scaling of `spec`. Scaling by load continues from `count`, so that applying a file stops nothing.
    fn of(spec: &ServiceSpec, count: u32) -> Self {
        match (&spec.scale, spec.initial_count()) {
            (Some(scale), _) => Self::ByLoad { scale: scale.clone(), count: count.max(scale.min).min(scale.max) },
            (None, Count::Fixed(count)) => Self::Fixed(count),
            (None, Count::EachNode) => Self::EachNode,
        }
    }

    fn put_into(&self, mut spec: ServiceSpec) -> ServiceSpec {
        let (count, scale) = match self {
            Self::Fixed(count) => (Some(Count::Fixed(*count)), None),
            Self::EachNode => (Some(Count::EachNode), None),
            Self::ByLoad { scale, .. } => (None, Some(scale.clone())),
        };
        spec.count = count;
        spec.scale = scale;
        spec
    }
}
