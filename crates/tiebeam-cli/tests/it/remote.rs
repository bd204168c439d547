//! Commands for a node on another machine: `tiebeam --to`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use tiebeam_admin_client::ErrorKind;
use tiebeam_api::CoreChange;
use tiebeam_api::operations::{PutKey, WatchKeys};
use tiebeam_node::wire::Role;
use tiebeam_node::{AdminClient, AdminConnector, Cookie, Credentials, ProxyError};
use tiebeam_testkit::{COOKIE, NodeFile, Site, poll_until};

use crate::EXE;

/// A node, and an administrator's certificate with the cookie beside it.
fn site_with_administrator() -> (Site, NodeFile) {
    let site = Site::new();
    site.issue_admin("ada");
    std::fs::write(site.path("ca/cookie"), format!("{COOKIE}\n")).unwrap();
    let file = site.node(1, Role::Core);
    (site, file)
}

/// Runs `tiebeam --to NODE COMMAND..`; returns its status, what it printed and its errors.
fn run_remote(site: &Site, to: &str, command: &[&str]) -> (i32, String, String) {
    let mut tiebeam = to_node(site, to);
    let output = tiebeam.args(command).output().unwrap();
    let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), out, error)
}

fn to_node(site: &Site, to: &str) -> Command {
    let mut tiebeam = Command::new(EXE);
    tiebeam.args(["--to", to, "--identity"]).arg(site.path("ca/ada.pem"));
    // No node listens at this address, so all answers come over the port of the nodes.
    tiebeam.env("TIEBEAM_NODE", "127.0.0.1:1").env_remove("TIEBEAM_CLUSTER_COOKIE");
    tiebeam
}

/// Waits until the list of members no longer changes. It shows readiness up to a second after `node health` does.
pub(crate) fn until_listed_as_ready(node: &NodeFile) {
    poll_until(|| node.run_ok(&["cluster", "members"]), |members| members.contains("| yes | yes "));
}

/// Fails if a command asked the node's HTTP address, if an answer were cut, or if a change left no trace in the node's
/// log.
#[test]
fn commands_reach_a_node_without_its_http_address() {
    let (site, file) = site_with_administrator();
    let node = site.start(&file.text());
    let to = file.quic.to_string();
    let run_remote = |command: &[&str]| {
        let (code, out, error) = run_remote(&site, &to, command);
        assert_eq!(code, 0, "{command:?}: {error}");
        out
    };
    until_listed_as_ready(&file);
    assert_eq!(run_remote(&["cluster", "members"]), file.run_ok(&["cluster", "members"]));
    assert!(run_remote(&["node", "health"]).starts_with("node 1 is ready"));
    let identity = site.path("ca/ada.pem").display().to_string();
    let members = ["cluster", "members"];
    let options = ["--to", &to, "--identity", &identity];
    let nowhere = NodeFile { http: (file.http.ip(), 1).into(), ..file.clone() };
    assert_eq!(nowhere.run_ok(&[&members[..], &options].concat()), run_remote(&members));
    let large = "x".repeat(100_000);
    run_remote(&["kv", "put", "a", &large]);
    assert!(
        node.until("administrator's change").contains("administrator=\"ada\" method=PUT path=/api/kv/a status=200")
    );
    assert_eq!(run_remote(&["kv", "get", "a"]), large);
    // `group reset` has an option of the same name.
    let (code, refused) = nowhere.tiebeam(&[&["group"][..], &options, &["reset", "a", "b", "--to", "end"]].concat());
    assert!(code == 1 && refused.contains("topic"), "{refused}");
    run_remote(&["config", "set", "rate", "10"]);
    assert_eq!(run_remote(&["config", "get", "rate"]), file.run_ok(&["config", "get", "rate"]));

    let mut watch = to_node(&site, &to).args(["kv", "watch", "b"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut changes = BufReader::new(watch.stdout.take().unwrap()).lines();
    // Writes until the watch has begun and reports a change.
    let seen = std::thread::spawn(move || changes.next().unwrap().unwrap());
    while !seen.is_finished() {
        run_remote(&["kv", "put", "b", "1"]);
    }
    assert!(seen.join().unwrap().contains(r#""key":"b","value":"1""#));
    watch.kill().unwrap();
    watch.wait().unwrap();
}

/// Fails if an error doesn't name its cause, or if an unreachable node has the exit status of a refusal.
#[test]
fn errors_name_what_is_missing() {
    let (site, file) = site_with_administrator();
    let to = file.quic.to_string();
    let (code, _, error) = run_remote(&site, &to, &["kv", "get", "a"]);
    assert!(code == 3 && error.contains(&format!("node {to} can't be asked with --to")), "{code} {error}");
    let (code, _, error) = run_remote(&site, "no-such-host.invalid", &["kv", "get", "a"]);
    assert!(code == 3 && error.contains("no-such-host.invalid"), "{code} {error}");
    let (code, _, error) = run_remote(&site, &to, &["completions", "bash"]);
    assert!(code == 2 && error.contains("--to is for commands that ask a running node"), "{code} {error}");

    std::fs::remove_file(site.path("ca/cookie")).unwrap();
    let (code, _, error) = run_remote(&site, &to, &["kv", "get", "a"]);
    assert!(code == 1 && error.contains("neither in TIEBEAM_CLUSTER_COOKIE nor in"), "{code} {error}");
    std::fs::remove_file(site.path("ca/ada.key")).unwrap();
    let (code, _, error) = run_remote(&site, &to, &["kv", "get", "a"]);
    assert!(code == 1 && error.contains("hint: name it with --identity"), "{code} {error}");
}

/// Fails if a Rust program had to speak HTTP, or didn't get the reason of a refusal.
#[tokio::test]
async fn programs_have_typed_requests() {
    let (site, file) = site_with_administrator();
    let _node = site.start(&file.text());
    let path = |name: &str| site.path("ca").join(name);
    let credentials = Credentials::load(&path("ca.pem"), &path("ada.pem"), &path("ada.key")).unwrap();
    let connector = AdminConnector::new(credentials, Cookie::new(COOKIE).unwrap(), vec![file.quic]).unwrap();
    let admin = AdminClient::new(connector);
    assert!(admin.health().await.unwrap().live);
    let members = admin.cluster().await.unwrap().members;
    assert_eq!(members.iter().map(|member| &*member.name).collect::<Vec<_>>(), ["core-1"]);
    let client = admin.typed("core-1");
    let revision = client.send(PutKey::new("a", "1")).await.unwrap().revision;
    let mut changes = client.send(WatchKeys::new().prefix("a").after(revision - 1)).await.unwrap();
    assert_eq!(changes.next().await.unwrap().unwrap().bytes().unwrap(), b"1");
    assert_eq!(client.send(PutKey::new("a", "2").revision(0)).await.unwrap_err().kind(), ErrorKind::Conflict);
    let refused = admin.change_cores(CoreChange::Remove(1)).await.unwrap_err();
    assert!(matches!(refused, ProxyError::Failed { status, .. } if status.as_u16() == 409), "{refused}");
}

/// Fails if a watch stays silent on a node that is cut off, or if the client stays with that node.
#[tokio::test]
async fn client_leaves_a_node_that_is_cut_off() {
    let (site, core) = site_with_administrator();
    let edge = NodeFile { cores: core.cores.clone(), ..site.node(2, Role::Edge) };
    // A cluster of its own stands in for the other side of a split.
    let other = site.node(3, Role::Core);
    let [core_process, edge_process, _other] = [&core, &edge, &other].map(|file| site.start(&file.text()));
    edge_process.until("a majority of the voters is reached");
    other.run_ok(&["kv", "put", "a", "elsewhere"]);
    // A node that doesn't serve yet would send the client on before the watch begins.
    for file in [&edge, &other] {
        let is_ready = || file.tiebeam(&["node", "health"]).1.contains("is ready");
        tiebeam_testkit::Wait::secs(120).block_until("the node is ready", is_ready);
    }
    let path = |name: &str| site.path("ca").join(name);
    let credentials = Credentials::load(&path("ca.pem"), &path("ada.pem"), &path("ada.key")).unwrap();
    let connector = AdminConnector::new(credentials, Cookie::new(COOKIE).unwrap(), vec![edge.quic, other.quic]);
    let client = AdminClient::new(connector.unwrap()).typed("cluster");
    let watch = WatchKeys::new().prefix("a").after(0_u64);

    let mut changes = client.send(watch.clone()).await.unwrap();
    drop(core_process);
    assert_eq!(changes.next().await.unwrap_err().kind(), ErrorKind::Unavailable);
    let mut changes = client.send(watch).await.unwrap();
    assert_eq!(changes.next().await.unwrap().unwrap().bytes().unwrap(), b"elsewhere");
}
