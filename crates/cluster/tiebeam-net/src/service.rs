use std::fmt;

use tiebeam_wire::Role;

/// Identifies the purpose of a stream. The number is the first two bytes of every stream, and never changes its
/// meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Service(pub u16);

impl Service {
    /// Gossip about members and about links, on one lane each.
    pub const GOSSIP: Self = Self(1);
    /// Raft's requests: append entries, votes, snapshots. Only between cores.
    pub const RAFT: Self = Self(2);
    /// Proposals and queries for the leader of a group.
    pub const GROUP: Self = Self(3);
    /// Topics: produce, fetch, consumer groups.
    pub const TOPICS: Self = Self(4);
    /// Workflows: start, signal, query.
    pub const WORKFLOW: Self = Self(5);
    /// Administrative queries and commands.
    pub const ADMIN: Self = Self(6);
    /// Signals between actors, on sixteen ordered lanes.
    pub const ACTOR: Self = Self(7);
    /// Eventually consistent registries of groups, names, presence and services, and multicast messages. Ordered
    /// lanes.
    pub const SHARE: Self = Self(8);
    /// Calls of functions that a node offers by name.
    pub const RPC: Self = Self(9);
    /// Renewal of a node's own certificate.
    pub const CERTIFICATE: Self = Self(10);
    /// Requests for leases that a majority of the voters grants, and messages between voters.
    pub const LEASE: Self = Self(11);
    /// Datagrams that a core relays between two members, on two lanes.
    pub const RELAY: Self = Self(13);
    /// Short requests and responses of all services, on four lanes. Each request is also checked against its own
    /// service.
    pub const REQUEST: Self = Self(14);
    /// A long response to a short request.
    pub const ANSWER: Self = Self(15);
    /// Inspection and control of a node's actors.
    pub const INSPECT: Self = Self(16);
    /// Proposals and queries of a program that is not a node. The receiving node forwards them to the group.
    pub const PASS: Self = Self(17);
    /// Requests of all services that belong to a traced request. Each is also checked against its own service.
    pub const TRACED: Self = Self(18);
    /// Recovery from a lost majority. Only cores may send these requests.
    pub const RECOVERY: Self = Self(30);
    /// Requests of the controller of replicas to the cores, and of other nodes to it. From cluster version 3 on.
    pub const LAYOUT: Self = Self(19);
    /// Calls of the instances of deployments, from cluster version 3 on, and tunnels to them on one lane.
    pub const GATEWAY: Self = Self(24);
    /// Reports and questions for the orchestrator of deployments. From cluster version 3 on.
    pub const ORCHESTRATOR: Self = Self(25);
    /// Requests for the output of a node's instances. From cluster version 3 on.
    pub const AGENT: Self = Self(26);
    /// Searches in a replica of the events. From cluster version 3 on.
    pub const EVENTS: Self = Self(27);
    /// Queries of a node's recent metrics.
    pub const METRICS: Self = Self(28);
    /// Requests for a node's recent log lines and its log filter.
    pub const LOGS: Self = Self(29);
    /// Requests for a node's caches.
    pub const CACHES: Self = Self(31);
    /// Requests to list and cancel a node's background tasks.
    pub const TASKS: Self = Self(34);
    /// Requests for the state of the routes on a core. From cluster version 3 on.
    pub const ROUTER: Self = Self(33);
    /// Requests for a node's alerts.
    pub const ALERTS: Self = Self(35);
    /// Requests for the state of the bridges on a node. From cluster version 3 on.
    pub const BRIDGES: Self = Self(36);
    /// Calls of models, and requests for their replicas. From cluster version 3 on.
    pub const MODELS: Self = Self(37);
    /// Requests for the problems that a node finds.
    pub const PROBLEMS: Self = Self(38);
    /// Requests of confined edges for the files of their instances.
    pub const FILES: Self = Self(45);
    /// The first number that applications may use for their own services.
    pub const APPLICATION: Self = Self(1024);

    /// Returns whether a peer with `role` may open streams of this service. The receiver checks this for every stream.
    ///
    /// | Service | core | edge | admin |
    /// |---|---|---|---|
    /// | gossip, actor, share, rpc, certificate, lease, relay, layout, gateway, orchestrator, agent | yes | yes | no |
    /// | metrics, alerts, logs, tasks | yes | yes | no |
    /// | events, caches, problems, files | yes | yes | no |
    /// | router, bridges, models | yes | yes | no |
    /// | raft, recovery | yes | no | no |
    /// | inspect | yes | no | yes |
    /// | pass | no | no | yes |
    /// | group, topics, workflow, admin, an application's, request, answer, traced | yes | yes | yes |
    /// | any other number below 1024 | no | no | no |
    #[must_use]
    pub const fn admits(self, role: Role) -> bool {
        match self {
            Self::RAFT | Self::RECOVERY => matches!(role, Role::Core),
            Self::INSPECT => matches!(role, Role::Core | Role::Admin),
            Self::PASS => matches!(role, Role::Admin),
            Self::LAYOUT | Self::GATEWAY | Self::ORCHESTRATOR | Self::AGENT => matches!(role, Role::Core | Role::Edge),
            Self::METRICS | Self::ALERTS | Self::LOGS | Self::TASKS => matches!(role, Role::Core | Role::Edge),
            Self::EVENTS | Self::CACHES | Self::PROBLEMS | Self::FILES => matches!(role, Role::Core | Role::Edge),
            Self::ROUTER | Self::BRIDGES | Self::MODELS => matches!(role, Role::Core | Role::Edge),
            Self::GOSSIP | Self::ACTOR | Self::SHARE | Self::RPC | Self::CERTIFICATE | Self::LEASE | Self::RELAY => {
                matches!(role, Role::Core | Role::Edge)
            }
            Self::GROUP | Self::TOPICS | Self::WORKFLOW | Self::ADMIN | Self::REQUEST | Self::ANSWER | Self::TRACED => {
                true
            }
            Self(number) => number >= Self::APPLICATION.0,
        }
    }

    /// Returns whether a [confined](crate::Trust::Confined) edge may open streams of this service. A service that isn't
    /// listed is closed. A listed one has a handler of its own for such edges, which allows only this:
    ///
    /// | Service | A confined edge may |
    /// |---|---|
    /// | gossip | report its own links |
    /// | group | read the keys that describe its work |
    /// | admin | ask for the time, the version and the cores, and pass on HTTP requests, which gain no right by that |
    /// | share | register itself and its assigned instances, and read nodes and services |
    /// | certificate | renew its certificate |
    /// | lease | hold the leases of its assigned instances |
    /// | orchestrator | report on its assigned instances, and wake a deployment |
    /// | files | read the files of its assigned instances |
    /// | gateway | call the instances that the ingress offers to everybody |
    /// | relay, request, answer, traced | carry the above |
    #[must_use]
    pub const fn admits_confined(self) -> bool {
        matches!(
            self,
            Self::GOSSIP
                | Self::GROUP
                | Self::ADMIN
                | Self::SHARE
                | Self::CERTIFICATE
                | Self::LEASE
                | Self::ORCHESTRATOR
                | Self::FILES
                | Self::GATEWAY
                | Self::RELAY
                | Self::REQUEST
                | Self::ANSWER
                | Self::TRACED
        )
    }

    /// Returns whether other nodes send requests or frames of this service to a confined edge. Those that aren't listed
    /// may carry data that isn't the edge's, or rely on its answer.
    #[must_use]
    pub const fn reaches_confined(self) -> bool {
        let asks_about_itself =
            matches!(self, Self::ADMIN | Self::AGENT | Self::INSPECT | Self::LOGS | Self::METRICS | Self::PROBLEMS);
        let informs = matches!(self, Self::GOSSIP | Self::SHARE | Self::LEASE | Self::RECOVERY);
        let carries = matches!(self, Self::GATEWAY | Self::RELAY | Self::REQUEST | Self::ANSWER | Self::TRACED);
        asks_about_itself || informs || carries
    }

    const fn name(self) -> Option<&'static str> {
        match self {
            Self::GOSSIP => Some("gossip"),
            Self::RAFT => Some("raft"),
            Self::GROUP => Some("group"),
            Self::TOPICS => Some("topics"),
            Self::WORKFLOW => Some("workflow"),
            Self::ADMIN => Some("admin"),
            Self::ACTOR => Some("actor"),
            Self::CERTIFICATE => Some("certificate"),
            Self::SHARE => Some("share"),
            Self::RPC => Some("rpc"),
            Self::LEASE => Some("lease"),
            Self::RELAY => Some("relay"),
            Self::REQUEST => Some("request"),
            Self::ANSWER => Some("answer"),
            Self::INSPECT => Some("inspect"),
            Self::PASS => Some("pass"),
            Self::TRACED => Some("traced"),
            Self::LAYOUT => Some("layout"),
            Self::GATEWAY => Some("gateway"),
            Self::ORCHESTRATOR => Some("orchestrator"),
            Self::AGENT => Some("agent"),
            Self::EVENTS => Some("events"),
            Self::CACHES => Some("caches"),
            Self::ROUTER => Some("router"),
            Self::BRIDGES => Some("bridges"),
            Self::PROBLEMS => Some("problems"),
            Self::MODELS => Some("models"),
            Self::RECOVERY => Some("recovery"),
            Self::METRICS => Some("metrics"),
            Self::ALERTS => Some("alerts"),
            Self::LOGS => Some("logs"),
            Self::TASKS => Some("tasks"),
            Self::FILES => Some("files"),
            _ => None,
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "service-{}", self.0),
        }
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns all services of Tiebeam itself.
pub fn declared_services() -> impl Iterator<Item = Service> {
    let is_declared =
        |service: &Service| [Role::Core, Role::Edge, Role::Admin].iter().any(|role| service.admits(*role));
    (0..Service::APPLICATION.0).map(Service).filter(is_declared)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This tests the table in the documentation row by row. For example, an edge that could open Raft streams could
    /// vote.
    #[test]
    fn services_admit_the_documented_roles() {
        let row = |service: Service| [Role::Core, Role::Edge, Role::Admin].map(|role| service.admits(role));
        assert_eq!(row(Service::RAFT), [true, false, false]);
        assert_eq!(row(Service::RECOVERY), [true, false, false]);
        assert_eq!(row(Service::GOSSIP), [true, true, false]);
        assert_eq!(row(Service::INSPECT), [true, false, true]);
        assert_eq!(row(Service::PASS), [false, false, true]);
        assert_eq!(row(Service::ROUTER), [true, true, false]);
        assert_eq!(row(Service::BRIDGES), [true, true, false]);
        assert_eq!(row(Service::MODELS), [true, true, false]);
        assert_eq!(row(Service::METRICS), [true, true, false]);
        assert_eq!(row(Service::LAYOUT), [true, true, false]);
        for service in [Service::GATEWAY, Service::ORCHESTRATOR, Service::AGENT, Service::LOGS, Service::TASKS] {
            assert_eq!(row(service), [true, true, false]);
        }
        for service in
            [Service::ACTOR, Service::SHARE, Service::RPC, Service::CERTIFICATE, Service::LEASE, Service::RELAY]
        {
            assert_eq!(row(service), [true, true, false], "{service}");
        }
        for service in [
            Service::GROUP,
            Service::TOPICS,
            Service::WORKFLOW,
            Service::ADMIN,
            Service::REQUEST,
            Service::ANSWER,
            Service::TRACED,
            Service(1024),
        ] {
            assert_eq!(row(service), [true, true, true], "{service}");
        }
        assert_eq!(row(Service(0)), [false; 3]);
        assert_eq!(row(Service(1023)), [false; 3]);
    }
}
