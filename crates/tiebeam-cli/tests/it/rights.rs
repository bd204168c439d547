//! Tests users, ACLs and quotas through HTTP, the admin RPC, the commands and kcat.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::ops::Deref;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tiebeam_api::AuditEntry;
use tiebeam_node::wire::Role;
use tiebeam_node::{Client, Cookie, Credentials};
use tiebeam_testkit::{CLUSTER, COOKIE, NodeFile, Site, poll_until};

use crate::access::{http_request, send};
use crate::cluster::Cluster;
use crate::reference::documented_routes;

/// The requests that need no right.
const OPEN: [&str; 13] = [
    "GET /",
    "GET /events",
    "GET /metrics",
    "GET /sign-in",
    "POST /sign-in",
    "POST /sign-out",
    "GET /api/health",
    "GET /api/live",
    "GET /api/cluster",
    "GET /api/cluster/health",
    "GET /api/problems",
    "GET /api/apps/a",
    "GET /api/whoami",
];

const DEFINITION: &str = r#"{"StartAt": "A", "States": {"A": {"Type": "Wait", "Seconds": 600, "End": true}}}"#;

/// One core with the user `ada`, who has a token and no rights.
struct WithAda {
    cluster: Cluster,
    token: String,
}

impl Deref for WithAda {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl WithAda {
    fn start() -> Self {
        let mut cluster = Cluster::new(1, 0);
        cluster.start_node(0, "");
        cluster.core().run_ok(&["user", "set", "ada"]);
        let token = cluster.core().run_ok(&["user", "token", "ada"]).trim().to_owned();
        Self { cluster, token }
    }

    /// Runs commands as an administrator, and returns what the last one has printed.
    fn run(&self, commands: &[&str]) -> String {
        commands.iter().fold(String::new(), |_, command| self.core().run_ok(&words(command)))
    }

    /// Sends a request as `ada` from another machine. Returns the status and the body.
    fn ask(&self, request: &str, body: &str) -> (u16, String) {
        let answer =
            http_request(self.core().http, request, &format!("Authorization: Bearer {}\r\n", self.token), body);
        (answer[9..12].parse().unwrap(), answer.split_once("\r\n\r\n").unwrap().1.to_owned())
    }

    /// Asserts for each request with its body whether it succeeds or is refused.
    fn expect_allowed(&self, requests: &[(&str, &str, bool)]) {
        for (request, body, is_allowed) in requests {
            let (status, answer) = self.ask(request, body);
            assert!(if *is_allowed { status < 300 } else { status == 403 }, "{request} {body}: {status} {answer}");
        }
    }

    /// Returns a field of each entry of a list that `ada` gets.
    fn listed(&self, request: &str, field: &str) -> Vec<String> {
        let answer: Value = serde_json::from_str(&self.ask(request, "").1).unwrap();
        let entries = answer.get("pairs").unwrap_or(&answer).as_array().unwrap();
        entries.iter().map(|entry| entry[field].as_str().unwrap().to_owned()).collect()
    }
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// Returns the refusals in the node's audit log, each with its caller, method and path.
fn refusals(file: &NodeFile) -> Vec<String> {
    let mut answer = ureq::get(format!("http://{}/api/audit", file.http)).call().unwrap();
    let entries: Vec<AuditEntry> = serde_json::from_str(&answer.body_mut().read_to_string().unwrap()).unwrap();
    entries.iter().filter(|of| of.is_refusal()).map(|of| format!("{} {} {}", of.by, of.method, of.path)).collect()
}

/// The routes are those of the reference, which another test compares with the routes that are served.
#[test]
fn every_route_refuses_a_user_without_rights_and_audits_that() {
    let cluster = WithAda::start();
    let mut requests = vec!["POST /services/a".to_owned()];
    for (path, methods) in documented_routes() {
        let path: Vec<_> = path.split('/').map(|part| if part.starts_with('{') { "a" } else { part }).collect();
        requests.extend(methods.iter().map(|method| format!("{method} {}", path.join("/"))));
    }
    requests.retain(|request| !OPEN.contains(&request.as_str()));
    assert!(requests.len() > 200, "{requests:?}");
    for request in &requests {
        let (status, answer) = cluster.ask(request, "");
        assert!(status == 403 && answer.contains("ada has no role"), "{request}: {status} {answer}");
    }
    let mut expected = Vec::from_iter(requests.iter().map(|of| format!("ada {of}")));
    let mut audited = refusals(cluster.core());
    expected.sort();
    audited.sort();
    assert_eq!(audited, expected);
    assert_eq!(cluster.ask("GET /api/whoami", "").1, r#"{"name":"ada","role":"none"}"#);
    let stored = || cluster.run(&["events --kind audit.refusal --limit 1000 --output json"]).lines().count();
    assert!((0..200).any(|_| stored() == requests.len()), "{} of {} are events", stored(), requests.len());
}

#[test]
fn node_that_distrusts_its_machine_takes_only_tokens_even_when_none_is_left() {
    let WithAda { cluster, token } = WithAda::start();
    let file = cluster.core();
    let node = &cluster.processes["core-1"];
    file.run_ok(&words("user set ada --role administrator"));
    cluster.site.write(&(file.text() + "[https]\ntrust_local = false\n"));
    node.send_sighup();
    node.until("configuration read again");
    let is_refused = || file.tiebeam(&words("kv put a 1")).1.contains("https.trust_local is false");
    assert!(is_refused());
    file.run_ok(&["user", "delete", "ada", "--token", &token]);
    assert!(is_refused());
    assert!(tiebeam_testkit::http_request(file.http, "GET /api/live", "", "").starts_with("HTTP/1.1 200"));
}

/// Neither model exists, so 404 shows that a request has passed the check.
#[test]
fn acl_limits_a_user_to_one_model() {
    let cluster = WithAda::start();
    assert_eq!(cluster.ask("GET /v1/models", "").0, 403);
    cluster.run(&["acl add ada call model small", "acl add ada call service large"]);
    for (model, expected) in [("small", 404), ("large", 403)] {
        let body = format!(r#"{{"model": "{model}", "input": "a"}}"#);
        assert_eq!(cluster.ask("POST /v1/embeddings", &body).0, expected, "{model}");
        assert_eq!(cluster.ask(&format!("POST /api/models/{model}/call"), &body).0, expected, "{model}");
        assert_eq!(cluster.ask(&format!("GET /v1/models/{model}"), "").0, expected, "{model}");
    }
    cluster.expect_allowed(&[("GET /v1/models", "", true), ("POST /api/models/small/unload", "", false)]);
    cluster.run(&["acl remove ada call model small"]);
    cluster.expect_allowed(&[("GET /v1/models/small", "", false)]);
    let left =
        r#"{"user":"ada","effect":"allow","action":"call","resource":"service","pattern":"literal","name":"large"}"#;
    assert_eq!(cluster.run(&["acl list --output json"]).trim(), left);
}

#[test]
fn acls_limit_a_user_to_some_shared_data() {
    let cluster = WithAda::start();
    cluster.run(&["shared-data counter add shop.views 5", "shared-data counter add other"]);
    cluster.expect_allowed(&[("GET /api/shared-data?kind=counter", "", false)]);
    cluster.run(&["acl add ada read shared-data shop. --prefix", "acl add ada write shared-data shop.seats"]);
    cluster.expect_allowed(&[
        ("GET /api/shared-data/counters/shop.views", "", true),
        ("POST /api/shared-data/counters/shop.views", "", false),
        ("DELETE /api/shared-data/counters/shop.views", "", false),
        ("GET /api/shared-data/counters/other", "", false),
        ("PUT /api/shared-data/maps/shop.seats/row/1", "ann", true),
        ("GET /api/shared-data/maps/shop.seats/row/1", "", true),
        ("PUT /api/shared-data/sets/other/ann", "", false),
    ]);
    let headers = format!("Authorization: Bearer {}\r\nIdempotency-Key: a\r\n", cluster.token);
    let repeatable = http_request(cluster.core().http, "POST /api/shared-data/counters/shop.seats", &headers, "");
    assert!(repeatable.contains("can't recognise a repeated addition"), "{repeatable}");
    let listed = cluster.ask("GET /api/shared-data?kind=counter", "").1;
    assert_eq!(listed, r#"[{"kind":"counter","name":"shop.views","count":5}]"#);
}

#[test]
fn acls_limit_a_user_to_the_actors_of_a_kind_with_a_prefix() {
    let cluster = WithAda::start();
    assert_eq!(cluster.core().tiebeam(&words("acl add ada call actor cart")).0, 1, "a kind alone names no actor");
    cluster.run(&["acl add ada call actor cart/ada- --prefix", "acl add ada read actor cart/shown"]);
    // No node has the code, so a request that is allowed finds nothing.
    for (request, status) in [
        ("POST /api/durable/cart/ada-1/add?timeout_ms=1000", 503),
        ("POST /api/durable/cart/bob-1/add", 403),
        ("POST /api/durable/cart/shown/add", 403),
        ("POST /api/durable-tokens/cart/ada-1?caller=ada&methods=add", 200),
        ("POST /api/durable-tokens/cart/bob-1?caller=ada", 403),
        ("GET /api/durable-events/cart/bob-1", 403),
        ("GET /api/durable/cart/ada-1", 403),
        ("GET /api/durable/cart/shown", 404),
        ("DELETE /api/durable/cart/ada-1", 403),
        ("DELETE /api/durable-tokens", 403),
    ] {
        assert_eq!(cluster.ask(request, "").0, status, "{request}");
    }
}

#[test]
fn acls_limit_a_user_to_key_prefixes() {
    let cluster = WithAda::start();
    cluster.run(&[
        "kv put shop/a 1",
        "kv put shop/pay/card 2",
        "kv put other 3",
        "acl add ada read,write key shop/ --prefix",
        "acl add ada all key shop/pay/ --prefix --deny",
        "acl add ada read key tiebeam/ --prefix",
    ]);
    cluster.expect_allowed(&[
        ("GET /api/kv/shop/a", "", true),
        ("PUT /api/kv/shop/b", "4", true),
        ("GET /api/kv/other", "", false),
        ("DELETE /api/kv/other", "", false),
        ("GET /api/kv/shop/pay/card", "", false),
        ("GET /api/kv", "", false),
        ("GET /api/watch?prefix=sh", "", false),
        ("GET /api/kv/tiebeam/rights/users/ada", "", false),
        ("POST /api/txn", r#"{"then": [{"put": "shop/c", "value": "5"}, {"delete_prefix": "shop/old/"}]}"#, true),
        ("POST /api/txn", r#"{"then": [{"put": "shop/d", "value": "6"}, {"put": "other", "value": "6"}]}"#, false),
        ("POST /api/txn", r#"{"compare": [{"key": "other", "value": "guess"}]}"#, false),
        ("POST /api/txn", r#"{"else": [{"delete_prefix": "shop/"}]}"#, false),
    ]);
    for request in ["GET /api/kv?prefix=shop/", "GET /api/copy?prefix=shop/"] {
        assert_eq!(cluster.listed(request, "key"), ["shop/a", "shop/b", "shop/c"]);
    }
    assert!(cluster.listed("GET /api/kv?prefix=tiebeam/rights/", "key").is_empty());
    assert_eq!(refusals(cluster.core()).len(), 9);

    // A watch ends with the right for it.
    let bearer = format!("Authorization: Bearer {}\r\n", cluster.token);
    let mut watch = BufReader::new(send(cluster.core().http, "GET /api/watch?prefix=shop/", &bearer, ""));
    let mut sent = String::new();
    watch.read_line(&mut sent).unwrap();
    cluster.run(&["acl remove ada read key shop/ --prefix", "kv put shop/a unseen"]);
    watch.read_to_string(&mut sent).unwrap();
    assert!(sent.starts_with("HTTP/1.1 200") && !sent.contains("unseen"), "{sent}");

    cluster.run(&["acl add ada write key tables/ --prefix"]);
    cluster.expect_allowed(&[
        ("PUT /api/kv/tables/mine/rows/a", "1", true),
        ("PUT /api/kv/tables/settings/rows/a", "1", false),
        ("POST /api/txn", r#"{"then": [{"delete_prefix": "tables/"}]}"#, false),
    ]);

    // A role adds to the ACLs, and neither reveals the hashes.
    cluster.run(&["user set ada --role viewer"]);
    cluster.expect_allowed(&[
        ("GET /api/kv/other", "", true),
        ("PUT /api/kv/shop/b", "7", true),
        ("PUT /api/kv/other", "7", false),
        ("GET /api/kv/tiebeam/rights/users/ada", "", false),
    ]);
    cluster.run(&["user set ada --role operator"]);
    cluster.expect_allowed(&[("PUT /api/kv/tiebeam/rights/users/ada", "{}", false), ("PUT /api/users/ada", "", false)]);
}

#[test]
fn acls_limit_a_user_to_topics_and_definitions() {
    let cluster = WithAda::start();
    let definition = cluster.site.path("wait.json");
    let record = r#"{"records": [{"value": "a"}]}"#;
    std::fs::write(&definition, DEFINITION).unwrap();
    cluster.run(&[
        "topic create orders",
        "topic create pay",
        "queue create orders reports",
        "queue create orders billing",
        "acl add ada read topic orders",
        "acl add ada create,write topic ada. --prefix",
        "acl add ada read group reports",
        "acl add ada alter,read,write definition ada- --prefix",
        &format!("workflow deploy {} --name payroll", definition.display()),
        "workflow start payroll --id theirs",
    ]);
    cluster.expect_allowed(&[
        ("GET /api/topics/orders/records", "", true),
        ("POST /api/topics/orders/records", record, false),
        ("DELETE /api/topics/orders", "", false),
        ("GET /api/topics/pay/records", "", false),
        ("PUT /api/topics/ada.own", "", true),
        ("POST /api/topics/ada.own/records", record, true),
        ("PUT /api/topics/other", "", false),
        ("POST /api/topics/orders/queues/reports/take", "", true),
        ("POST /api/topics/orders/queues/billing/take", "", false),
        ("DELETE /api/topics/orders/queues/reports", "", false),
        ("PUT /api/topics/orders/groups/billing", r#"{"to": "beginning"}"#, false),
        ("PUT /api/definitions/ada-wait", DEFINITION, true),
        ("PUT /api/definitions/payroll", DEFINITION, false),
        ("DELETE /api/definitions/ada-wait", "", false),
        ("PUT /api/workflows/mine?definition=ada-wait", "{}", true),
        ("PUT /api/workflows/more?definition=payroll", "{}", false),
        ("PUT /api/workflows/more?code=payroll", "{}", false),
        ("PUT /api/workflows/theirs?definition=ada-wait", "{}", false),
        ("POST /api/workflows/mine/fork?to=theirs", "", false),
        ("POST /api/workflows/mine/replace?to=theirs", "", false),
        ("GET /api/workflows/mine", "", true),
        ("GET /api/workflows/theirs", "", false),
        ("GET /api/workflows/missing", "", false),
        ("GET /api/workflows", "", false),
        ("POST /api/workflows/theirs/cancel", "", false),
        ("POST /api/workflows?action=cancel", "", false),
        ("POST /api/workflows/mine/cancel", "", true),
    ]);
    assert_eq!(cluster.listed("GET /api/topics", "topic"), ["ada.own", "orders"]);
    assert_eq!(cluster.listed("GET /api/definitions", "name"), ["ada-wait"]);
    assert_eq!(cluster.listed("GET /api/workflows?definition=ada-wait", "id"), ["mine"]);

    // The body has 29 bytes, of which the first second's 10 are free.
    cluster.run(&["quota set --user ada --produce 10B"]);
    let began = tiebeam_node::world::now();
    cluster.expect_allowed(&[("POST /api/topics/ada.own/records", record, true)]);
    assert!(tiebeam_node::world::now().since(began) >= Duration::from_millis(1_900));
}

#[test]
fn task_reaches_other_workflows_only_if_an_operator_has_deployed_it() {
    const LISTS: &str = r#"{"StartAt": "A", "States": {"A": {"Type": "Task", "End": true,
        "Resource": "arn:aws:states:::aws-sdk:sfn:listStateMachines"}}}"#;
    let cluster = WithAda::start();
    let bindings = cluster.site.path("bindings.toml");
    std::fs::write(&bindings, "[bindings.sfn]\nto.activity = 'a'\n").unwrap();
    cluster.run(&["acl add ada alter definition lists", &format!("workflow bind {}", bindings.display())]);
    cluster.expect_allowed(&[("PUT /api/definitions/lists", LISTS, true)]);

    cluster.run(&["workflow unbind sfn"]);
    let (_, printed) = cluster.core().tiebeam(&words("workflow start lists --wait"));
    assert!(printed.contains("may not call this cluster"), "{printed}");
    assert!(cluster.ask("PUT /api/definitions/lists", LISTS).1.contains("needs the role operator"));

    cluster.run(&["user set ada --role operator"]);
    cluster.expect_allowed(&[("PUT /api/definitions/lists", LISTS, true)]);
    cluster.run(&["workflow start lists --wait"]);
}

#[test]
fn partitions_and_settings_of_a_topic_need_different_rights() {
    let cluster = WithAda::start();
    cluster.run(&[
        "topic create a",
        "topic create b",
        "acl add ada alter topic a",
        "acl add ada alter-configs,describe-configs topic b",
    ]);
    for (change, allowed) in [
        ("--partitions 2", "a"),
        ("--max-age 1d", "b"),
        ("--set segment.ms=60000", "b"),
        ("--partitions 3 --max-age 2d", ""),
    ] {
        for topic in ["a", "b"] {
            let command = format!("--token {} topic alter {topic} {change}", cluster.token);
            let (status, printed) = cluster.core().tiebeam(&words(&command));
            assert!(
                if topic == allowed { status == 0 } else { printed.contains("ada has no role") },
                "{command}: {printed}"
            );
        }
    }
}

#[test]
fn last_token_does_not_get_the_rights_of_the_machine_when_it_is_revoked() {
    let cluster = WithAda::start();
    cluster.run(&["user revoke ada"]);
    let delete = ureq::delete(format!("http://{}/api/kv/a", cluster.core().http));
    let answer = delete.header("Authorization", format!("Bearer {}", cluster.token)).call();
    assert!(matches!(answer, Err(ureq::Error::StatusCode(401))), "{answer:?}");
}

#[test]
fn commands_change_rights_and_explain_mistakes() {
    let cluster = WithAda::start();
    let as_ada = format!("--token {} kv put a 1", cluster.token);
    for (command, status, part) in [
        (
            as_ada.as_str(),
            1,
            r#"ada has no role, and this needs the role operator or an ACL that allows write on key "a""#,
        ),
        (
            "acl add ada write key a --output json",
            0,
            r#"{"user":"ada","effect":"allow","action":"write","resource":"key""#,
        ),
        (&as_ada, 0, ""),
        ("acl add ada alter cluster", 0, "kafka-cluster"),
        ("acl add ada read topic", 2, "<NAME>"),
        ("acl add ada eat topic a", 2, "expected one of all, read"),
        ("acl add ada read topic shop.* --deny", 1, "is no pattern"),
        ("acl add ada read topic * --prefix", 1, "is no pattern"),
        ("acl add User:ada read topic a", 1, "leave out"),
        ("acl add ada write group a", 1, "a group has no action write"),
        ("acl add bearer read topic a", 0, ""),
        ("user delete bearer", 0, ""),
        ("user delete bearer", 1, "there is no user"),
        ("acl add ada create key a", 1, "keys have no action create"),
        ("acl remove ada write key a --prefix", 1, r#"there is no ACL "allow ada to write key prefix a""#),
        ("acl remove ada write key a", 0, "literal"),
        (&as_ada, 1, "ada has no role"),
        ("quota set --user ada --fetch 1MB", 0, "1000000"),
        ("quota set --user ada --produce 2KiB --output json", 0, r#"2048,"fetch_bytes_per_second":1000000}"#),
        ("quota set --user ada --produce 0B", 1, "expected at least 1"),
        ("quota set --produce 1MB", 2, "--user"),
        ("quota delete --user ada", 0, "deleted the quota of user ada"),
        ("quota delete --user ada", 1, "there is no quota of user ada"),
        ("user set *", 1, "stands for all users"),
        ("user token bob", 1, r#"there is no user "bob""#),
        ("user set bob --role operator", 0, "operator"),
        ("user token bob", 0, "tiebeam-"),
        ("user token ada --keep-last", 0, "tiebeam-"),
        (&as_ada, 1, "ada has no role"),
        ("user token ada --keep-last", 0, "tiebeam-"),
        (&as_ada, 1, "token is wrong or was revoked"),
        ("user revoke ada", 0, "revoked"),
        ("user list --output json", 0, r#"{"name":"ada","role":"none","mechanisms":[],"tokens":0}"#),
        ("acl add ada all topic hr --deny", 0, "deny"),
        ("user delete ada", 0, "deleted user ada"),
        ("user delete ada", 1, r#"there is no user "ada""#),
    ] {
        let (actual, printed) = cluster.core().tiebeam(&words(command));
        assert!(actual == status && printed.contains(part), "{command}: {actual} {printed}");
    }
    let left = cluster.run(&["acl list --output json"]);
    assert!(left.lines().count() == 1 && left.contains(r#""effect":"deny""#), "{left}");
}

#[test]
fn certificate_of_a_user_has_only_the_rights_of_that_user() {
    let cluster = WithAda::start();
    let ca = cluster.site.path("ca");
    let to = cluster.core().quic;
    std::fs::write(ca.join("cookie"), COOKIE).unwrap();
    let issue = format!("ca user --dir {} --name ada --cluster {CLUSTER}", ca.display());
    cluster.run(&[&issue, "kv put other 1", "acl add ada read,write key a"]);
    for (command, status) in
        [("kv put a 1", 0), ("kv get a", 0), ("kv get other", 1), ("user set ada --role administrator", 1)]
    {
        let command = format!("--to {to} --identity {}/ada.pem {command}", ca.display());
        let (actual, printed) = cluster.core().tiebeam(&words(&command));
        assert!(actual == status && printed.contains("ada has no role") == (status == 1), "{command}: {printed}");
    }
    assert_eq!(refusals(cluster.core()), ["ada PUT /api/users/ada?role=administrator", "ada GET /api/kv/other"]);

    // The client for programs talks to the replicas, which know no ACLs.
    let credentials = Credentials::load(&ca.join("ca.pem"), &ca.join("ada.pem"), &ca.join("ada.key")).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::new(credentials, Cookie::new(COOKIE).unwrap(), vec![to]).unwrap();
        assert!(client.kv().get("other").await.is_err());
    });
}

#[test]
fn certificate_of_a_deleted_user_is_shut_out_until_the_user_is_created_again() {
    let cluster = WithAda::start();
    let ca = cluster.site.path("ca");
    std::fs::write(ca.join("cookie"), COOKIE).unwrap();
    cluster.run(&["acl add * write key a", "acl add bearer read key b"]);
    for name in ["ada", "bearer"] {
        cluster.run(&[&format!("ca user --dir {} --name {name} --cluster {CLUSTER}", ca.display())]);
        let put = format!("--to {} --identity {}/{name}.pem kv put a 1", cluster.core().quic, ca.display());
        cluster.run(&[&put, &format!("user delete {name}")]);
        let (status, printed) = cluster.core().tiebeam(&words(&put));
        assert!(status == 1 && printed.contains("of this certificate was deleted"), "{printed}");
        cluster.run(&[&format!("user set {name}"), &put]);
    }
    assert!(!cluster.run(&["kv list tiebeam/rights/"]).contains("deleted/"));
}

/// Fails if rights stay on the node that has changed them, or in its memory.
#[test]
fn rights_reach_all_nodes_and_outlive_them() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let mut edge = site.node(2, Role::Edge);
    edge.cores = BTreeMap::from([(1, core.quic)]);
    let node = site.start(&core.text());
    let _edge = site.start(&edge.text());
    let run = |command| core.run_ok(&words(command));
    let token = ["user set ada", "acl add ada write key a", "user token ada"].map(run)[2].trim().to_owned();
    let bearer = format!("Authorization: Bearer {token}\r\n");
    let gets = |file: &NodeFile, status: &str| {
        (0..2_000).any(|_| http_request(file.http, "PUT /api/kv/a", &bearer, "1")[9..].starts_with(status))
    };
    // Each request before the token is known would count as a guess.
    edge.run_ok(&words("user set bob"));
    assert!(gets(&edge, "200"));
    node.stop();
    let _node = site.start(&core.text());
    assert!(gets(&core, "200"));
    run("acl remove ada write key a");
    assert!(gets(&edge, "403"));
}

/// Returns whether kcat can write a record to a broker whose certificate is from the authority in the folder `ca`.
fn kcat_produces(broker: &str, ca: &str, topic: &str, settings: &[String]) -> bool {
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-b", broker, "-t", topic, "-X", "message.timeout.ms=10000"]);
    kcat.args(["-X", &format!("ssl.ca.location={ca}/ca.pem"), "-X", "ssl.endpoint.identification.algorithm=none"]);
    kcat.args(settings.iter().flat_map(|setting| ["-X", setting]));
    let mut kcat = kcat.stdin(Stdio::piped()).spawn().unwrap();
    // It may have ended already.
    let _ = kcat.stdin.take().unwrap().write_all(b"a\n");
    kcat.wait().unwrap().success()
}

/// Debian's kcat has a librdkafka that needs version 0 of the handshake, and repeats its nonce.
#[test]
fn kcat_signs_in_with_each_mechanism_and_with_a_certificate() {
    if Command::new("kcat").arg("-V").output().is_err() {
        return eprintln!("SKIPPED: kcat is not installed (scripts/setup-tests.sh installs it)");
    }
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let broker = format!("{}:9092", file.http.ip());
    let ca = site.path("ca").display().to_string();
    let cert = &file.cert;
    let key = &file.key;
    let clients = site.path("clients.pem");
    std::fs::copy(site.path("ca/ca.pem"), &clients).unwrap();
    let kafka = format!("[kafka]\nlisten = \"{broker}\"\ncert = {cert:?}\nkey = {key:?}\nclient_ca = {clients:?}\n");
    let node = site.start(&(file.text() + &kafka));
    std::fs::write(site.path("password"), "a, b=c\n").unwrap();
    for command in [
        "topic create orders",
        "topic create pay",
        "acl add ada write topic orders",
        &format!("user set ada --password-file {}", site.path("password").display()),
        &format!("ca user --dir {ca} --name ada --cluster {CLUSTER}"),
    ] {
        file.run_ok(&words(command));
    }
    let produces = |topic: &str, settings: &[String]| kcat_produces(&broker, &ca, topic, settings);
    let password = |mechanism: &str, password: &str| {
        let user = ["security.protocol=SASL_SSL", "sasl.username=ada"].map(str::to_owned);
        [&user[..], &[format!("sasl.mechanism={mechanism}"), format!("sasl.password={password}")]].concat()
    };
    let certificate = [
        "security.protocol=SSL".to_owned(),
        format!("ssl.certificate.location={ca}/ada.pem"),
        format!("ssl.key.location={ca}/ada.key"),
    ];
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] {
        assert!(produces("orders", &password(mechanism, "a, b=c")), "{mechanism}");
    }
    assert!(produces("orders", &certificate) && !produces("pay", &certificate));
    assert!(!produces("orders", &password("SCRAM-SHA-512", "wrong")) && !produces("orders", &certificate[..1]));
    assert_eq!(file.run_ok(&words("topic consume orders")).lines().count(), 4);
    let refusals = refusals(&file);
    for part in [
        "ada Kafka Metadata needs describe on topic pay",
        "unknown Kafka SaslAuthenticate as ada",
        "unknown Kafka Metadata from",
    ] {
        assert!(refusals.iter().any(|refusal| refusal.starts_with(part)), "{part}: {refusals:?}");
    }

    file.run_ok(&words("acl add * write topic orders"));
    let of_node =
        [format!("ssl.certificate.location={}", cert.display()), format!("ssl.key.location={}", key.display())];
    assert!(!produces("orders", &[&certificate[..1], &of_node].concat()), "a node is no user");
    file.run_ok(&words("user delete ada"));
    assert!(!produces("orders", &certificate), "the user was deleted");
    file.run_ok(&words(&format!("user set ada --password-file {}", site.path("password").display())));
    node.stop();
    let ada = Credentials::load(&site.path("ca/ca.pem"), &site.path("ca/ada.pem"), &site.path("ca/ada.key")).unwrap();
    let revoked = format!("[cluster]\nrevoked_serials = [\"{}\"]\n", ada.serial());
    let _node = site.start(&(file.text().replace("[cluster]\n", &revoked) + &kafka));
    assert!(produces("orders", &password("PLAIN", "a, b=c")) && !produces("orders", &certificate));

    // Another authority takes the place of the first one while the node runs.
    file.run_ok(&words(&format!("ca init --dir {ca}2 --cluster {CLUSTER}")));
    file.run_ok(&words(&format!("ca user --dir {ca}2 --name ada --cluster {CLUSTER}")));
    let other = certificate.map(|setting| setting.replace("/ada.", "2/ada."));
    assert!(!produces("orders", &other));
    std::fs::copy(format!("{ca}2/ca.pem"), &clients).unwrap();
    poll_until(|| produces("orders", &other), |is_stored| *is_stored);
}

#[test]
fn listener_that_serves_anonymous_clients_of_other_machines_is_a_problem() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&(file.text() + "[kafka]\nlisten = \"0.0.0.0:0\"\n"));
    poll_until(
        || http_request(file.http, "GET /api/problems", "", ""),
        |listed| listed.contains("kafka_listener_open"),
    );
}
