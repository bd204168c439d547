//! Tests `tiebeam cache` against a program's node.

use std::convert::Infallible;
use std::process::{Command, Output};

use serde_json::Value;
use tiebeam_node::Node;
use tiebeam_node::cache::CacheOptions;

use crate::EXE;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caches_are_listed_and_keys_of_any_type_are_invalidated() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let run = |arguments: &[&str]| {
        let mut command = Command::new(EXE);
        command.arg("cache").args(arguments).env("TIEBEAM_NODE", node.http().to_string());
        let Output { status, stdout, stderr } = command.output().unwrap();
        (status.code().unwrap(), String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap())
    };
    let cache = node.handle().cache::<Value, u8>("prices", CacheOptions::new(10_000, |_| 1)).unwrap();
    let keys: [Value; 4] = serde_json::from_str(r#"["green tea", -7, ["graz", 1], "kept"]"#).unwrap();
    for key in &keys {
        cache.get_or_load(key, async { Ok::<_, Infallible>(1) }).await.unwrap();
    }
    let listed: Value = serde_json::from_str(&run(&["list", "--output", "json"]).1).unwrap();
    assert_eq!((&listed["name"], &listed["entries"], &listed["bytes"]), (&"prices".into(), &4.into(), &1_604.into()));
    assert!(run(&["list"]).1.contains("| prices |"));

    assert_eq!(run(&["invalidate", "prices", "green tea", "-7", r#"["graz", 1]"#]).0, 0);
    for key in &keys {
        assert_eq!(cache.get(key).await.unwrap().is_some(), key == "kept", "{key}");
    }
    assert_eq!(run(&["invalidate", "prices"]).0, 2, "all entries are dropped only on request");
    let (code, error) = run(&["invalidate", "prizes", "--all"]);
    assert!(code == 1 && error.contains(r#"no node has a cache "prizes""#), "{error}");
    assert_eq!(run(&["invalidate", "prices", "--all"]), (0, "invalidated all entries of prices\n".to_owned()));
    assert_eq!(cache.get(&keys[3]).await.unwrap(), None);
    node.stop().await;
}
