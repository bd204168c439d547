//! Settings and bridges that are refused.

use serde_json::{Value, json};
use tiebeam_bridge::{Connector, Declaration, Direction, Local};
use tiebeam_graph::{DatabaseSetting, GraphConnector};

fn check(setting: Value) -> Result<(), String> {
    serde_json::from_value::<DatabaseSetting>(setting).map_err(|error| error.to_string())?.check()
}

#[test]
fn setting_that_cannot_work_or_has_no_effect_is_refused_without_quoting_a_password() {
    for url in ["bolt://db", "bolt+s://db.example:7688", "bolt://[::1]", "bolt://[::1]:7687"] {
        assert_eq!(check(json!({ "url": url })), Ok(()));
    }
    for (setting, problem) in [
        (json!({ "url": "neo4j://db" }), "url: expected bolt://"),
        (json!({ "url": "bolt+ssc://db" }), "url: expected bolt://"),
        (json!({ "url": "bolt://ada:sesame@db" }), "url: has credentials"),
        (json!({ "url": "bolt://db/flights" }), "url: expected only a host"),
        (json!({ "url": "bolt://db:99999" }), "url: expected only a host"),
        (json!({ "url": "bolt://db", "user": "ada" }), "user and password"),
        (json!({ "url": "bolt://db", "user": "ada", "password": "sesame" }), "password: expected the path"),
        (json!({ "url": "bolt://db", "tls": {} }), "tls: has no effect"),
        (json!({ "url": "bolt+s://db", "tls": { "certificate": "a" } }), "tls: expected both"),
        (json!({ "url": "bolt://db", "timeout": "2h" }), "timeout: expected"),
        (json!({ "url": "bolt://db", "connections": 0 }), "connections: expected 1 to 1000"),
        (json!({ "url": "bolt://db", "pool": 1 }), "unknown field `pool`"),
    ] {
        let error = check(setting).unwrap_err();
        assert!(error.starts_with(problem) && !error.contains("sesame"), "{error}");
    }
}

#[test]
fn bridge_that_cannot_work_is_refused() {
    let prepare = |direction, settings| {
        let name = "b".to_owned();
        let kind = "graph".to_owned();
        let local = Local::Topic("t".to_owned());
        GraphConnector.prepare(&Declaration { name, kind, direction, local, settings }).map(|bridge| bridge.remote())
    };
    let good = json!({ "database": "db", "statement": "UNWIND $records AS r CREATE ()", "batch": 2000 });
    assert_eq!(prepare(Direction::Outbound, good.clone()).unwrap(), "graph database db");
    assert!(prepare(Direction::Inbound, good.clone()).unwrap_err().0.contains("can only be written"));
    for (field, value) in
        [("database", json!("a/b")), ("statement", json!("CREATE ()")), ("batch", json!(2001)), ("url", json!(""))]
    {
        let mut settings = good.clone();
        settings[field] = value;
        let error = prepare(Direction::Outbound, settings).unwrap_err().0;
        assert!(error.starts_with(&format!("to.graph.{field}: ")), "{error}");
    }
}
