//! Which nodes can run a version, which of them is best, and why none can.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tiebeam_api::deployment::ServiceSpec;
use tiebeam_wire::NodeId;

use super::host::Host;
use super::hosts::Hosts;
use super::instances::Instances;
use crate::allowed::NotAllowed;
use crate::report::NodeProfile;
use crate::resources::Resources;

/// The reason for everything while no node reports.
pub(super) const NO_NODES: &str = "no node that runs services has reported; start an edge";

/// Why a node doesn't get an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Zone,
    Label(String),
    /// The node is a confined edge, and the instances need the rights of a trusted one.
    Confined,
    NotAllowed(NotAllowed),
    /// Its release doesn't know this table of the spec.
    Outdated(&'static str),
    /// Its release doesn't know commands.
    NoCommands,
    NoDocker,
    VolumeTaken,
    Draining,
    Overloaded,
    Memory,
    Cpu,
}

/// For each node, what in its profile keeps it from running one version. Matching patterns is slow, so this is kept.
#[derive(Debug, Default)]
pub(super) struct Suitability {
    /// The revision of the profile, and the obstacle in it.
    by_host: Vec<(u64, Option<Obstacle>)>,
}

impl Suitability {
    pub(super) fn refresh(&mut self, spec: &ServiceSpec, hosts: &Hosts) {
        self.by_host.resize(hosts.len(), (0, None));
        for (known, host) in self.by_host.iter_mut().zip(hosts.iter()) {
            if known.0 != host.profile_revision {
                *known = (host.profile_revision, mismatch(spec, &host.report.profile));
            }
        }
    }

    /// Finds the nodes that may run both a `version` and a command by `spec`, which gets that version's secrets.
    pub(super) fn for_command(version: &ServiceSpec, spec: &ServiceSpec, hosts: &Hosts) -> Self {
        let judge = |host: &Host| {
            let node = &host.report.profile;
            let obstacle = mismatch(version, node)
                .or_else(|| (!node.can_run_commands).then_some(Obstacle::NoCommands))
                .or_else(|| mismatch(spec, node));
            (host.profile_revision, obstacle)
        };
        Self { by_host: hosts.iter().map(judge).collect() }
    }

    pub(super) fn mismatch(&self, host: usize) -> Option<&Obstacle> {
        self.by_host.get(host)?.1.as_ref()
    }
}

fn mismatch(spec: &ServiceSpec, node: &NodeProfile) -> Option<Obstacle> {
    let zones = &spec.placement.zones;
    let labels = &spec.placement.labels;
    if !zones.is_empty() && !zones.contains(&node.zone) {
        return Some(Obstacle::Zone);
    }
    if let Some((key, value)) = labels.iter().find(|(key, value)| node.label(key) != Some(value.as_str())) {
        return Some(Obstacle::Label(format!("{key}={value}")));
    }
    if node.is_confined() && NodeProfile::needs_trust(spec) {
        return Some(Obstacle::Confined);
    }
    if let Some(table) = spec.added_tables().find(|table| !node.tables.contains(*table)) {
        return Some(Obstacle::Outdated(table));
    }
    let refusal = node.allowed.permit(spec).err().map(Obstacle::NotAllowed);
    refusal.or_else(|| (spec.container.is_some() && !node.has_docker).then_some(Obstacle::NoDocker))
}

/// Chooses nodes for one version of a deployment.
pub(super) struct Placement<'a> {
    pub(super) spec: &'a ServiceSpec,
    pub(super) suitability: &'a Suitability,
    pub(super) instances: &'a Instances,
    pub(super) hosts: &'a Hosts,
    /// The nodes on which another instance has one of the volumes.
    pub(super) volume_taken: BTreeSet<NodeId>,
    /// The node that has the instance's data, and so takes the instance even if it is drained.
    pub(super) data_node: Option<NodeId>,
}

impl<'a> Placement<'a> {
    pub(super) const fn new(
        spec: &'a ServiceSpec,
        suitability: &'a Suitability,
        instances: &'a Instances,
        hosts: &'a Hosts,
    ) -> Self {
        Self { spec, suitability, instances, hosts, volume_taken: BTreeSet::new(), data_node: None }
    }

    /// Returns what keeps a node that is up from taking an instance, if it had `room`.
    pub(super) fn obstacle(&self, index: usize, room: Resources) -> Option<&'a Obstacle> {
        let host = &self.hosts[index];
        let need = Resources::of(self.spec);
        let is_draining = if self.data_node == Some(host.id) { host.report.is_draining } else { host.is_draining() };
        self.suitability.mismatch(index).or_else(|| match &host.report.overload {
            _ if is_draining => Some(&Obstacle::Draining),
            _ if self.volume_taken.contains(&host.id) => Some(&Obstacle::VolumeTaken),
            Some(_) => Some(&Obstacle::Overloaded),
            None if need.memory_bytes > room.memory_bytes => Some(&Obstacle::Memory),
            None if need.cpu_millis > room.cpu_millis => Some(&Obstacle::Cpu),
            None => None,
        })
    }

    /// Returns the nodes that can take an instance now.
    pub(super) fn candidates(&self) -> impl Iterator<Item = (usize, &'a Host)> {
        self.up().filter(|(index, host)| self.obstacle(*index, host.room()).is_none())
    }

    /// Returns whether a node can take an instance when the replacements in progress have ended.
    pub(super) fn will_have_room(&self) -> bool {
        self.up().any(|(index, host)| self.obstacle(index, host.future_room()).is_none())
    }

    /// Returns the number of instances in each zone, without those that have to leave their node.
    pub(super) fn by_zone(&self) -> Vec<u32> {
        let mut counts = vec![0; self.hosts.zone_count()];
        for (index, host) in self.up().filter(|(_, host)| !host.is_draining()) {
            counts[host.zone] += self.instances.on(index);
        }
        counts
    }

    /// Returns the node that spreads the instances best, first over zones and then over nodes.
    pub(super) fn choose(&self, is_avoided: impl Fn(usize) -> bool) -> Option<usize> {
        let by_zone = self.by_zone();
        let rank = |(index, host): &(usize, &Host)| {
            // In a rolling restart, the older nodes are the next to stop (Akka's issue 27368).
            let age = Reverse(host.report.profile.started_at_ms);
            let spread = (by_zone[host.zone], self.instances.on(*index));
            (is_avoided(*index), spread, host.is_busy(), host.booked.staying, age, host.id)
        };
        self.candidates().min_by_key(rank).map(|(index, _)| index)
    }

    /// Says why no node takes an instance, such as "3 of 4 nodes don't offer the actor cart, 1 lacks memory".
    pub(super) fn explain(&self) -> String {
        let mut tally: Vec<(&Obstacle, usize)> = Vec::new();
        for obstacle in self.up().filter_map(|(index, host)| self.obstacle(index, host.room())) {
            match tally.iter_mut().find(|(known, _)| *known == obstacle) {
                Some((_, count)) => *count += 1,
                None => tally.push((obstacle, 1)),
            }
        }
        tally.sort_by_key(|(_, count)| Reverse(*count));

        let Some(((first, count), others)) = tally.split_first() else { return NO_NODES.to_owned() };
        let mut sentence = match self.up().count() {
            1 => format!("the only node {}", self.describe(first, 1)),
            nodes => format!("{count} of {nodes} nodes {}", self.describe(first, *count)),
        };
        sentence
            .extend(others.iter().map(|(obstacle, count)| format!(", {count} {}", self.describe(obstacle, *count))));

        let setting = tally.iter().find_map(|(obstacle, _)| match obstacle {
            Obstacle::NotAllowed(refusal) => refusal.setting(),
            _ => None,
        });
        if let Some(setting) = setting {
            sentence = format!("{sentence}; see {setting}");
        }
        sentence
    }

    /// Says why one node takes no instance.
    pub(super) fn explain_host(&self, index: usize) -> String {
        let host = &self.hosts[index];
        let obstacle = self.obstacle(index, host.room());
        format!("{} {}", host.name(), obstacle.map_or_else(|| "has failed".to_owned(), |it| self.describe(it, 1)))
    }

    /// Returns the rest of a sentence about `nodes` nodes.
    fn describe(&self, obstacle: &Obstacle, nodes: usize) -> String {
        let (is, lacks, does_not) = if nodes == 1 { ("is", "lacks", "doesn't") } else { ("are", "lack", "don't") };
        match obstacle {
            Obstacle::Zone => format!("{is} not in zone {}", self.spec.placement.zones.join(" or ")),
            Obstacle::Label(label) => format!("{lacks} the label {label}"),
            Obstacle::NotAllowed(NotAllowed::Program(program)) => format!("{does_not} allow this command of {program}"),
            Obstacle::NotAllowed(NotAllowed::Variable(name)) => format!("{does_not} allow the variable {name}"),
            Obstacle::NotAllowed(NotAllowed::Image(image)) => format!("{does_not} allow the image {image}"),
            Obstacle::NotAllowed(NotAllowed::Actor(actor)) => format!("{does_not} offer the actor {actor}"),
            Obstacle::NotAllowed(NotAllowed::Module) => format!("{does_not} run modules"),
            Obstacle::NotAllowed(NotAllowed::Directory(path)) => format!("{does_not} allow the directory {path}"),
            Obstacle::NotAllowed(NotAllowed::Files) => format!("{does_not} run delivered programs"),
            Obstacle::NotAllowed(NotAllowed::Node) => format!("{does_not} run programs that are nodes"),
            Obstacle::NotAllowed(NotAllowed::User(user)) => format!("{does_not} allow the user {user}"),
            Obstacle::Outdated(table) => format!("must be upgraded to understand [{table}]"),
            Obstacle::NoCommands => "must be upgraded to run commands".to_owned(),
            Obstacle::VolumeTaken => {
                "can't give it a volume that another instance has (see volumes.exclusive)".to_owned()
            }
            Obstacle::Confined => format!("{is} confined, and this code needs a trusted edge"),
            Obstacle::NoDocker => "can't reach Docker".to_owned(),
            Obstacle::Draining => format!("{is} draining"),
            Obstacle::Overloaded => format!("{is} overloaded"),
            Obstacle::Memory => format!("{lacks} memory"),
            Obstacle::Cpu => format!("{lacks} CPU"),
        }
    }

    fn up(&self) -> impl Iterator<Item = (usize, &'a Host)> + use<'a> {
        self.hosts.iter().enumerate().filter(|(_, host)| host.is_up())
    }
}
