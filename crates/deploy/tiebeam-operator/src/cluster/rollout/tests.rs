use serde_json::json;

use super::*;
use crate::cluster::scaling::{locations, resize};
use crate::cluster::template::{ClusterTemplate, PoolTemplate};
use crate::platform::Platform;

/// Three cores and two edges, whose pods are ready at once unless their image is `broken` or `silent`.
struct Simulation {
    state: State,
    cluster: ClusterTemplate,
    pool: PoolTemplate,
    pods: BTreeMap<u64, PodState>,
    now_ms: i64,
    /// The id and the image of each restart.
    restarts: Vec<String>,
}

impl Simulation {
    fn new() -> Self {
        let mut state = State::default();
        resize(&mut state, None, locations(3, &[], None), &[], |_| true);
        resize(&mut state, Some("workers"), locations(2, &[], None), &[], |_| true);
        state.nodes.iter_mut().for_each(|node| node.phase = Phase::Member);
        let cluster = json!({ "image": "v1", "settings": {}, "cores": {}, "has_kafka": false });
        let cluster = serde_json::from_value(cluster).unwrap();
        let pool = serde_json::from_value(json!({ "edges": {} })).unwrap();
        let mut simulation = Self { state, cluster, pool, pods: BTreeMap::new(), now_ms: 0, restarts: Vec::new() };
        let pods = simulation.choose();
        simulation.state.nodes.clone().iter().for_each(|node| simulation.start(&pods, node));
        simulation.run();
        simulation
    }

    fn choose(&mut self) -> Pods {
        let cluster = self.state.rollout.choose(self.cluster.clone(), None).unwrap();
        let pool =
            self.state.pool_rollouts.entry("workers".into()).or_default().choose(self.pool.clone(), None).unwrap();
        Pods {
            namespace: "n".into(),
            name: "shop".into(),
            cluster,
            pools: [("workers".into(), pool)].into(),
            trust: String::new(),
            platform: Platform::default(),
        }
    }

    fn start(&mut self, pods: &Pods, node: &Node) {
        let template = pods.template(&self.state, node).unwrap();
        let image = template["spec"]["containers"][0]["image"].as_str().unwrap();
        let is_failing = image == "broken" || (image == "broken-core" && node.is_core());
        let ready_since_ms = (!is_failing && image != "silent").then_some(self.now_ms);
        let revision = pods.revision(&self.state, node);
        self.pods.insert(
            node.id,
            PodState { revision, is_running: !is_failing, ready_since_ms, is_failing, ..PodState::default() },
        );
        self.state.node_mut(node.id).waits_since_ms = ready_since_ms.is_none().then_some(self.now_ms);
        self.restarts.push(format!("{}={image}", node.id));
    }

    /// Runs for half an hour with core 1 as the leader, and returns the restarts.
    fn run(&mut self) -> String {
        self.restarts.clear();
        let rules = Upgrade::default();
        for _ in 0..300 {
            self.now_ms += 6000;
            let pods = self.choose();
            let nodes = progress(&self.state, &pods, &self.pods, &rules, self.now_ms);
            if !judge(&mut self.state, &pods, &nodes, &rules, self.now_ms)
                && let Next::Replace(due) | Next::Restart(due) = next(&nodes, Some(1))
            {
                let is_young = |pod: &PodState| pod.ready_since_ms.is_some_and(|since| self.now_ms - since < 10_000);
                assert!(
                    !due.pod.is_ready()
                        || self.pods.iter().all(|(id, pod)| *id == due.node.id || *id > 3 || !is_young(pod))
                );
                self.start(&pods, &due.node);
            }
        }
        self.restarts.join(" ")
    }

    fn upgrade(&mut self, image: &str) -> String {
        self.cluster.image = image.to_owned();
        self.run()
    }
}

#[test]
fn edges_go_first_and_the_leader_last() {
    let mut simulation = Simulation::new();
    assert_eq!(simulation.upgrade("v2"), "4=v2 5=v2 2=v2 3=v2 1=v2");
    assert_eq!(simulation.state.rollout.stable.as_ref().unwrap().image, "v2");
    assert_eq!(simulation.run(), "");
}

#[test]
fn image_that_fails_is_rolled_back_and_not_tried_again() {
    let mut simulation = Simulation::new();
    assert_eq!(simulation.upgrade("broken"), "4=broken 4=v1");
    assert_eq!(simulation.run(), "");
    assert_eq!(simulation.upgrade("broken-core"), "4=broken-core 5=broken-core 2=broken-core 2=v1 4=v1 5=v1");
    assert_eq!(simulation.upgrade("silent"), "4=silent 4=v1");
    assert!(simulation.state.rollout.failure.as_ref().unwrap().message.starts_with("after 600 s, pod shop-edge-4-0"));
    assert_eq!(simulation.upgrade("v2"), "4=v2 5=v2 2=v2 3=v2 1=v2");
    assert_eq!(simulation.state.rollout.failure, None);
}

#[test]
fn failure_of_a_pools_image_rolls_back_only_the_pool() {
    let mut simulation = Simulation::new();
    simulation.pool.image = Some("broken".into());
    assert_eq!(simulation.upgrade("v2"), "4=broken 4=v2 5=v2 2=v2 3=v2 1=v2");
    assert!(simulation.state.pool_rollouts["workers"].failure.is_some() && simulation.state.rollout.failure.is_none());
}

#[test]
fn nothing_restarts_while_a_core_is_down() {
    let mut simulation = Simulation::new();
    simulation.pool.image = Some("v2".into());
    simulation.pods.get_mut(&3).unwrap().ready_since_ms = None;
    assert_eq!(simulation.run(), "");
    simulation.pods.get_mut(&3).unwrap().ready_since_ms = Some(0);
    assert_eq!(simulation.run(), "4=v2 5=v2");
}

#[test]
fn edge_that_a_change_does_not_affect_neither_delays_nor_fails_it() {
    let mut simulation = Simulation::new();
    simulation.pool.image = Some("own".into());
    simulation.run();
    let edge = simulation.pods.get_mut(&4).unwrap();
    edge.ready_since_ms = None;
    edge.is_failing = true;
    assert_eq!(simulation.upgrade("v2"), "2=v2 3=v2 1=v2");
    assert_eq!(simulation.state.rollout.stable.as_ref().unwrap().image, "v2");
}

#[test]
fn pods_conform_to_the_addresses_and_users_of_their_platform() {
    let mut simulation = Simulation::new();
    simulation.cluster.has_kafka = true;
    let mut pods = simulation.choose();
    let core = simulation.state.group(None).next().unwrap();
    let mut count = |platform: Platform| {
        pods.platform = platform;
        let template = pods.template(&simulation.state, core).unwrap().to_string();
        ["0.0.0.0:", "[::]:", ":65532"].map(|part| template.matches(part).count())
    };
    assert_eq!(count(Platform::default()), [2, 0, 3]);
    assert_eq!(count(Platform { is_ipv6: true, assigns_users: true }), [0, 3, 0]);
}
