//! Compares declared resources with the cluster, checks the changes, and puts them in order.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use serde_json::Value;
use tiebeam_admin::{Caller, Problem};
use tiebeam_api::declared::{ChangeAction, DeclaredResource, Plan, PlanError, PlannedChange, ResourceId};

use crate::provider::{Draft, KindInfo, Provider, Resources, SECRETS, Specs};
use crate::store::Store;

/// The longest name of a declared resource. It leaves room for the prefixes of its keys.
const NAME_BYTES_MAX: usize = 800;

/// The inputs of a plan.
pub(crate) struct Planner<'a> {
    /// Each kind follows those that it depends on.
    pub(crate) providers: &'a [Arc<dyn Provider>],
    pub(crate) stores: &'a BTreeMap<String, Store>,
    pub(crate) caller: &'a Caller,
    pub(crate) application: Option<&'a str>,
    pub(crate) prunes: bool,
    pub(crate) adopts: bool,
    pub(crate) owners: BTreeMap<ResourceId, String>,
    pub(crate) unfinished: BTreeSet<ResourceId>,
    pub(crate) secrets: BTreeSet<String>,
}

/// The part of a plan that is made.
#[derive(Default)]
struct Progress {
    plan: Plan,
    planned: Resources,
    /// In the order of creation, which is reversed at the end.
    deletions: Vec<PlannedChange>,
}

/// The declared resources of one kind, by name.
type Declared = BTreeMap<String, DeclaredResource>;

impl Planner<'_> {
    /// Makes the plan. It fails only if the cluster can't be read; invalid resources become errors of the plan.
    pub(crate) async fn plan(&self, resources: Vec<DeclaredResource>) -> Result<Plan, Problem> {
        let mut progress = Progress::default();
        let mut declared = self.group(resources, &mut progress.plan);
        let pruned = self.pruned(&declared);
        let needed = self.needed_kinds(&declared);

        for provider in self.providers {
            let provider = provider.as_ref();
            let kind = provider.kind();
            let declared = declared.remove(&kind.id).unwrap_or_default();
            let names: Vec<String> = declared.keys().cloned().collect();

            // Any resource may use one that is pruned.
            let current = if !pruned.is_empty() {
                provider.list().await?
            } else if needed.contains(&kind.id) {
                provider.read(&names).await?
            } else {
                continue;
            };

            let mut planned = current.clone();
            self.plan_deletions(provider, &pruned, &mut planned, &mut progress);
            planned.extend(self.normalize(provider, &declared, &current, &mut progress).await?);
            progress.planned.0.insert(kind.id.clone(), planned);

            let changes = self.compare(provider, &declared, &current, &mut progress).await?;
            self.check_store(&kind, &changes, &mut progress.plan).await?;

            let (ordered, cyclic) = order(provider, changes, &progress.planned);
            for change in cyclic.iter().filter(|change| change.action == ChangeAction::Create) {
                refuse(&mut progress.plan, &change.id, "its references form a cycle; hint: add one of them later");
            }
            progress.plan.changes.extend(ordered.into_iter().chain(cyclic));
        }
        self.check_unused(&mut progress);

        let Progress { mut plan, deletions, .. } = progress;
        plan.changes.extend(deletions.into_iter().rev());
        if !plan.errors.is_empty() {
            plan.changes.clear();
        }
        self.mark_losses(&mut plan.changes).await?;
        Ok(plan)
    }

    async fn mark_losses(&self, changes: &mut [PlannedChange]) -> Result<(), Problem> {
        for provider in self.providers {
            let kind = provider.kind().id;
            for change in &mut *changes {
                if change.id.kind == kind && change.before.is_some() && !change.deletes_data {
                    change.deletes_data = provider.destroys_data(&change.id.name, change.after.as_ref()).await?;
                }
            }
        }
        Ok(())
    }

    fn group(&self, resources: Vec<DeclaredResource>, plan: &mut Plan) -> BTreeMap<String, Declared> {
        let kinds: Vec<String> = self.providers.iter().map(|provider| provider.kind().id).collect();
        let mut by_kind = BTreeMap::<String, Declared>::new();
        for resource in resources {
            let id = resource.id.clone();
            if !kinds.contains(&id.kind) {
                refuse(plan, &id, format!("this node has no kind {:?}, only {}", id.kind, kinds.join(", ")));
            } else if let Err(problem) = check_name(&id.name) {
                refuse(plan, &id, problem);
            } else if by_kind.entry(id.kind.clone()).or_default().insert(id.name.clone(), resource).is_some() {
                refuse(plan, &id, "it is declared twice");
            }
        }
        by_kind
    }

    fn pruned(&self, declared: &BTreeMap<String, Declared>) -> Vec<ResourceId> {
        let is_declared = |id: &ResourceId| declared.get(&id.kind).is_some_and(|names| names.contains_key(&id.name));
        let owned = self.owners.keys().filter(|id| self.owner(id) == self.application);
        owned.filter(|id| self.prunes && !is_declared(id)).cloned().collect()
    }

    fn needed_kinds(&self, declared: &BTreeMap<String, Declared>) -> BTreeSet<String> {
        let kinds = self.providers.iter().map(|provider| provider.kind());
        let earlier = kinds.filter(|kind| declared.contains_key(&kind.id)).flat_map(|kind| kind.after);
        earlier.map(|kind| (*kind).to_owned()).chain(declared.keys().cloned()).collect()
    }

    fn owner(&self, id: &ResourceId) -> Option<&str> {
        self.owners.get(id).map(String::as_str)
    }

    fn plan_deletions(
        &self,
        provider: &dyn Provider,
        pruned: &[ResourceId],
        planned: &mut Specs,
        progress: &mut Progress,
    ) {
        let kind = provider.kind();
        let mut deletions = Vec::new();
        for id in pruned.iter().filter(|id| id.kind == kind.id) {
            if let Err(problem) = self.caller.require_role(kind.delete_role) {
                refuse(&mut progress.plan, id, format!("it can't be pruned: {problem}"));
            }
            if matches!(self.caller, Caller::Account(_)) && *id == ResourceId::new("users", self.caller.name()) {
                refuse(&mut progress.plan, id, "you would lose your rights halfway; hint: ask another administrator");
            }
            // A resource that is gone is deleted too, since its last deletion may have been interrupted.
            let mut deletion = change(id, ChangeAction::Delete, planned.remove(&id.name));
            deletion.deletes_data = kind.holds_data;
            deletions.push(deletion);
        }
        let (ordered, cyclic) = order(provider, deletions, &progress.planned);
        progress.deletions.extend(ordered.into_iter().chain(cyclic));
    }

    /// An invalid spec becomes null, so that references to it cause no further errors.
    async fn normalize(
        &self,
        provider: &dyn Provider,
        declared: &Declared,
        current: &Specs,
        progress: &mut Progress,
    ) -> Result<Specs, Problem> {
        let may_read = self.caller.require_role(provider.kind().read_role);
        let mut specs = Specs::new();
        for (name, resource) in declared {
            tiebeam_world::consume_budget().await;
            let normalized = match &may_read {
                Ok(()) => provider.normalize(self.draft(resource, current, &progress.planned)).await,
                Err(problem) => Err(problem.clone()),
            };
            let spec = collect_error(&mut progress.plan, &resource.id, normalized)?;
            specs.insert(name.clone(), spec.unwrap_or_default());
        }
        Ok(specs)
    }

    async fn compare(
        &self,
        provider: &dyn Provider,
        declared: &Declared,
        current: &Specs,
        progress: &mut Progress,
    ) -> Result<Vec<PlannedChange>, Problem> {
        let kind = provider.kind();
        let Progress { plan, planned, deletions } = progress;
        // An unchanged definition, for example, may lose the only binding that matches one of its tasks.
        let may_lose_dependency = deletions.iter().any(|deletion| kind.after.contains(&deletion.id.kind.as_str()));

        let mut changes = Vec::new();
        for (name, resource) in declared {
            tiebeam_world::consume_budget().await;
            let id = &resource.id;
            let draft = self.draft(resource, current, planned);
            let after = &planned.of(&kind.id)[name];
            if after.is_null() {
                continue;
            }

            let mut action = self.action(id, draft.current, after);
            if action.is_none() && provider.was_rolled_back(name).await? {
                action = Some(ChangeAction::Finish);
            }
            let Some(action) = action else {
                plan.unchanged += 1;
                if may_lose_dependency {
                    collect_error(plan, id, provider.check(draft).await)?;
                }
                continue;
            };

            let checked = self.check(provider, id, draft, after).await;
            collect_error(plan, id, checked)?;
            let mut change = change(id, action, draft.current.cloned());
            change.after = Some(after.clone());
            changes.push(change);
        }
        Ok(changes)
    }

    fn draft<'a>(&'a self, resource: &'a DeclaredResource, current: &'a Specs, planned: &'a Resources) -> Draft<'a> {
        let DeclaredResource { id, spec, has_upload, .. } = resource;
        Draft {
            name: &id.name,
            spec,
            current: current.get(&id.name),
            planned,
            caller: self.caller,
            has_upload: *has_upload,
        }
    }

    fn action(&self, id: &ResourceId, before: Option<&Value>, after: &Value) -> Option<ChangeAction> {
        match before {
            None => Some(ChangeAction::Create),
            Some(_) if self.adopts && self.owner(id) != self.application => Some(ChangeAction::Adopt),
            Some(before) if before != after => Some(ChangeAction::Update),
            Some(_) => self.unfinished.contains(id).then_some(ChangeAction::Finish),
        }
    }

    async fn check(
        &self,
        provider: &dyn Provider,
        id: &ResourceId,
        draft: Draft<'_>,
        after: &Value,
    ) -> Result<(), Problem> {
        self.caller.require_role(provider.kind().apply_role)?;
        if let Some(owner) = self.owner(id)
            && Some(owner) != self.application
            && draft.current.is_some()
            && !self.adopts
        {
            return Err(Problem::conflict(format!(
                "it belongs to the application {owner}; hint: --adopt takes it over"
            )));
        }

        let mut missing = Vec::new();
        for reference in provider.references(draft.name, after, draft.planned) {
            let ResourceId { kind, name, .. } = &reference.to;
            let key = &reference.key;
            if !reference.is_required || draft.planned.of(kind).contains_key(name) {
                continue;
            }
            if kind != SECRETS {
                missing.push(format!("{key}: {kind}/{name} would be missing; hint: declare it"));
            } else if !self.secrets.contains(name) {
                missing.push(format!("{key}: there is no secret {name}; hint: tiebeam config set {name} VALUE"));
            }
        }
        if !missing.is_empty() {
            return Err(Problem::invalid(missing.join("\n")));
        }

        provider.check(draft).await
    }

    /// Applies the rules of the store: its limit, and that an unreadable record is never overwritten.
    async fn check_store(&self, kind: &KindInfo, changes: &[PlannedChange], plan: &mut Plan) -> Result<(), Problem> {
        let Some(store) = self.stores.get(&kind.id).filter(|_| !changes.is_empty()) else { return Ok(()) };
        let views = store.views().await?;

        let count_max = store.kind.count_max;
        let mut creations = changes.iter().filter(|change| change.action == ChangeAction::Create);
        if let Some(excess) = creations.nth(count_max.saturating_sub(views.len())) {
            refuse(
                plan,
                &excess.id,
                format!("the cluster would exceed its limit of {count_max} {}", store.kind.plural),
            );
        }

        for view in views {
            if let Some(error) = view.error
                && let Some(change) = changes.iter().find(|change| change.id.name == view.name)
            {
                refuse(plan, &change.id, error);
            }
        }
        Ok(())
    }

    fn check_unused(&self, Progress { plan, planned, deletions }: &mut Progress) {
        let deleted: BTreeSet<_> = deletions.iter().filter(|it| it.before.is_some()).map(|it| &it.id).collect();
        if deleted.is_empty() {
            return;
        }
        for provider in self.providers {
            let kind = provider.kind().id;
            for (name, spec) in planned.of(&kind) {
                for reference in provider.references(name, spec, planned) {
                    if deleted.contains(&reference.to) {
                        refuse(plan, &reference.to, format!("it can't be pruned, since {kind}/{name} uses it"));
                    }
                }
            }
        }
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), Problem> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(Problem::invalid(format!("the name has {} bytes, expected 1 to {NAME_BYTES_MAX}", name.len())))
}

/// Puts each change of one kind after those that it refers to. The second list has those that a cycle holds back.
fn order(
    provider: &dyn Provider,
    mut waiting: Vec<PlannedChange>,
    all: &Resources,
) -> (Vec<PlannedChange>, Vec<PlannedChange>) {
    let mut ordered = Vec::new();
    loop {
        let ids: BTreeSet<_> = waiting.iter().map(|change| change.id.clone()).collect();
        let is_ready = |change: &mut PlannedChange| {
            let Some(spec) = change.after.as_ref().or(change.before.as_ref()) else { return true };
            !provider.references(&change.id.name, spec, all).iter().any(|it| it.is_required && ids.contains(&it.to))
        };
        ordered.extend(waiting.extract_if(.., is_ready));
        if waiting.len() == ids.len() {
            return (ordered, waiting);
        }
    }
}

fn change(id: &ResourceId, action: ChangeAction, before: Option<Value>) -> PlannedChange {
    let mut change = PlannedChange::default();
    change.id = id.clone();
    change.action = action;
    change.before = before;
    change
}

/// Adds a refusal to the plan. A failure of the cluster ends the plan instead, since it says nothing about the spec.
fn collect_error<T>(plan: &mut Plan, id: &ResourceId, result: Result<T, Problem>) -> Result<Option<T>, Problem> {
    match result {
        Err(problem) if problem.status().is_client_error() => {
            refuse(plan, id, problem);
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Adds one error for each line of `reason`.
fn refuse(plan: &mut Plan, id: &ResourceId, reason: impl Display) {
    for line in reason.to_string().split('\n') {
        let mut error = PlanError::default();
        error.id = id.clone();
        // The parsers of specs call the whole spec "the file", but here a file has many.
        line.trim_start_matches("the file: ").clone_into(&mut error.message);
        plan.errors.push(error);
    }
}
