//! Cores admit nodes by the tokens that their cluster stores.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tiebeam_node::ca::new_key;
use tiebeam_node::join::{Admitted, ClusterToken, join_cluster};
use tiebeam_node::wire::{NodeId, Role};
use tiebeam_node::world::{error_chain, wall_clock_ms};
use tiebeam_node::{Credentials, Identity, Node};
use tiebeam_testkit::{CLUSTER, NodeFile, Site, http_body, http_request_async, http_status, start_node, until};

use crate::cluster_version::forget_version;

/// A core that has the key of the authority.
struct Core {
    node: Node,
    join_address: SocketAddr,
}

impl Core {
    async fn start(site: &Site, file: &NodeFile) -> Self {
        let join_address = SocketAddr::new(file.quic.ip(), 4401);
        let join = format!("[join]\nlisten = \"{join_address}\"\nauthority = {:?}\n", site.path("ca"));
        Self { node: start_node(&site.write(&(file.text() + &join))).await, join_address }
    }

    async fn ask(&self, request: &str) -> (u16, String) {
        let response = http_request_async(self.node.http(), request, "", "").await;
        (http_status(&response), http_body(&response).to_owned())
    }

    async fn create_token(&self, query: &str) -> ClusterToken {
        let (status, body) = self.ask(&format!("POST /api/join-tokens?{query}")).await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str::<Value>(&body).unwrap()["token"].as_str().unwrap().parse().unwrap()
    }

    async fn tokens(&self) -> Value {
        serde_json::from_str(&self.ask("GET /api/join-tokens").await.1).unwrap()
    }

    /// Asks until the answer is final, as `tiebeam node start` does.
    async fn join(&self, token: &ClusterToken, key: &str) -> Result<Admitted, String> {
        loop {
            match join_cluster(self.join_address, token, key).await {
                Err(error) if error.is_transient() => {}
                answer => return answer.map_err(|error| error_chain(&error)),
            }
        }
    }

    async fn refusal(&self, token: &ClusterToken) -> String {
        self.join(token, &new_key().unwrap()).await.unwrap_err()
    }
}

async fn start_cores<const N: usize>(site: &Site) -> Vec<Core> {
    let mut cores = Vec::new();
    for file in site.cores::<N>(N) {
        cores.push(Core::start(site, &file).await);
    }
    for core in &cores {
        until("the core is ready", async || core.node.health().ready).await;
        until("the cluster has version 5", async || core.node.handle().cluster().version().0 >= 5).await;
    }
    cores
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_joins_at_three_cores_get_distinct_ids_and_no_more_than_the_token_admits() {
    let site = Site::new();
    let cores = start_cores::<3>(&site).await;
    let token = cores[0].create_token("role=core&uses=15").await;

    let keys: Vec<String> = (0..20).map(|_| new_key().unwrap()).collect();
    let answers = join_all(keys.iter().zip(cores.iter().cycle()).map(|(key, core)| core.join(&token, key))).await;

    let ids: BTreeSet<u64> = answers.iter().flatten().map(|admitted| admitted.node.identity.node.0).collect();
    assert_eq!(ids, (1001..=1015).collect());
    let refusals: Vec<&String> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
    assert_eq!(refusals.len(), 5);
    assert!(refusals.iter().all(|refusal| refusal.contains("as many nodes as it may")), "{refusals:?}");

    // A node whose answer was lost asks again with its key, at any core, although the token is used up.
    let (key, first) = keys.iter().zip(&answers).find_map(|(key, answer)| Some((key, answer.as_ref().ok()?))).unwrap();
    for core in &cores {
        assert_eq!(core.join(&token, key).await.unwrap().node.identity, first.node.identity);
    }
    assert_eq!(cores[1].tokens().await[0]["admitted"], 15);
    assert_eq!(first.authority_key, Some(std::fs::read_to_string(site.path("ca/ca.key")).unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_for_edges_admits_until_it_is_revoked_or_expires() {
    let site = Site::new();
    let core = start_cores::<1>(&site).await.remove(0);
    let token = core.create_token("role=edge").await;

    for id in [1001, 1002] {
        let admitted = core.join(&token, &new_key().unwrap()).await.unwrap();
        let identity = &admitted.node.identity;
        assert_eq!((identity.node, identity.role), (NodeId(id), Role::Edge));
        assert_eq!(identity.name, format!("edge-{id}"));
        assert_eq!(admitted.authority_key, None);
    }
    let listed = core.tokens().await;
    assert_eq!(
        [&listed[0]["id"], &listed[0]["admitted"], &listed[0]["uses"]],
        [&json!(token.id()), &json!(2), &json!(null)]
    );

    let revoke = format!("DELETE /api/join-tokens/{}", token.id());
    assert_eq!(core.ask(&revoke).await.0, 204);
    assert_eq!(core.ask(&revoke).await.0, 404);
    assert!(core.refusal(&token).await.contains("token is unknown, revoked or expired"));

    let brief = core.create_token("role=edge&ttl_ms=1000").await;
    until("the token expires", async || core.tokens().await == json!([])).await;
    assert!(core.refusal(&brief).await.contains("token has expired"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secret_is_required_and_not_stored() {
    let site = Site::new();
    let core = start_cores::<1>(&site).await.remove(0);
    let token = core.create_token("role=edge").await;
    let text = token.to_string();
    let secret = text.split('-').nth(3).unwrap();

    let stored = core.node.handle().kv().list("tiebeam/join/").await.unwrap();
    assert_eq!(stored.len(), 1);
    assert!(!String::from_utf8_lossy(&stored[0].value).contains(secret));

    // Wrong guesses don't spend the token, since anybody who knows its id could then keep all hosts out.
    let guessed = text.replace(secret, &"0".repeat(32)).parse().unwrap();
    for _ in 0..6 {
        assert!(core.refusal(&guessed).await.contains("token is unknown, revoked or expired"));
    }
    assert!(core.join(&token, &new_key().unwrap()).await.is_ok());

    let relabelled = text.replace("edge", "core").parse().unwrap();
    assert!(core.refusal(&relabelled).await.contains("(edge edge-1002"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_for_tokens_are_refused() {
    let site = Site::new();
    let core = start_cores::<1>(&site).await.remove(0);

    for (request, reason) in [
        ("POST /api/join-tokens?role=core", "needs the number of cores"),
        ("POST /api/join-tokens?role=edge&uses=0", "expected 1 to 1000"),
        ("POST /api/join-tokens?role=edge&ttl_ms=0", "expected 1s to 3650d"),
        ("POST /api/join-tokens?role=admin", "role"),
        ("DELETE /api/join-tokens/core-1", "16 hexadecimal digits"),
    ] {
        let (status, body) = core.ask(request).await;
        assert!(status == 400 && body.contains(reason), "{request}: {status} {body}");
    }
    assert_eq!(core.tokens().await, json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_refused_before_cluster_version_5() {
    let site = Site::new();
    let files = site.cores::<2>(2);
    let cores = [Core::start(&site, &files[0]).await, Core::start(&site, &files[1]).await];
    cores[0].node.handle().kv().put("key", "value").await.unwrap();
    for (core, file) in cores.into_iter().zip(&files) {
        core.node.stop().await;
        forget_version(&file.dir);
    }

    let core = Core::start(&site, &files[0]).await;
    let (status, body) = core.ask("POST /api/join-tokens?role=edge").await;
    assert!(status == 409 && body.contains("needs cluster version 5") && body.contains("upgrade finalize"), "{body}");
}

/// Fails if a cluster that was switched off for longer than its certificates last couldn't start again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn core_with_the_key_of_the_authority_replaces_its_expired_certificate() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let identity = Identity { node: NodeId(1), name: file.name.clone(), role: Role::Core, cluster: CLUSTER.to_owned() };
    let mut validity = tiebeam_node::ca::valid_for(Duration::ZERO);
    validity.until_ms -= 60_000;
    site.authority.issue_valid(identity, validity).unwrap().write(&site.path("certs")).unwrap();

    let _core = Core::start(&site, &file).await;

    let renewed = Credentials::load(&file.ca, &file.cert, &file.key).unwrap().validity();
    assert!(renewed.left(wall_clock_ms()) > Duration::from_hours(167));
}
