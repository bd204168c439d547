//! Tests the tokens that the instances of deployments with rights get.

use std::io::Read as _;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site, TIMEOUT, Wait, http_body, http_request, http_send, http_status};

use crate::EXE;
use crate::https::assert_has;

/// Uses the cluster from its first to its last moment, and leaves its token in the file TOKEN_FILE.
const SHOP: &str = r#"
import os, pathlib, signal, subprocess, tiebeam
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
client, version = tiebeam.Client(), os.environ["TIEBEAM_VERSION"]
client.keys.put("shop/hello", "from Python " + version)
for words in ["kv get shop/hello", "kv put other 1"]:
    subprocess.run([os.environ["COMMAND"], *words.split()])
print("token:", os.environ["TIEBEAM_TOKEN"], flush=True)
pathlib.Path(os.environ["TOKEN_FILE"] + version).write_text(os.environ["TIEBEAM_TOKEN"])
signal.sigwait([signal.SIGTERM])
client.keys.put("shop/goodbye", "from version " + version)
"#;

/// Only leaves its token in the file TOKEN_FILE.
const IDLE: &str = r#"
import os, pathlib, time
pathlib.Path(os.environ["TOKEN_FILE"] + os.environ["TIEBEAM_VERSION"]).write_text(os.environ["TIEBEAM_TOKEN"])
time.sleep(600)
"#;

const ENGINE: &str =
    include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "crates/node/tiebeam-node/tests/it/agent/engine.py"));

const OWN_KEYS: &str = "{ actions = ['read', 'write'], resource = 'key', name = 'shop/', pattern = 'prefix' }";
const CALLS: &str = "{ actions = ['call'], resource = 'service', name = 'echo' }";

/// Applies the deployment `shop` of an application with this program and these further keys.
fn apply(site: &Site, core: &NodeFile, program: &str, keys: &str) {
    let package = concat!(env!("CARGO_MANIFEST_DIR"), "/../python/src");
    let token_file = site.path("token-");
    let text = format!(
        "[deployments.shop]\nfiles.path = 'shop.py'\nprogram.command = ['python3', '-B', 'shop.py']\n\
         update.healthy_after = '1s'\n\
         env = {{ PYTHONPATH = {package:?}, COMMAND = {EXE:?}, TOKEN_FILE = {token_file:?} }}\n{keys}"
    );

    site.write_file("shop.py", program);
    core.run_ok(&["apply", &site.write_file("tiebeam.toml", &text), "--wait"]);
}

fn token_file(site: &Site, version: u32) -> PathBuf {
    site.path(&format!("token-{version}"))
}

fn wait_for_token(site: &Site, version: u32) -> String {
    let read = || std::fs::read_to_string(token_file(site, version)).unwrap_or_default();
    Wait::secs(90).block_until("the instance has written its token", || !read().is_empty());
    read()
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

fn status(node: &NodeFile, token: &str, request: &str) -> u16 {
    http_status(&http_request(node.http, request, &bearer(token), ""))
}

fn core_text(core: &NodeFile) -> String {
    format!("{}\n[services]\non_core = true\nallow_files = true\n", core.text())
}

#[test]
fn instance_has_the_rights_of_its_version_from_its_start_to_its_end() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let _node = site.start(&core_text(&core));
    apply(&site, &core, SHOP, &format!("rights = [{OWN_KEYS}, {CALLS}]"));
    let first = wait_for_token(&site, 1);

    // The loopback is trusted, and still the token has only its own rights.
    core.until_printed(&["deploy", "logs", "shop"], "token: (secret)");
    let logs = core.run_ok(&["deploy", "logs", "shop"]);
    assert_has(&logs, &["from Python 1", "deployment:shop has only the rights in its file", "write on key \"other\""]);
    assert!(!logs.contains(&first), "{logs}");
    core.until_printed(&["events", "--kind", "audit.refusal"], "by=deployment:shop method=PUT path=/api/kv/other");
    assert_has(http_body(&http_request(core.http, "GET /api/whoami", &bearer(&first), "")), &["deployment:shop"]);
    for (request, expected) in [
        ("GET /api/kv/shop/hello", 200),
        ("GET /api/kv/other", 403),
        ("GET /api/users", 403),
        ("POST /services/echo", 404),
        ("POST /services/other", 403),
    ] {
        assert_eq!(status(&core, &first, request), expected, "{request}");
    }

    let headers = format!("Connection: close\r\n{}", bearer(&first));
    let mut watch = http_send(core.http, "GET /api/watch?prefix=shop/", &headers, "");
    watch.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut head = [0; 12];
    watch.read_exact(&mut head).unwrap();
    assert_eq!(&head, b"HTTP/1.1 200");

    apply(&site, &core, SHOP, &format!("rights = [{OWN_KEYS}]"));
    let second = wait_for_token(&site, 2);
    assert_eq!(status(&core, &second, "POST /services/echo"), 403);

    // The old instance could still write while it stopped. Then its stream has ended with its token.
    let mut events = String::new();
    watch.read_to_string(&mut events).unwrap();
    assert_has(&events, &["from version 1"]);
    assert_eq!(status(&core, &first, "GET /api/kv/shop/hello"), 401);

    core.run_ok(&["deploy", "delete", "shop"]);
    Wait::secs(90).block_until("the last token ends", || status(&core, &second, "GET /api/kv/shop/hello") == 401);
    assert_has(&core.run_ok(&["kv", "get", "shop/goodbye"]), &["from version 2"]);
}

#[test]
fn edge_with_https_restarts_its_instance_without_the_cores_and_the_token_stays_valid() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let edge = NodeFile { cores: core.cores.clone(), ..site.node(2, Role::Edge) };
    let edge_text = format!("{}\n[services]\nallow_files = true\n[https]\nenabled = true\n", edge.text());
    let core_process = site.start(&core.text());
    let edge_process = site.start(&edge_text);

    apply(&site, &core, SHOP, &format!("rights = [{OWN_KEYS}]"));
    core.until_printed(&["deploy", "logs", "shop"], "from Python 1");
    assert_eq!(status(&edge, "tiebeam-user-0", "GET /api/kv/shop/hello"), 400, "others need HTTPS");

    apply(&site, &core, IDLE, &format!("rights = [{OWN_KEYS}]"));
    let token = wait_for_token(&site, 2);
    std::fs::remove_file(token_file(&site, 2)).unwrap();
    drop(core_process);
    drop(edge_process);

    let _edge = site.start(&edge_text);
    assert_eq!(wait_for_token(&site, 2), token);
    assert_eq!(status(&edge, &token, "GET /api/kv/shop/hello"), 503);

    let _core = site.start(&core.text());
    Wait::secs(90).block_until("the token works again", || {
        let status = status(&edge, &token, "GET /api/kv/shop/hello");
        assert_ne!(status, 401);
        status == 200
    });
    assert_eq!(status(&core, &token, "GET /api/kv/shop/hello"), 200);
}

#[test]
fn container_has_a_token_and_keeps_running_with_it_when_its_node_is_killed() {
    let site = Site::new();
    let containers = site.path("containers");
    std::fs::create_dir(&containers).unwrap();
    let _engine = Process::run(Command::new("python3").arg(site.write_file("engine.py", ENGINE)));
    let socket = site.path("engine.sock");
    Wait::secs(90).block_until("the engine listens", || socket.exists());

    let core = site.node(1, Role::Core);
    let text = format!("{}allow_images = ['shop/*']\ndocker_socket = {socket:?}\n", core_text(&core));
    let node = site.start(&text);
    let file = format!("name = 'shop'\ncontainer = {{ image = 'shop/web:1', port = 8080 }}\nrights = [{OWN_KEYS}]");
    core.run_ok(&["deploy", "apply", &site.write_file("shop.toml", &file)]);
    core.until_printed(&["deploy", "logs", "shop"], "TIEBEAM_TOKEN=(secret)");
    core.until_printed(&["deploy", "logs", "shop"], "gets no TIEBEAM_NODE, since a container can't reach 127.");

    let path = containers.read_dir().unwrap().next().unwrap().unwrap().path();
    let describe = || serde_json::from_slice::<Value>(&std::fs::read(&path).unwrap()).unwrap();
    let container = describe();
    let mut variables = container["Config"]["Env"].as_array().unwrap().iter();
    let token = variables.find_map(|variable| variable.as_str()?.strip_prefix("TIEBEAM_TOKEN=")).unwrap();
    assert_eq!(status(&core, token, "PUT /api/kv/shop/hello"), 200);

    drop(node);
    let node = site.start(&text);
    node.until("instance is healthy");
    assert_eq!(describe(), container);
    assert_eq!(status(&core, token, "GET /api/kv/shop/hello"), 200);
}

#[test]
fn deployment_without_rights_keeps_its_own_token() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let _node = site.start(&core_text(&core));
    core.until_ok(&["config", "set", "tiebeam/secrets/shop", "my-own-token"]);

    apply(&site, &core, IDLE, "secrets.TIEBEAM_TOKEN = 'tiebeam/secrets/shop'");
    assert_eq!(wait_for_token(&site, 1), "my-own-token");
}
