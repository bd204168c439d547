//! Reports the registered services whose instances fail their checks, or depend on one node.

use std::future::ready;

use futures::future::BoxFuture;
use tiebeam_api::StopCheck;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_cluster::services::{Condition, Instance};
use tiebeam_subsystem::{Check, CheckError, Context, Subsystem, Tree};
use tiebeam_wire::NodeId;

/// No registered instance of a service passes its health check.
const DOWN: ProblemType = ProblemType::critical("service_down", "service", Area::Services);
/// Some instances of a service fail their health checks.
const DEGRADED: ProblemType = ProblemType::warning("service_degraded", "service", Area::Services);

/// For how long an instance that doesn't pass is taken to be starting.
const START_MS_MAX: i64 = 300_000;

/// The subsystem that judges the registry of services.
pub(super) struct RegisteredServices(pub(super) Context);

impl Subsystem for RegisteredServices {
    fn supervise(&mut self, _: &Tree) {}

    fn checks(&self) -> Vec<Check> {
        let context = self.0.clone();
        vec![Check::of_cluster("services", &[DOWN, DEGRADED], move |_| ready(Ok(judge_each(&context, problem))))]
    }

    fn stop_obstacles(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, CheckError>> {
        Box::pin(ready(Ok(judge_each(&self.0, |name, instances| stop_obstacle(name, instances, node)))))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Passing,
    Starting,
    Failing,
}

/// What the rules need to know about an instance.
#[derive(Clone, Copy, Debug)]
struct Registration {
    node: NodeId,
    state: State,
    /// Whether it is a server outside of the cluster. Others may move by themselves, as singletons and deployments do.
    is_external: bool,
}

impl Registration {
    fn of(Instance { node, actor, details, .. }: &Instance) -> Self {
        let state = match details.health.condition {
            Condition::Passing => State::Passing,
            _ if tiebeam_world::wall_clock_ms().saturating_sub(details.health.since_ms) < START_MS_MAX => {
                State::Starting
            }
            _ => State::Failing,
        };
        Self { node: *node, state, is_external: actor.is_none() && details.address.is_some() }
    }
}

fn judge_each<T>(context: &Context, judge: impl Fn(&str, &[Registration]) -> Option<T>) -> Vec<T> {
    let services = context.cluster.services();
    let instances = |name: &str| services.list(name).iter().map(Registration::of).collect::<Vec<_>>();
    services.names().iter().filter_map(|name| judge(name, &instances(name))).collect()
}

fn problem(name: &str, instances: &[Registration]) -> Option<ClusterProblem> {
    let (kind, what) = match instances.iter().filter(|instance| instance.state == State::Passing).count() {
        passing if passing == instances.len() => return None,
        0 => (DOWN, format!("no instance of {name} passes its check")),
        passing => (DEGRADED, format!("{passing} of {} instances of {name} pass", instances.len())),
    };
    Some(kind.of(name, what, format!("tiebeam service describe {name}")))
}

fn stop_obstacle(name: &str, instances: &[Registration], node: NodeId) -> Option<String> {
    let own = instances.iter().find(|instance| instance.node == node && instance.state == State::Passing)?;
    let is_elsewhere = |state| instances.iter().any(|instance| instance.node != node && instance.state == state);
    let outlook = if is_elsewhere(State::Passing) {
        return None;
    } else if is_elsewhere(State::Starting) {
        ", until another one passes".to_owned()
    } else if is_elsewhere(State::Failing) || own.is_external {
        format!("{}register one that passes at another node, or accept the pause", StopCheck::NEEDS_ACTION)
    } else {
        return None;
    };
    Some(format!("service {name} has passing instances only on node {}{outlook}", node.0))
}

#[cfg(test)]
mod tests {
    use super::State::{Failing, Passing, Starting};
    use super::*;

    /// Returns instances on the nodes 1, 2 and so on.
    fn instances(states: &[State]) -> Vec<Registration> {
        states
            .iter()
            .zip(1..)
            .map(|(state, id)| Registration { node: NodeId(id), state: *state, is_external: false })
            .collect()
    }

    #[test]
    fn instance_that_fails_its_check_is_a_problem() {
        let what = |states: &[State]| problem("db", &instances(states)).map(|problem| problem.what);
        assert_eq!(what(&[Passing]), None);
        assert_eq!(what(&[Passing, Failing]).unwrap(), "1 of 2 instances of db pass");
        assert_eq!(what(&[Failing]).unwrap(), "no instance of db passes its check");
    }

    #[test]
    fn last_passing_instance_forbids_the_stop_unless_it_may_move() {
        let needs_action = |instances: &[Registration]| {
            stop_obstacle("db", instances, NodeId(1)).map(|obstacle| obstacle.contains(StopCheck::NEEDS_ACTION))
        };
        assert_eq!(needs_action(&instances(&[Passing, Passing])), None);
        assert_eq!(needs_action(&instances(&[Passing, Starting])), Some(false));
        assert_eq!(needs_action(&instances(&[Passing, Failing])), Some(true));
        assert_eq!(needs_action(&instances(&[Passing])), None);
        assert_eq!(needs_action(&[Registration { node: NodeId(1), state: Passing, is_external: true }]), Some(true));
    }
}
