//! Applies, redrives and deletes routes, on any node.

use futures::future::try_join_all;
use tiebeam_admin::Problem;
use tiebeam_api::route::{AppliedRoute, RouteSource, RouteSpec, RouteTarget};
use tiebeam_declared::{Attempts, Write};
use tiebeam_events::{CLUSTER_TOPIC, USER_TOPIC};
use tiebeam_subsystem::Context;
use tiebeam_topic_host::{DroppedBacklog, group_problem, topic_problem};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::internal;
use tiebeam_wire::{ClusterVersion, Role};
use tiebeam_world::error_chain;

use crate::activity::{self, Report};
use crate::offsets::{self, LEAVE_POLL_INTERVAL, LEAVE_TIMEOUT, OffsetError, is_missing};
use crate::rule::Rule;
use crate::stored::{self, ROUTES, StoredRoute, dead_letter_topic, group, source_topics};
use crate::targets::Targets;
use crate::{kinds, loops};

/// The lock that one change at a time holds, so that two of them can't close a loop or reset each other's offsets.
const LOCK: &str = "tiebeam/routes";

/// The routes of the cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Routes {
    pub(crate) context: Context,
    pub(crate) targets: Targets,
}

/// A route before and after a change.
struct Committed {
    former: Option<StoredRoute>,
    route: StoredRoute,
    warning: Option<String>,
}

/// The cores that haven't confirmed a change in time. Its text lists their names.
#[derive(Debug, thiserror::Error)]
#[error("{}", .names.join(", "))]
struct LateCores {
    names: Vec<String>,
}

impl Routes {
    pub(crate) async fn apply(&self, spec: RouteSpec, by: &str) -> Result<AppliedRoute, Problem> {
        self.context.store(&ROUTES).check_version().await?;
        Rule::new(spec.clone(), 0).map_err(|error| Problem::invalid(format!("the route is not valid: {error}")))?;
        let warnings = kinds::check(&spec.from).map_err(Problem::invalid)?;
        check_writable(&spec.to)?;
        if spec.workflow_id.is_some() {
            let version = self.context.cluster.version();
            version.require(ClusterVersion::V5, "workflow_id in a route").map_err(Problem::conflict)?;
        }

        // A route can be paused while its source or its target is missing.
        if !spec.paused {
            self.check_existence(&spec).await?;
        }

        let mut applied = self.locked(&spec.name, self.store(&spec, by)).await?;
        applied.warnings.extend(warnings);
        Ok(applied)
    }

    pub(crate) async fn pause(&self, name: &str, by: &str) -> Result<AppliedRoute, Problem> {
        self.update(name, by, |spec| spec.paused = true).await
    }

    pub(crate) async fn resume(&self, name: &str, by: &str) -> Result<AppliedRoute, Problem> {
        self.update(name, by, |spec| spec.paused = false).await
    }

    /// Changes the stored spec. It is read under the lock, so that no concurrent change is undone.
    async fn update(&self, name: &str, by: &str, change: fn(&mut RouteSpec)) -> Result<AppliedRoute, Problem> {
        let updated = Box::pin(async {
            let mut spec = stored::get(&self.context, name).await?.spec;
            change(&mut spec);
            if !spec.paused {
                self.check_existence(&spec).await?;
            }
            self.store(&spec, by).await
        });
        self.locked(name, updated).await
    }

    /// Returns a warning if records still waited for the route.
    pub(crate) async fn delete(&self, name: &str) -> Result<Option<String>, Problem> {
        self.locked(name, async {
            let deleted = self.context.store(&ROUTES).delete(name).await?;
            let sources = match deleted.require::<StoredRoute>() {
                Ok(route) => source_topics(&route.spec).into_iter().map(str::to_owned).collect(),
                Err(_) => self.possible_sources(name).await?,
            };
            let sources: Vec<&str> = sources.iter().map(String::as_str).collect();

            // A core that joined the group after its offsets are gone would send the whole source again.
            self.wait_for_cores(name, &sources, |report| !report.routes.contains_key(name)).await.map_err(|cores| {
                Problem::unavailable(format!("route {name} is deleted, but may still run on {cores}"))
            })?;
            self.remove_unused_offsets(name, sources, "deleted").await
        })
        .await
    }

    /// Returns the topics in which a route with an unreadable record may have its group.
    async fn possible_sources(&self, name: &str) -> Result<Vec<String>, Problem> {
        let topics = self.targets.topics.list().await.map_err(topic_problem)?;
        let mut sources = vec![CLUSTER_TOPIC.to_owned(), USER_TOPIC.to_owned()];
        sources.extend(topics.into_iter().map(|topic| topic.name));
        sources.retain(|topic| *topic != dead_letter_topic(name));

        let mut possible = Vec::new();
        for topic in sources {
            if !self.targets.topics.group(&topic, &group(name)).await.is_err_and(|error| is_missing(&error)) {
                possible.push(topic);
            }
        }
        Ok(possible)
    }

    /// Returns the number of dead letters that the route is to send again.
    pub(crate) async fn redrive(&self, name: &str) -> Result<u64, Problem> {
        let topics = &self.targets.topics;
        let spec = stored::get(&self.context, name).await?.spec;
        let mut waiting = 0;
        for topic in source_topics(&spec) {
            match topics.find_latest(topic).await {
                Err(TopicError::NotFound(_)) if matches!(spec.from, RouteSource::Events(_)) => continue,
                found => found.map_err(topic_problem)?,
            };
            // The topics of events share the dead letters, so the larger count includes the other.
            waiting = offsets::dead_letters(topics, &spec, topic).redrive().await.map_err(group_problem)?.max(waiting);
        }
        Ok(waiting)
    }

    /// Refuses the usual mistakes now, since a route would only retry them. A deployment may follow its route.
    async fn check_existence(&self, spec: &RouteSpec) -> Result<(), Problem> {
        if let RouteSource::Topic(topic) = &spec.from {
            self.targets.topics.find_latest(topic).await.map_err(topic_problem)?;
        }
        self.check_target(spec).await
    }

    pub(crate) async fn check_target(&self, spec: &RouteSpec) -> Result<(), Problem> {
        let Targets { topics, workflows, http, .. } = &self.targets;
        match &spec.to {
            RouteTarget::Topic(topic) => drop(topics.find_latest(topic).await.map_err(topic_problem)?),
            RouteTarget::Model { name, topic } => {
                topics.find_latest(topic).await.map_err(topic_problem)?;
                let declared = tiebeam_models::declaration::Declaration::get(&self.context.kv, name).await;
                declared.map_err(|error| {
                    if error.is_retryable() { Problem::unavailable(error) } else { Problem::not_found(error) }
                })?;
            }
            RouteTarget::Workflow(name) => {
                let definition = workflows.definition(name, None).await;
                if definition.map_err(|error| Problem::unavailable(error_chain(&error)))?.is_none() {
                    let hint = "tiebeam workflow deploy FILE, or to.workflow_code for a workflow in Python or Rust";
                    return Err(Problem::not_found(format!("no definition {name:?} is deployed; hint: {hint}")));
                }
            }
            RouteTarget::WorkflowCode(name)
                if tiebeam_workflow::Dispatcher::is_offered(&self.context.cluster, name) => {}
            // Cores with an older program offer no code to others.
            RouteTarget::WorkflowCode(name) => {
                let (reports, _) = activity::gather(&self.context.cluster).await;
                if let Some((core, report)) = reports.iter().find(|(_, report)| !report.workflow_code.contains(name)) {
                    let known = &report.workflow_code;
                    let reason = format!("no application on {core} has registered a workflow {name:?}, only {known:?}");
                    return Err(Problem::not_found(format!("{reason}; hint: to.workflow takes a deployed definition")));
                }
            }
            // Only cores send, so an edge's list of hosts says nothing. The cores check each request again.
            RouteTarget::Webhook(url) if self.context.cluster.role() == Role::Core => {
                http.check_webhook(&url.parse().map_err(Problem::invalid)?).map_err(Problem::invalid)?;
            }
            _ => {}
        }

        try_join_all(spec.secrets.values().map(|path| self.targets.secret(path))).await.map(drop)
    }

    async fn locked<T>(&self, name: &str, change: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
        let lock = self.context.store(&ROUTES).lock(LOCK, name).await?;
        let result = Box::pin(change).await;
        lock.release().await;
        result
    }

    /// Stores `spec` as the next version of its route, unless that has it already.
    async fn commit(&self, spec: &RouteSpec, by: &str) -> Result<Committed, Problem> {
        let store = self.context.store(&ROUTES);
        let mut attempts = Attempts::new(&ROUTES, &spec.name);
        loop {
            let entry = store.read(&spec.name).await?;
            let former: Option<StoredRoute> = entry.decode()?;
            if let Some(route) = former.clone().filter(|former| former.spec == *spec) {
                return Ok(Committed { former, route, warning: None });
            }

            store.check_put(&entry).await?;
            let author = store.author(by);
            let id = former.as_ref().map_or_else(tiebeam_world::random, |former| former.id);
            let version = former.as_ref().map_or(1, |former| former.version + 1);
            let route = StoredRoute { id, version, by: by.to_owned(), at_ms: author.at_ms, spec: spec.clone() };

            let former_spec = former.as_ref().map(|former| &former.spec);
            let warning = self.prepare(former_spec, &route).await?;
            tracing::debug!(route = spec.name, version, paused = spec.paused, "storing a new version of the route");
            if store.commit(Write::put(&entry, route.encode()).by(author)).await?.is_some() {
                return Ok(Committed { former, route, warning });
            }
            // Released clients expect status 409 here, and 503 while the lock is taken.
            attempts.back_off().await.map_err(Problem::conflict)?;
        }
    }

    async fn store(&self, spec: &RouteSpec, by: &str) -> Result<AppliedRoute, Problem> {
        let Committed { former, route, warning } = self.commit(spec, by).await?;
        let former_spec = former.as_ref().map(|former| &former.spec);
        let mut applied = AppliedRoute::default();
        applied.changed = former_spec != Some(spec);
        applied.warnings.extend(warning);

        let StoredRoute { id, version, spec: RouteSpec { name, .. }, .. } = &route;
        // This also waits if nothing has changed, since the caller may be trying again after the error below.
        if let Some(former) = former_spec.filter(|_| *version > 1) {
            let has_version =
                |report: &Report| report.activity(name, *id).is_some_and(|activity| activity.version >= *version);
            let sources: Vec<&str> = source_topics(&route.spec).into_iter().collect();
            let confirmed = self.wait_for_cores(name, &sources, has_version).await;
            // A core that joined the former group after its offsets are gone would send that whole source again.
            let unused = source_topics(former).difference(&source_topics(&route.spec)).copied().collect();
            applied.warnings.extend(self.remove_unused_offsets(name, unused, "changed").await?);
            confirmed.map_err(|cores| {
                let reason = format!("a former one may still run on {cores}; hint: apply it again");
                Problem::unavailable(format!("version {version} of route {name} is stored, but {reason}"))
            })?;
        }

        // A pause or a new filter must work while the dead letters are offline.
        let keeps_sources = applied.changed && former_spec.map(source_topics) == Some(source_topics(&route.spec));
        if self.inherits_dead_letters() && !keeps_sources {
            offsets::inherit_dead_letters(&self.targets.topics, &route.spec).await.map_err(|error| {
                let reason = format!("its dead letters can't be read: {}; hint: apply it again", error_chain(&error));
                Problem::unavailable(format!("version {version} of route {name} is stored, but {reason}"))
            })?;
        }

        applied.version = *version;
        Ok(applied)
    }

    /// Before cluster version 4, a core may pass over the letters of a former source that it is to send again.
    fn inherits_dead_letters(&self) -> bool {
        self.context.cluster.version() >= ClusterVersion::V4
    }

    /// Checks `route`, and sets its offsets. Returns a warning if it leaves dead letters of the `former` one behind.
    async fn prepare(&self, former: Option<&RouteSpec>, route: &StoredRoute) -> Result<Option<String>, Problem> {
        let topics = &self.targets.topics;
        let name = &route.spec.name;
        check_change(&route.spec, &stored::connections(&self.context).await?)?;

        let before = former.map(source_topics).unwrap_or_default();
        let after = source_topics(&route.spec);
        let not_stored = |error: OffsetError| Problem::unavailable(format!("route {name} isn't stored: {error}"));
        // The offsets come first, so that the route misses no record that is published later.
        for topic in after.difference(&before) {
            offsets::begin(topics, &route.spec, topic).await.map_err(not_stored)?;
            if !self.inherits_dead_letters() {
                offsets::skip_dead_letters(topics, &route.spec, topic).await.map_err(not_stored)?;
            }
        }

        let mut left = 0;
        if let Some(former) = former.filter(|_| !self.inherits_dead_letters() && !before.is_subset(&after)) {
            let count = |spec| offsets::count_dead_letters(topics, spec);
            let (had, has) = futures::try_join!(count(former), count(&route.spec)).map_err(not_stored)?;
            left = had.saturating_sub(has);
        }
        let topic = dead_letter_topic(name);
        Ok((left > 0)
            .then(|| format!("dead letters of the former source stay in {topic}, and no redrive sends them: {left}")))
    }

    /// Waits until each core confirms a change by its report. A core that doesn't answer must have left the route's
    /// group instead.
    async fn wait_for_cores(
        &self,
        name: &str,
        sources: &[&str],
        confirms: impl Fn(&Report) -> bool,
    ) -> Result<(), LateCores> {
        let deadline = tiebeam_world::now() + LEAVE_TIMEOUT;
        let group = group(name);
        loop {
            let (reports, mut unanswered) = activity::gather(&self.context.cluster).await;
            let mut late: Vec<_> =
                reports.into_iter().filter(|(_, report)| !confirms(report)).map(|(core, _)| core).collect();
            for topic in sources {
                if unanswered.is_empty() {
                    break;
                }
                let found = self.targets.topics.group(topic, &group).await;
                let may_be_member = |core: &String| match &found {
                    Ok(group) => group.members.contains(core),
                    Err(error) => !is_missing(error),
                };
                late.extend(unanswered.extract_if(.., |core| may_be_member(&core.node)).map(|core| core.node));
            }

            if late.is_empty() {
                return Ok(());
            }
            if tiebeam_world::now() >= deadline {
                tracing::debug!(route = name, ?late, "cores haven't confirmed the change in time");
                return Err(LateCores { names: late });
            }
            tiebeam_world::sleep(LEAVE_POLL_INTERVAL).await;
        }
    }

    /// Removes the offsets in topics that a route no longer reads, after it was `done`. Returns a warning if records
    /// still waited there.
    async fn remove_unused_offsets(
        &self,
        name: &str,
        topics: Vec<&str>,
        done: &str,
    ) -> Result<Option<String>, Problem> {
        let group = group(name);
        let mut backlog = DroppedBacklog::default();
        for topic in &topics {
            backlog.add_group(&self.targets.topics, topic, &group).await;
        }
        // The report comes first, since nobody can count the records once the offsets are gone.
        let warning = backlog.report(&self.context.events, &format!("route {name} was {done}")).await;

        for topic in topics {
            offsets::remove(&self.targets.topics, topic, &group).await.map_err(|error| {
                let reason = error_chain(&error);
                let hint = format!("tiebeam group delete {topic} {group}");
                Problem::conflict(format!("route {name} is {done}, but its offsets remain: {reason}; hint: {hint}"))
            })?;
        }
        Ok(warning)
    }
}

/// Refuses the topics that only the cluster writes to. Delayed records would also enter their topic unseen by the
/// search for loops.
pub(crate) fn check_writable(target: &RouteTarget) -> Result<(), Problem> {
    match target.topic() {
        Some(topic) => internal::check_writable(topic).map_err(|error| Problem::invalid(format!("to.topic: {error}"))),
        None => Ok(()),
    }
}

/// Checks a new or changed route against all that are stored.
pub(crate) fn check_change(spec: &RouteSpec, stored: &[RouteSpec]) -> Result<(), Problem> {
    let name = &spec.name;
    let (former, others): (Vec<_>, Vec<_>) = stored.iter().partition(|route| route.name == *name);
    if former.iter().any(|former| former.start != spec.start && source_topics(spec).is_subset(&source_topics(former))) {
        let hint = format!("to begin again, tiebeam route delete {name}");
        return Err(Problem::conflict(format!(
            "start can't change, since route {name} keeps its offsets; hint: {hint}"
        )));
    }

    match loops::find(spec, &others) {
        Some(topics) => Err(Problem::conflict(format!("route {name} would close a loop: {}", topics.join(" -> ")))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::route::RouteStart;

    use super::*;

    fn route(name: &str, from: &str, to: &str) -> StoredRoute {
        let spec = RouteSpec::new(name, RouteSource::Topic(from.to_owned()), RouteTarget::Topic(to.to_owned()));
        StoredRoute { id: 1, version: 1, by: String::new(), at_ms: 0, spec }
    }

    #[test]
    fn route_can_be_reversed_and_start_changes_only_with_the_source() {
        let stored = [route("r", "a", "b").spec];
        let from_beginning = |from, to| {
            let mut spec = route("r", from, to).spec;
            spec.start = RouteStart::Beginning;
            check_change(&spec, &stored).map_err(|problem| problem.to_string())
        };
        assert_eq!(from_beginning("b", "a"), Ok(()));
        assert!(from_beginning("a", "b").unwrap_err().starts_with("start can't change"));
    }
}
