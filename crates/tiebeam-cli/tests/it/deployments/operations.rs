//! Tests restarts, releases and claims.

use tiebeam_api::BackupJobView;
use tiebeam_api::deployment::DeploymentDetails;
use tiebeam_testkit::poll_until;

use crate::cluster::Cluster;

#[test]
fn instance_with_data_stays_through_a_drain_a_deletion_a_restart_and_an_outage_until_it_is_released() {
    let mut cluster = Cluster::for_deployments(1, 2, "");
    // Commands go to the last node, so the data must be on the other edge.
    let first = cluster.nodes[1].name.clone();
    let second = cluster.nodes[2].name.clone();
    cluster.node().until_ok(&["node", "drain", &second]);
    cluster.expect(&["deploy", "apply", &cluster.talk_file("hello", "", "[data]")], 0, "version 1 runs");
    cluster.expect(&["node", "drain", &second, "--cancel"], 0, "may run instances again");
    cluster.expect(&["node", "drain", &first, "--wait"], 1, "talk stays with its data");
    cluster.expect(&["deploy", "delete", "talk"], 0, "talk is deleted");
    cluster.expect(&["deploy", "apply", &cluster.talk_file("hello", "", "[data]")], 0, "version 1 runs");
    cluster.expect(&["deploy", "restart", "talk"], 0, "version 2 runs");
    cluster.until_instances(&[(2, &first)]);

    cluster.kill("edge-2");
    poll_until(|| cluster.get(0, "/api/problems"), |problems| problems.contains("instance_data_unavailable"));
    cluster.expect(&["deploy", "release", "talk", &second], 1, "no such instance of talk has its data on that node");
    cluster.expect(&["deploy", "release", "talk", "2"], 0, "version 2 runs");
    cluster.until_instances(&[(2, &second)]);
}

#[test]
fn data_location_follows_a_copy_and_outlasts_a_deletion_and_a_restore_until_it_is_forgotten() {
    let data_nodes = |cluster: &Cluster| -> Vec<String> {
        let printed = cluster.tiebeam(&["deploy", "status", "talk", "--output", "json"]).1;
        serde_json::from_str::<DeploymentDetails>(&printed).unwrap().data.into_keys().collect()
    };
    let repository = tempfile::tempdir().unwrap();
    let backup = format!("[backup]\nlocation = {:?}\n", repository.path());
    let old = Cluster::for_deployments(1, 2, &backup);
    old.expect(&["deploy", "apply", &old.talk_file("hello", "", "[data]")], 0, "version 1 runs");
    let from = data_nodes(&old).remove(0);
    let target = old.nodes[1..].iter().find(|node| node.name != from).unwrap();
    let target_id = format!("n{}", target.id);
    std::fs::create_dir_all(old.site.path(&target.name).join("services/data/talk/0")).unwrap();
    old.expect(&["deploy", "release", "talk", &from, "--target", "9"], 1, "no node 9 runs services");
    old.expect(&["deploy", "release", "talk", &from, "--target", &target.name], 0, "version 1 runs");
    old.until_instances(&[(1, &target.name)]);
    old.expect(&["deploy", "delete", "talk"], 0, "talk is deleted");
    let job = old.nodes[0].run_ok(&["backup", "create", "--output", "json"]);
    let id = serde_json::from_str::<BackupJobView>(job.lines().next().unwrap()).unwrap().backup;
    drop(old);

    let new = Cluster::for_deployments(1, 0, &backup);
    let apply = || new.expect(&["deploy", "apply", &new.talk_file("hello", "", "[data]"), "--no-wait"], 0, "is stored");
    new.expect(&["backup", "restore", &id], 0, "succeeded");
    apply();
    assert_eq!(data_nodes(&new), [target_id]);
    new.expect(&["deploy", "delete", "talk"], 0, "talk is deleted");
    new.expect(&["deploy", "delete", "talk", "--forget-data"], 0, "talk is deleted");
    new.expect(&["deploy", "delete", "talk", "--forget-data"], 1, "there is no deployment");
    apply();
    assert!(data_nodes(&new).is_empty());
}

#[test]
fn one_of_several_simultaneous_claims_of_a_port_succeeds() {
    let cluster = Cluster::for_deployments(1, 0, "");
    let node = &cluster.nodes[0];
    let apply = |file: &str| node.tiebeam(&["deploy", "apply", file, "--no-wait"]);
    let file = |name: &str, tcp: &str| {
        let path = cluster.site.path(name);
        std::fs::write(&path, format!("name = {name:?}\ncount = 0\n[program]\ncommand = [\"a\"]\n[tcp]\n{tcp}"))
            .unwrap();
        path.display().to_string()
    };
    // Creations exclude each other anyway, so the deployments exist before they compete.
    let names = ["a", "b", "c", "d", "e", "f"];
    for name in names {
        poll_until(|| apply(&file(name, "")), |(code, _)| *code == 0);
    }
    let files = names.map(|name| file(name, "port = 6379"));
    let results = std::thread::scope(|scope| {
        files.each_ref().map(|file| scope.spawn(move || apply(file))).map(|thread| thread.join().unwrap())
    });
    let refused = results.iter().filter(|(_, printed)| printed.contains("tcp :6379 belongs to deployment"));
    assert_eq!(refused.count(), names.len() - 1, "{results:?}");

    let winner = results.iter().position(|(code, _)| *code == 0).unwrap();
    let printed = cluster.tiebeam(&["deploy", "status", names[winner], "--output", "json"]).1;
    assert_eq!(serde_json::from_str::<DeploymentDetails>(&printed).unwrap().deployment.addresses, ["tcp :6379"]);
    poll_until(|| cluster.get(0, "/api/problems"), |problems| problems.contains("deployment_not_offered"));
}
