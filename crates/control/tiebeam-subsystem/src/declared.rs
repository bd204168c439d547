//! Joins the list of all declared resources to a node.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_admin::Operations;
use tiebeam_api::declared::ResourceView;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_declared::{Inventory, rights_providers};
use tiebeam_kv::settings::Settings;
use tiebeam_rights::Rights;
use tiebeam_wire::Instant;
use tiebeam_world::{lock, now};

use crate::check::{Check, Checked};
use crate::context::Context;
use crate::subsystem::Subsystem;
use crate::tree::Tree;

/// The record of a declared resource can't be read.
const UNREADABLE: ProblemType = ProblemType::critical("resource_unreadable", "resource", Area::Resources);

/// How long a good result of the check holds for each resource, since the check reads all records.
const PAUSE_PER_RESOURCE: Duration = Duration::from_millis(5);

/// Makes the subsystem that lists the declared resources of the `others`.
#[must_use]
pub fn inventory(context: &Context, rights: &Rights, others: &[Box<dyn Subsystem>]) -> Inventory {
    let kinds = others.iter().flat_map(|subsystem| subsystem.declared_kinds());
    let stores = kinds.map(|kind| context.store(kind)).collect();
    let mut providers = rights_providers(rights, Settings::new(context.kv.clone(), &*context.name));
    providers.extend(others.iter().flat_map(|subsystem| subsystem.providers()));
    Inventory::new(context.kv.clone(), context.cluster.clone(), stores, providers)
}

impl Subsystem for Inventory {
    fn supervise(&mut self, _: &Tree) {}

    fn checks(&self) -> Vec<Check> {
        let inventory = self.clone();
        let due = Arc::new(Mutex::new(now()));
        vec![Check::of_cluster("resources", &[UNREADABLE], move |_| check(inventory.clone(), Arc::clone(&due)))]
    }

    fn operations(&self) -> Operations {
        self.admin_operations()
    }

    #[cfg(feature = "dashboard")]
    fn pages(&self) -> tiebeam_dashboard::Pages {
        tiebeam_declared::page::pages(self.clone())
    }
}

async fn check(inventory: Inventory, due: Arc<Mutex<Instant>>) -> Checked {
    if now() < *lock(&due) {
        return Ok(Vec::new());
    }
    let resources = inventory.views(None).await.map_err(|problem| problem.to_string())?;
    let problems: Vec<_> = resources.iter().filter_map(unreadable).collect();
    if problems.is_empty() {
        *lock(&due) = now() + PAUSE_PER_RESOURCE * resources.len() as u32;
    }
    Ok(problems)
}

fn unreadable(resource: &ResourceView) -> Option<ClusterProblem> {
    let error = resource.error.as_deref()?;
    let (what, remedy) = error.split_once("; hint: ").unwrap_or((error, "delete it, and declare it again"));
    Some(UNREADABLE.of(format!("{}/{}", resource.kind, resource.name), what, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_resource_is_a_problem() {
        let mut resource = ResourceView::default();
        resource.kind = "schedules".to_owned();
        resource.name = "a".to_owned();
        assert_eq!(unreadable(&resource), None);
        resource.error = Some("schedule a can't be read; hint: upgrade".to_owned());
        assert_eq!(unreadable(&resource), Some(UNREADABLE.of("schedules/a", "schedule a can't be read", "upgrade")));
    }
}
