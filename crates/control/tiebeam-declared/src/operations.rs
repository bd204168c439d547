//! The admin operations that apply to all kinds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::declared::{AppliedResource, Plan, ReferenceView, ResourceId, ResourceView};
use tiebeam_api::operations::{
    ApplyResource, GetFileSchema, ListKinds, ListReferences, ListResources, ListSpecs, PlanResources, PruneResource,
};
use tiebeam_wire::ClusterVersion;

use crate::inventory::Inventory;
use crate::owners::Owners;
use crate::planner::{Planner, check_name};
use crate::provider::Specs;
use crate::{file_schema, settings};

/// How long a new cluster may take to reach its version, and a node that has just started to learn it.
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);
const VERSION_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Inventory {
    /// Returns the admin operations that apply to all kinds.
    #[must_use]
    pub fn admin_operations(&self) -> Operations {
        Operations::default()
            .with_state(self, list)
            .with_state(self, kinds)
            .with_state(self, schema)
            .with_state(self, references)
            .with_state(self, specs)
            .with_state(self, plan)
            .with_state(self, apply)
            .with_state(self, prune)
    }

    /// Nodes of earlier releases would delete a resource without its owner.
    async fn owners(&self) -> Result<Owners, Problem> {
        let deadline = tiebeam_world::now() + VERSION_TIMEOUT;
        while let Err(error) = self.cluster.version().require(ClusterVersion::V4, "tiebeam apply") {
            if tiebeam_world::now() >= deadline {
                return Err(Problem::conflict(error));
            }
            tiebeam_world::sleep(VERSION_POLL_INTERVAL).await;
        }
        Ok(Owners(self.kv.clone()))
    }
}

async fn list(inventory: Inventory, _: Call, request: ListResources) -> Result<Vec<ResourceView>, Problem> {
    let mut views = inventory.views(request.kind.as_deref()).await?;
    if request.unreadable == Some(true) {
        views.retain(|view| view.error.is_some());
    }
    Ok(views)
}

async fn kinds(inventory: Inventory, _: Call, _: ListKinds) -> Result<Vec<String>, Problem> {
    Ok(inventory.kinds())
}

async fn schema(inventory: Inventory, _: Call, _: GetFileSchema) -> Result<Value, Problem> {
    Ok(file_schema::of(inventory.providers.iter().map(|provider| provider.kind())))
}

async fn references(inventory: Inventory, _: Call, request: ListReferences) -> Result<Vec<ReferenceView>, Problem> {
    let mut views = inventory.references(request.kind.as_deref()).await?;
    views.retain(|view| request.name.as_ref().is_none_or(|name| view.to.name == *name));
    Ok(views)
}

async fn specs(inventory: Inventory, call: Call, request: ListSpecs) -> Result<Specs, Problem> {
    let provider = inventory.provider(&request.kind)?;
    let may_read = call.caller().require_role(provider.kind().read_role);
    let Some(application) = request.application else {
        may_read?;
        return provider.list().await;
    };
    let mut owned = inventory.owners().await?.all().await?;
    owned.retain(|id, owner| id.kind == request.kind && *owner == application);
    if owned.is_empty() {
        return Ok(Specs::new());
    }
    may_read?;
    let names: Vec<String> = owned.into_keys().map(|id| id.name).collect();
    let mut specs = provider.read(&names).await?;
    specs.retain(|name, _| names.binary_search(name).is_ok());
    Ok(specs)
}

async fn plan(inventory: Inventory, call: Call, request: PlanResources) -> Result<Plan, Problem> {
    let prunes = request.prune == Some(true);
    let adopts = request.adopt == Some(true);
    match &request.application {
        Some(application) => check_application(application)?,
        None if prunes || adopts => {
            let hint = "begin a file with application = \"NAME\"";
            return Err(Problem::invalid(format!("only an application can prune or adopt; hint: {hint}")));
        }
        None => {}
    }

    let owners = inventory.owners().await?;
    let planner = Planner {
        providers: &inventory.providers,
        stores: &inventory.stores,
        caller: call.caller(),
        application: request.application.as_deref(),
        prunes,
        adopts,
        owners: valid_owners(&inventory, &owners, &request).await?,
        unfinished: owners.unfinished().await?,
        secrets: settings::secret_paths(&inventory.kv).await?,
    };
    planner.plan(request.resources).await
}

/// Returns all owners, without those of resources that the plan would prune or adopt and that were created again.
async fn valid_owners(
    inventory: &Inventory,
    owners: &Owners,
    request: &PlanResources,
) -> Result<BTreeMap<ResourceId, String>, Problem> {
    let declared: BTreeSet<&ResourceId> = request.resources.iter().map(|resource| &resource.id).collect();
    let mut valid = BTreeMap::new();
    for (id, owner) in owners.all().await? {
        let matters = if declared.contains(&id) { request.adopt } else { request.prune };
        if matters == Some(true) && request.application.as_ref() == Some(&owner) {
            let incarnation = inventory.provider(&id.kind)?.incarnation(&id.name).await?;
            if owners.is_recreated(&id, incarnation).await? {
                continue;
            }
        }
        valid.insert(id, owner);
    }
    Ok(valid)
}

async fn apply(inventory: Inventory, call: Call, request: ApplyResource) -> Result<AppliedResource, Problem> {
    let provider = inventory.provider(&request.kind)?;
    call.caller().require_role(provider.kind().apply_role)?;
    check_name(&request.name)?;
    if let Some(owner) = request.owner.as_deref().filter(|owner| !owner.is_empty()) {
        check_application(owner)?;
    }

    let id = ResourceId::new(&request.kind, &request.name);
    let owners = inventory.owners().await?;
    let undo = owners.begin(&id, request.owner.as_deref()).await?;

    let result = provider.apply(&call, &id.name, &request.spec).await;
    match &result {
        Ok(applied) if !applied.in_progress => {
            let incarnation = provider.incarnation(&id.name).await?;
            owners.finish(&id, incarnation).await?;
        }
        Err(problem) if problem.status().is_client_error() => {
            tracing::debug!(resource = %id, status = %problem.status(), "change was refused, restoring the owner");
            owners.commit(undo).await?;
        }
        // A part of the change may be made, so the next plan repeats it.
        Err(problem) => tracing::debug!(resource = %id, status = %problem.status(), "change stays unfinished"),
        Ok(_) => tracing::debug!(resource = %id, "change is still in progress"),
    }
    result
}

async fn prune(inventory: Inventory, call: Call, request: PruneResource) -> Result<(), Problem> {
    let provider = inventory.provider(&request.kind)?;
    call.caller().require_role(provider.kind().delete_role)?;
    check_name(&request.name)?;

    let id = ResourceId::new(&request.kind, &request.name);
    let owners = inventory.owners().await?;
    let incarnation = provider.incarnation(&id.name).await?;
    let is_recreated = owners.is_recreated(&id, incarnation).await?;
    if is_recreated || owners.of(&id).await?.as_ref() != Some(&request.application) {
        // The answer to an earlier request may have been lost.
        if !provider.read(std::slice::from_ref(&id.name)).await?.contains_key(&id.name) {
            return Ok(());
        }
        tracing::debug!(resource = %id, is_recreated, "resource isn't pruned: the application doesn't own it");
        return Err(Problem::conflict(format!("{id} doesn't belong to the application {}", request.application)));
    }

    owners.begin(&id, None).await?;
    match provider.delete(&call, &id.name).await {
        Err(problem) if problem.status().as_u16() != 404 => Err(problem),
        _ => Ok(owners.forget(&id).await?),
    }
}

fn check_application(name: &str) -> Result<(), Problem> {
    tiebeam_api::deployment::check_name(name)
        .map_err(|error| Problem::invalid(format!("application: {}", error.reason)))
}
