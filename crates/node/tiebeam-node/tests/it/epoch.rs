//! Founds a cluster again beside nodes that have kept running.

use std::path::Path;
use std::time::Duration;

use tiebeam_api::operations::FoundCluster;
use tiebeam_cluster::{RequestError, Service};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::wire::NodeId;
use tiebeam_node::{Config, Node};
use tiebeam_testkit::{Wait, configs_with_one_founder, start_config as start, until};

const LONG: Duration = Duration::from_secs(60);

/// Returns the configurations of the only founder, of two spare cores, and of an edge.
fn configs(dir: &Path) -> [Config; 4] {
    configs_with_one_founder(dir, 3, 1)
}

async fn wipe(node: Node, config: &Config) {
    let incarnation = node.handle().cluster().incarnation().0;
    node.stop().await;
    std::fs::remove_dir_all(&config.node.dir).unwrap();
    // Without a directory, the next incarnation follows from the clock's seconds.
    until("a later incarnation", async || tiebeam_world::wall_clock_ms().cast_unsigned() / 1_000 >= incarnation).await;
}

/// Returns a new revision, lease id and group id, all of which `edge` has used.
async fn new_ids(core: &Node, edge: &Node) -> [u64; 3] {
    core.handle().catalog().create("orders", 1, 1).await.unwrap();
    let topic = core.handle().catalog().find("orders").await.unwrap().unwrap();
    assert_eq!(edge.handle().topics().publish("orders", Record::new("pear")).await.unwrap().offset.get(), 0);
    let revision = edge.handle().kv().put("greeting", "hello").await.unwrap();
    let lease = edge.handle().kv().lease(LONG).await.unwrap();
    [revision.0, lease.id().0, topic.partitions[0].group.0]
}

/// The first cluster has lost core 3, has removed core 2, and has changed its voters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_brings_no_id_ban_or_voter_into_a_cluster_that_was_founded_again() {
    let dir = tempfile::tempdir().unwrap();
    let [one, two, three, edge_config] = configs(dir.path());
    std::fs::create_dir_all(&edge_config.node.dir).unwrap();
    std::fs::write(edge_config.node.dir.join("lost-cores"), "3\n").unwrap();
    let [founder, spare, edge] = [start(&one).await, start(&two).await, start(&edge_config).await];
    let cluster = edge.handle().cluster();
    let layout = edge.handle().layout();
    until("both cores", async || layout.cores_up().len() == 2 && founder.handle().layout().cores_up().len() == 2).await;
    let old_ids = new_ids(&founder, &edge).await;
    founder.handle().layout().remove(NodeId(2)).await.unwrap();
    until("the removal", async || layout.layout().removed.contains(&NodeId(2))).await;
    until("the first epoch", async || edge_config.node.dir.join("lost-cores-epoch").exists()).await;
    wipe(spare, &two).await;
    wipe(founder, &one).await;
    cluster.set_voters(tiebeam_cluster::Voters { version: 5, nodes: [NodeId(1), NodeId(7), NodeId(8)].into() });

    let cores = [start(&one).await, start(&two).await, start(&three).await];
    let sees_edge = || cores[0].handle().cluster().is_up(edge_config.id());
    until("the edge, which must hear of the founding", async || sees_edge()).await;
    cores[0].admin_client().send(FoundCluster::new()).await.unwrap();
    // A node's version comes from a registry, which a ban would close to it.
    let described = || cluster.members().iter().filter(|member| member.live && !member.info.version.is_empty()).count();
    until("all new cores", async || layout.cores_up().len() == 3 && described() == 4).await;
    let epoch = edge.handle().kv().epoch().await.unwrap().unwrap().number;
    assert!(old_ids.iter().all(|id| *id < epoch), "{old_ids:?} in epoch {epoch}");
    let ids = new_ids(&cores[0], &edge).await;
    assert!(ids.iter().all(|id| *id >= epoch), "{ids:?} in epoch {epoch}");
    assert!(cluster.leases().acquire("lease", LONG).await.unwrap().is_held());
    assert_eq!(std::fs::read_to_string(edge_config.node.dir.join("lost-cores")).unwrap(), "");
    edge.stop().await;
    futures::future::join_all(cores.map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_founder_that_has_lost_its_data_rejoins_its_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let [one, two, three, _] = configs(dir.path());
    // Without a permit, only the growth of the cluster forbids a second founding.
    std::fs::remove_file(one.tls.cert.with_extension("founding-permit")).unwrap();
    let [founder, second, third] = [start(&one).await, start(&two).await, start(&three).await];
    until("all cores", async || founder.handle().layout().cores_up().len() == 3).await;
    for core in [2, 3] {
        founder.handle().layout().add(NodeId(core)).await.unwrap();
    }
    let voters =
        |node: &Node| node.groups().unwrap().status_of(tiebeam_node::wire::GroupId::META).map(|of| of.members.len());
    until("three voters", async || [&second, &third].map(voters) == [Some(3); 2]).await;
    until("the workflows to have three replicas", async || {
        let groups = second.groups().unwrap();
        (0..16)
            .map(tiebeam_layout::workflow_group)
            .all(|id| groups.status_of(id).is_some_and(|of| of.members.len() == 3))
    })
    .await;
    founder.handle().kv().put("greeting", "hello").await.unwrap();
    let epoch = founder.handle().kv().epoch().await.unwrap();
    wipe(founder, &one).await;

    // The others are away for its start, as behind a firewall.
    futures::future::join_all([second, third].map(Node::stop)).await;
    let founder = start(&one).await;
    let reasons = founder.health().reasons;
    assert!(reasons.iter().any(|reason| reason.contains("core-1.no-founding forbids it")), "{reasons:?}");

    let [second, third] = [start(&two).await, start(&three).await];
    let state = async || (voters(&founder), founder.health());
    Wait::secs(180)
        .until_value("the founder to vote", state, |(voters, health)| *voters == Some(3) && health.ready)
        .await;
    assert_eq!(founder.handle().kv().epoch().await.unwrap(), epoch);
    assert_eq!(founder.handle().kv().get("greeting").await.unwrap().unwrap().value, "hello");
    futures::future::join_all([founder, second, third].map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_that_refuses_all_cores_names_its_bans() {
    let dir = tempfile::tempdir().unwrap();
    let [.., config] = configs(dir.path());
    std::fs::create_dir_all(&config.node.dir).unwrap();
    std::fs::write(config.node.dir.join("lost-cores"), "1\n").unwrap();
    let edge = start(&config).await;
    let reasons = edge.health().reasons;
    assert!(reasons.iter().any(|reason| reason.contains("lost nodes [1] are refused")), "{reasons:?}");
    edge.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn core_with_the_data_of_another_cluster_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let [one, mut two, ..] = configs(dir.path());
    two.cluster.cores = [("2".to_owned(), two.listen.quic.to_string())].into();
    let earlier = start(&two).await;
    earlier.handle().kv().put("greeting", "hello").await.unwrap();
    let epoch = earlier.handle().kv().epoch().await.unwrap().unwrap();
    earlier.stop().await;
    let founder = start(&one).await;
    crate::cluster_events::until_events(&founder, "node.joined", |events| !events.is_empty()).await;

    two.cluster.seeds = vec![one.listen.quic.to_string()];
    let earlier = start(&two).await;
    let events = crate::cluster_events::until_events(&founder, "core.foreign", |events| !events.is_empty()).await;
    assert_eq!(events[0].data["core"], "core-2");
    assert_eq!(events[0].data["first_epoch"], epoch.first);
    futures::future::join_all([founder, earlier].map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cores_of_different_clusters_refuse_each_other_from_the_first_request() {
    let dir = tempfile::tempdir().unwrap();
    let [one, mut two, ..] = configs(dir.path());
    two.cluster.cores = [("2".to_owned(), two.listen.quic.to_string())].into();
    for config in [&two, &one] {
        let founder = start(config).await;
        founder.handle().kv().put("greeting", "hello").await.unwrap();
        until("the first epoch", async || config.node.dir.join("first-epoch").exists()).await;
        founder.stop().await;
    }

    two.cluster.seeds = vec![one.listen.quic.to_string()];
    let cores = [start(&one).await, start(&two).await];
    let sees_both = |core: &Node| core.handle().cluster().members().iter().filter(|member| member.live).count() == 2;
    until("the connection", async || cores.iter().all(sees_both)).await;
    let refused = Err(RequestError::Failed("the two cores have the data of different clusters".to_owned()));
    for (core, other) in cores.iter().zip([2, 1]) {
        for service in [Service::RAFT, Service::GROUP, Service::LAYOUT, Service::LEASE] {
            let answer = core.handle().cluster().request(NodeId(other), service, "any".into(), LONG).await;
            assert_eq!(answer, refused, "{service}");
        }
    }
    let is_marked = |config: &Config| config.node.dir.join("second-founding").exists();
    assert!(is_marked(&one) || is_marked(&two), "a refused request still warns an only founder");
    futures::future::join_all(cores.map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn core_with_the_data_of_another_cluster_stops_serving_and_the_others_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let lay_out = |name: &str| -> Vec<Config> {
        let nodes = tiebeam_testkit::lay_out(&dir.path().join(name), 3, 0, "");
        nodes.iter().map(|node| tiebeam_testkit::load_config(&node.config)).collect()
    };
    let earlier = lay_out("earlier");
    let mut later = lay_out("later");
    for configs in [&earlier, &later] {
        let cores = futures::future::join_all(configs.iter().map(start)).await;
        cores[0].handle().kv().put("greeting", "hello").await.unwrap();
        until("the first epochs", async || configs.iter().all(|config| config.node.dir.join("first-epoch").exists()))
            .await;
        futures::future::join_all(cores.into_iter().map(Node::stop)).await;
    }

    later[2].node.dir.clone_from(&earlier[2].node.dir);
    let cores = futures::future::join_all(later.iter().map(start)).await;
    let says_why = |reasons: Vec<String>| reasons.iter().any(|reason| reason.contains("data of another cluster"));
    until("the stray core to say why", async || says_why(cores[2].health().reasons)).await;

    let refused = cores[2].handle().kv().get("greeting").await.unwrap_err();
    assert!(tiebeam_world::error_chain(&refused).contains("data of another cluster"), "{refused:?}");
    assert!(cores[2].problems().await.problems.iter().any(|problem| problem.kind == "foreign_data"));

    cores[0].handle().kv().put("greeting", "again").await.unwrap();
    until("the others to be ready", async || cores[..2].iter().all(|core| core.health().ready)).await;
    futures::future::join_all(cores.into_iter().map(Node::stop)).await;
}
