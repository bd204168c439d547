use serde_json::{Value, json};

use super::*;

/// Reads a valid spec of a program in which `changes` replace or, if they are null, remove keys.
fn read(changes: &Value) -> Result<ServiceSpec, InvalidSpec> {
    let mut spec = json!({ "name": "resize", "program": { "command": ["python3", "a.py"] } });
    let keys = spec.as_object_mut().unwrap();
    keys.extend(changes.as_object().unwrap().clone());
    keys.retain(|_, value| !value.is_null());
    ServiceSpec::from_json(&spec)
}

#[test]
fn spec_is_written_with_its_defaults_and_read_back() {
    let resources = json!({ "cpu": 0.25, "memory": "1024 MiB" });
    let spec = read(&json!({ "count": "each-node", "resources": resources })).unwrap();
    assert_eq!(spec.resources.cpu, Some(Cpu { millicores: 250 }));
    let written = serde_json::to_value(&spec).unwrap();
    let expected = json!({
        "name": "resize", "count": "each-node", "exclusive": false,
        "program": { "command": ["python3", "a.py"], "protocol": "none" },
        "placement": {}, "resources": { "cpu": 0.25, "memory": "1GiB" }, "health": { "interval": "2s" },
        "update": { "healthy_after": "2s", "timeout": "1m", "stop_timeout": "10s" },
    });
    assert_eq!(written, expected);
    assert_eq!(serde_json::to_string(&spec).unwrap(), serde_json::to_string(&spec.base).unwrap());
    assert_eq!(ServiceSpec::from_json(&written).as_ref(), Ok(&spec));
    assert_eq!(DeploymentSpec::from_json(&written), Ok(spec.base));
}

#[test]
fn unknown_key_is_refused_with_the_nearest_one() {
    let error = read(&json!({ "update": { "timeot": "5s" } })).unwrap_err();
    let expected =
        "update.timeot: unknown key; did you mean timeout? The keys here are healthy_after, timeout, stop_timeout";
    assert_eq!(error.to_string(), expected);
    let error = read(&json!({ "expoes": {} })).unwrap_err().to_string();
    assert!(error.starts_with("expoes: unknown key; did you mean expose? The keys here are name, "), "{error}");
}

#[test]
fn keys_that_are_invalid_or_without_effect_are_named() {
    let container = |container: Value| json!({ "program": null, "container": container });
    let scale = |min: u32, by: &str| json!({ "min": min, "max": 2, "by": by, "target": 5 });
    for (changes, key) in [
        (json!({ "name": "a/b" }), "name"),
        (json!({ "name": null }), "the file"),
        (json!({ "program": null }), "the file"),
        (json!({ "actor": { "offer": "cart" } }), "the file"),
        (json!({ "env": { "A": "a".repeat(SPEC_BYTES_MAX) } }), "the file"),
        (json!({ "program": { "command": [] } }), "program.command"),
        (json!({ "program": { "command": "python3 a.py" } }), "program.command"),
        (json!({ "count": -1 }), "count"),
        (json!({ "count": INSTANCES_MAX + 1 }), "count"),
        (json!({ "count": "each-node", "exclusive": true }), "exclusive"),
        (json!({ "count": 1, "scale": scale(1, "cpu") }), "count"),
        (json!({ "scale": scale(3, "cpu") }), "scale.min"),
        (json!({ "scale": scale(0, "cpu") }), "scale.min"),
        (json!({ "scale": scale(1, "lag") }), "scale.topic"),
        (json!({ "scale": scale(1, "mailbox") }), "scale.by"),
        (json!({ "env": { "A=B": "c" } }), "env.A=B"),
        (json!({ "env": { "TIEBEAM_FENCE": "1" } }), "env.TIEBEAM_FENCE"),
        (json!({ "env": { "A": "1" }, "secrets": { "A": "tiebeam/secrets/a" } }), "secrets.A"),
        (json!({ "secrets": { "A": "shop/key" } }), "secrets.A"),
        (json!({ "secrets": { "A": "tiebeam/secrets/" } }), "secrets.A"),
        (json!({ "program": null, "actor": { "offer": "cart" }, "env": { "A": "1" } }), "env.A"),
        (json!({ "program": null, "container": { "image": "a" }, "exclusive": true }), "exclusive"),
        (json!({ "health": { "http": "/health" } }), "health.http"),
        (json!({ "health": { "call": 1 } }), "health.call"),
        (json!({ "health": { "interval": 2 } }), "health.interval"),
        (json!({ "update": { "timeout": "2s" } }), "update.timeout"),
        (json!({ "resources": { "cpu": 0 } }), "resources.cpu"),
        (json!({ "resources": { "memory": "99999999999GiB" } }), "resources.memory"),
        (container(json!({ "image": "a", "volumes": { "/etc": "/etc" } })), "container.volumes./etc"),
        (container(json!({ "image": "a", "networks": ["host"] })), "container.networks"),
        (container(json!({ "image": "a", "networks": ["none", "shop"] })), "container.networks"),
        (container(json!({ "image": "a", "networks": ["none"], "port": 80 })), "container.port"),
    ] {
        assert_eq!(read(&changes).map_err(|error| error.key), Err(key.to_owned()));
    }
}

#[test]
fn container_needs_the_smallest_limits_that_docker_accepts() {
    let with = |cpu: f64, memory: &str| {
        let container = json!({ "image": "a", "networks": ["none"] });
        let changes = json!({ "program": null, "container": container, "resources": { "cpu": cpu, "memory": memory } });
        read(&changes).err().map(|error| error.to_string())
    };
    assert_eq!(with(0.01, "6MiB"), None);
    assert_eq!(with(0.009, "6MiB").unwrap(), "resources.cpu: a container needs at least 0.01");
    assert_eq!(with(0.01, "6MB").unwrap(), "resources.memory: a container needs at least 6MiB");
    assert!(read(&json!({ "resources": { "cpu": 0.001, "memory": "1MiB" } })).is_ok());
}

#[test]
fn only_the_count_changes_without_a_new_version() {
    let spec = read(&json!({})).unwrap();
    assert!(spec.is_same_version(&read(&json!({ "count": 5 })).unwrap()));
    assert!(!spec.is_same_version(&read(&json!({ "env": { "A": "1" } })).unwrap()));
    assert!(!spec.is_same_version(&read(&json!({ "data": {} })).unwrap()));
}

#[test]
fn added_tables_have_golden_bytes_that_earlier_releases_refuse() {
    let json = concat!(
        r#"{"name":"a","exclusive":false,"placement":{},"resources":{},"health":{"interval":"2s"},"#,
        r#""update":{"healthy_after":"2s","timeout":"1m","stop_timeout":"10s"},"#,
        r#""expose":{"hosts":["a.org"],"paths":["/a"],"public":true,"strip_prefix":true,"http2":true},"#,
        r#""tcp":{"port":1,"container_port":2},"files":{"sha256":"ab"},"#,
        r#""process":{"directory":"/a","user":"ann","stop":"group","node":true},"#,
        r#""image":{"login":"a","pull":"always","pull_timeout":"5m"},"#,
        r#""data":{"variable":"A"},"volumes":{"exclusive":["a"]}}"#
    );
    let spec: ServiceSpec = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_string(&spec).unwrap(), json);
    assert_eq!(Vec::from_iter(spec.added_tables()), ServiceSpec::ADDED_TABLES);
    assert!(serde_json::from_str::<DeploymentSpec>(json).is_err());
    assert_eq!(read(&json!({ "process": { "stop": "main" } })).unwrap().added_tables().count(), 0);
}

#[test]
fn rights_have_golden_bytes_and_an_empty_list_differs_from_none() {
    let rights = r#"[{"actions":["read","write"],"resource":"key","name":"a/","pattern":"prefix","effect":"deny"}]"#;
    for rights in [rights, "[]"] {
        let spec = read(&json!({ "rights": serde_json::from_str::<Value>(rights).unwrap() })).unwrap();
        assert!(serde_json::to_string(&spec).unwrap().ends_with(&format!(r#","rights":{rights}}}"#)));
        assert_eq!(Vec::from_iter(spec.added_tables()), ["rights"]);
        assert!(!spec.is_same_version(&read(&json!({})).unwrap()));
    }
}

#[test]
fn rights_without_effect_are_named() {
    let right =
        |action: &str, resource: &str, name: &str| json!({ "actions": [action], "resource": resource, "name": name });
    let one = |right: Value| json!({ "rights": [right] });
    let valid = [right("call", "service", "*"), right("call", "actor", "cart/ada"), right("all", "shared-data", "a")];
    read(&json!({ "rights": valid })).unwrap();
    read(&json!({ "secrets": { "TIEBEAM_TOKEN": "tiebeam/secrets/a" } })).unwrap();

    for (changes, key) in [
        (one(right("call", "topic", "a")), "rights[0].actions"),
        (one(right("all", "service", "a")), "rights[0].actions"),
        (one(json!({ "actions": [], "resource": "key", "name": "a" })), "rights[0].actions"),
        (one(right("read", "cluster", "a")), "rights[0].resource"),
        (one(right("read", "key", "")), "rights[0].name"),
        (one(right("read", "key", "shop/*")), "rights[0].name"),
        (one(json!({ "actions": ["read"], "resource": "key", "name": "*", "pattern": "prefix" })), "rights[0].name"),
        (one(right("call", "actor", "cart")), "rights[0].name"),
        (json!({ "rights": vec![right("read", "key", "a"); 101] }), "rights"),
        (json!({ "rights": [], "secrets": { "TIEBEAM_TOKEN": "tiebeam/secrets/a" } }), "rights"),
        (json!({ "rights": [], "process": { "node": true } }), "rights"),
        (json!({ "rights": [], "program": null, "actor": { "offer": "cart" } }), "rights"),
    ] {
        assert_eq!(read(&changes).map_err(|error| error.key), Err(key.to_owned()), "{changes}");
    }
}

#[test]
fn added_keys_that_are_invalid_or_without_effect_are_named() {
    let expose = |table: Value| json!({ "program": { "command": ["a"], "protocol": "http" }, "expose": table });
    let container = |name: &str, table: Value| json!({ "program": null, "container": { "image": "a" }, name: table });
    for valid in [
        expose(json!({ "hosts": ["*.example.org", "127.0.0.1"], "paths": ["/", "/.well-known/a"] })),
        container("tcp", json!({ "container_port": 6379 })),
        json!({ "tcp": {}, "data": {}, "process": { "directory": ".", "user": "_redis" } }),
    ] {
        read(&valid).unwrap();
    }
    for (changes, key) in [
        (json!({ "expose": {} }), "expose"),
        (expose(json!({ "hosts": vec!["a"; 40], "paths": vec!["/a"; 40] })), "expose"),
        (expose(json!({ "hosts": ["Example.org"] })), "expose.hosts"),
        (expose(json!({ "hosts": ["example.org."] })), "expose.hosts"),
        (expose(json!({ "hosts": ["example.org:80"] })), "expose.hosts"),
        (expose(json!({ "paths": ["/a/"] })), "expose.paths"),
        (expose(json!({ "paths": ["/a/../b"] })), "expose.paths"),
        (expose(json!({ "paths": ["/%61"] })), "expose.paths"),
        (expose(json!({ "paths": ["/.tiebeam/a"] })), "expose.paths"),
        (expose(json!({ "strip_prefix": true })), "expose.strip_prefix"),
        (json!({ "tcp": { "port": 0 } }), "tcp.port"),
        (json!({ "tcp": { "container_port": 1 } }), "tcp.container_port"),
        (json!({ "tcp": {}, "env": { "PORT": "1" } }), "tcp"),
        (container("tcp", json!({})), "tcp.container_port"),
        (container("data", json!({})), "data"),
        (container("image", json!({ "login": "ann:password" })), "image.login"),
        (container("image", json!({ "pull_timeout": "0s" })), "image.pull_timeout"),
        (container("volumes", json!({ "exclusive": ["a"] })), "volumes.exclusive"),
        (json!({ "image": { "pull": "always" } }), "image"),
        (json!({ "files": { "sha256": "../a" } }), "files.sha256"),
        (json!({ "process": { "directory": "a" } }), "process.directory"),
        (json!({ "process": { "directory": "/opt/../etc" } }), "process.directory"),
        (json!({ "process": { "user": "" } }), "process.user"),
        (json!({ "data": {}, "env": { "DATA_DIR": "/a" } }), "data.variable"),
    ] {
        assert_eq!(read(&changes).map_err(|error| error.key), Err(key.to_owned()), "{changes}");
    }
}

#[test]
fn pre_deploy_and_timeouts_have_golden_bytes() {
    let json = concat!(
        r#"{"name":"a","exclusive":false,"placement":{},"resources":{},"health":{"interval":"2s"},"#,
        r#""update":{"healthy_after":"2s","timeout":"1m","stop_timeout":"10s"},"#,
        r#""pre_deploy":{"command":["a","b"],"timeout":"1h"},"timeouts":{"answer":"5m","drain":"30s"}}"#
    );
    let spec: ServiceSpec = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_string(&spec).unwrap(), json);
    assert_eq!(Vec::from_iter(spec.added_tables()), ["pre_deploy", "timeouts"]);
    assert!(spec.added_tables().all(|table| ServiceSpec::LATER_TABLES.contains(&table)));
}

#[test]
fn pre_deploy_and_timeouts_that_are_invalid_or_without_effect_are_named() {
    let pre_deploy = |table: Value| json!({ "pre_deploy": table });
    let timeouts =
        |table: Value| json!({ "program": { "command": ["a"], "protocol": "http" }, "expose": {}, "timeouts": table });
    read(&pre_deploy(json!({ "command": ["a"], "timeout": "24h" }))).unwrap();
    read(&timeouts(json!({ "answer": "1h", "drain": "0s" }))).unwrap();

    for (changes, key) in [
        (pre_deploy(json!({})), "pre_deploy"),
        (pre_deploy(json!({ "command": [] })), "pre_deploy.command"),
        (pre_deploy(json!({ "command": "a b" })), "pre_deploy.command"),
        (pre_deploy(json!({ "command": ["a\0"] })), "pre_deploy.command"),
        (pre_deploy(json!({ "command": ["a".repeat(9_000)] })), "pre_deploy.command"),
        (pre_deploy(json!({ "command": ["a"], "timeout": "0s" })), "pre_deploy.timeout"),
        (pre_deploy(json!({ "command": ["a"], "timeout": "25h" })), "pre_deploy.timeout"),
        (json!({ "program": null, "actor": { "offer": "a" }, "pre_deploy": { "command": ["a"] } }), "pre_deploy"),
        (timeouts(json!({ "answer": "0s" })), "timeouts.answer"),
        (timeouts(json!({ "drain": "2h" })), "timeouts.drain"),
        (json!({ "timeouts": { "answer": "5m" } }), "timeouts.answer"),
        (json!({ "timeouts": { "drain": "5m" } }), "timeouts.drain"),
    ] {
        assert_eq!(read(&changes).map_err(|error| error.key), Err(key.to_owned()), "{changes}");
    }
}

#[test]
fn pre_deploy_is_refused_if_it_would_lack_a_volume() {
    let container = json!({ "image": "a", "volumes": { "own": "/own" } });
    let mut changes = json!({ "program": null, "container": container, "pre_deploy": { "command": ["a"] } });
    read(&changes).unwrap();

    changes["volumes"] = json!({ "exclusive": ["own"] });
    assert_eq!(read(&changes).unwrap_err().key, "pre_deploy");
}
