//! Checks a definition against the cluster that is to run it.

use std::sync::Arc;

use tiebeam_states::definition::{Location, find_immediate_retry};
use tiebeam_views::binding::Bindings;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::error_chain;

use super::Workflows;
use super::deploy::DeployError;
use crate::binding::{BindingSource, needs_operator, resolve_references, substitute, unbound_api_tasks};
use crate::definition::{DefinitionProblem, check_definition, find_newer_part, parse_definition, uses_bindings};
use crate::history::HistoryError;

impl Workflows {
    /// Returns a client for a user who may deploy only some definitions. It refuses tasks that reach all others.
    #[must_use]
    #[doc(hidden)]
    pub fn without_operator_tasks(self) -> Self {
        Self { allows_operator_tasks: false, ..self }
    }

    /// Lets the client check definitions against the bindings of `source`. Without one, the cluster has no bindings.
    #[must_use]
    #[doc(hidden)]
    pub fn with_bindings(self, source: Arc<dyn BindingSource>) -> Self {
        Self { bindings: Some(source), ..self }
    }

    /// Returns a definition or a single state with the cluster's substitutions filled in, without checking it.
    ///
    /// # Errors
    /// [`DeployError::Unchecked`] if they can't be read.
    #[doc(hidden)]
    pub async fn fill_in(&self, source: &str) -> Result<String, DeployError> {
        let has_names = source.contains("${") || source.contains("Resource");
        let Some(store) = self.bindings.as_ref().filter(|_| has_names) else { return Ok(source.to_owned()) };
        let bindings = store.bindings().await.map_err(DeployError::Unchecked)?;
        let source = substitute(source, &bindings.substitutions);
        Ok(resolve_references(&source, &bindings.substitutions).unwrap_or(source))
    }

    /// Checks a definition as [`Workflows::deploy`] does, without deploying it. Returns its text with the cluster's
    /// substitutions filled in.
    ///
    /// # Errors
    /// [`DeployError::Invalid`] with all problems, among them each binding that is missing; or an error that is worth
    /// another try.
    pub async fn check_definition(&self, name: &str, source: &str) -> Result<String, DeployError> {
        tiebeam_world::consume_budget().await;
        let invalid = |problems| DeployError::Invalid { name: name.to_owned(), problems };

        let needed = self.bindings.as_ref().filter(|_| uses_bindings(source));
        if let Some(reason) = needed.and_then(|store| store.unsupported()) {
            let problem =
                DefinitionProblem { position: None, location: Location::default(), message: reason.to_owned() };
            return Err(invalid(vec![problem]));
        }
        let bindings = match needed {
            Some(store) => store.bindings().await.map_err(DeployError::Unchecked)?,
            None => Arc::<Bindings>::default(),
        };

        let source = substitute(source, &bindings.substitutions);
        let is_mocked = self.bindings.as_ref().is_some_and(|store| store.is_mocked());
        let resolved = resolve_references(&source, &bindings.substitutions);
        let machine = if is_mocked {
            parse_definition(resolved.as_ref().unwrap_or(&source))
        } else {
            check_definition(&source, &bindings)
        }
        .map_err(invalid)?;
        let source = resolved.unwrap_or(source);

        let api_tasks = unbound_api_tasks(&machine, &bindings);
        if !self.allows_operator_tasks
            && let Some((location, action)) = api_tasks.iter().find(|(_, action)| needs_operator(action))
        {
            let message = format!("sfn:{action} reaches all workflows, so its deployment needs the role operator");
            return Err(invalid(vec![DefinitionProblem { position: None, location: location.clone(), message }]));
        }

        // Any core may have to run an instance, and those of an older release would leave it stuck.
        let api_task = api_tasks.into_iter().next().map(|(location, _)| location);
        let newer = match api_task.or_else(|| find_immediate_retry(&machine)) {
            Some(location) => {
                Some((DefinitionProblem { position: None, location, message: String::new() }, ClusterVersion::V4))
            }
            None => find_newer_part(&source).map(|problem| (problem, ClusterVersion::V3)),
        };
        if let Some((mut problem, needed)) = newer {
            let version = self.client.cluster_version(self.timeout).await;
            let version = version.map_err(|error| DeployError::Unchecked(error_chain(&error)))?;
            if let Err(error) = version.require(needed, "this part of the definition") {
                problem.message = error.to_string();
                return Err(invalid(vec![problem]));
            }
        }
        Ok(source)
    }

    /// Records that an operator deploys a checked definition, if it has tasks that need one. Without this record, the
    /// removal of a binding would let the tasks of any user reach all workflows.
    pub(super) async fn approve(&self, name: &str, source: &str) -> Result<(), DeployError> {
        let Some(store) = self.bindings.as_ref().filter(|_| self.allows_operator_tasks) else { return Ok(()) };
        let tasks = parse_definition(source)
            .map(|machine| unbound_api_tasks(&machine, &Bindings::default()))
            .unwrap_or_default();
        let is_needed = tasks.iter().any(|(_, action)| needs_operator(action));
        if is_needed && self.cluster_version(self.partition_of(name)).await? >= ClusterVersion::V4 {
            store.approve(name, source).await.map_err(DeployError::Unchecked)?;
        }
        Ok(())
    }

    /// Returns the name and the text of the definition that an instance runs.
    ///
    /// # Errors
    /// [`HistoryError`]
    #[doc(hidden)]
    pub async fn source_of(&self, id: &str) -> Result<(String, String), HistoryError> {
        let details = self.details(id).await?.ok_or_else(|| HistoryError::Unknown(id.to_owned()))?;
        self.replay(details, Vec::new(), |source, details, _| Ok((details.view.definition.clone(), source.to_owned())))
            .await
    }
}

#[cfg(test)]
mod tests {
    use crate::{Registry, TestKit};

    #[tokio::test(start_paused = true)]
    async fn only_an_operator_deploys_a_task_that_reaches_other_workflows() {
        let kit = TestKit::start(Registry::new()).await;
        let limited = kit.workflows().clone().without_operator_tasks();
        for (action, is_open) in [("sendTaskSuccess", true), ("deleteStateMachine", false), ("listExecutions", false)] {
            let task = format!("Type: Task, Resource: 'arn:aws:states:::aws-sdk:sfn:{action}', End: true");
            let source = format!("StartAt: A\nStates:\n  A: {{{task}}}\n");
            assert_eq!(limited.deploy("a", &source).await.is_ok(), is_open, "{action}");
            kit.workflows().deploy("a", &source).await.unwrap();
        }
    }
}
