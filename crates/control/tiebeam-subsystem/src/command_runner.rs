use futures::future::BoxFuture;
use tiebeam_admin::Problem;
use tiebeam_api::deployment::{CommandRunView, CommandSpec};

type Outcome<'a, T> = BoxFuture<'a, Result<T, Problem>>;

/// Runs commands with the environment of deployments, for subsystems in lower layers.
///
/// Each method is safe to repeat. A [`Problem`] whose status is a server error may pass; any other is a refusal.
pub trait CommandRunner: Send + Sync {
    /// Refuses a deployment that doesn't exist, or can't run commands.
    fn check<'a>(&'a self, deployment: &'a str) -> Outcome<'a, ()>;

    /// Stores a run on behalf of `by`, unless the deployment has one with this `id`.
    fn start<'a>(&'a self, deployment: &'a str, id: &'a str, command: CommandSpec, by: &'a str) -> Outcome<'a, ()>;

    /// Returns the unfinished and the recent runs of a deployment; none if it doesn't exist. Unfinished ones are
    /// `waiting`, whether they have a node or not.
    fn runs<'a>(&'a self, deployment: &'a str) -> Outcome<'a, Vec<CommandRunView>>;

    /// Stores that a run is to be stopped, unless it has ended.
    fn cancel<'a>(&'a self, deployment: &'a str, id: &'a str) -> Outcome<'a, ()>;
}
