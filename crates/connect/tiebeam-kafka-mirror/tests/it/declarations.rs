use serde_json::{Value, json};
use tiebeam_bridge::Direction::{self, Inbound, Outbound};
use tiebeam_bridge::{Connector, Declaration, Local};
use tiebeam_kafka_mirror::KafkaMirror;

/// Returns the description of the other side with the paths of the secrets, or the refusal.
fn prepare(direction: Direction, local: &Local, more: &Value) -> String {
    let mut settings = json!({"brokers": ["a:1", "[::1]:2"]});
    more.as_object().unwrap().iter().for_each(|(key, value)| settings[key] = value.clone());
    let declaration = Declaration { name: "b".into(), kind: "kafka".into(), direction, local: local.clone(), settings };
    match KafkaMirror.prepare(&declaration) {
        Ok(bridge) => format!("{} {:?}", bridge.remote(), bridge.secrets()),
        Err(error) => error.0,
    }
}

#[test]
fn bridge_names_its_other_side_and_its_secrets() {
    let one = Local::Topic("orders".into());
    let many = |text: &str| Local::Topics(text.into());
    let secure =
        json!({"topics": "s.*", "user": "u", "password": "p", "tls": {"ca": "a", "certificate": "c", "key": "k"}});
    assert_eq!(prepare(Inbound, &many("old.{topic}"), &secure), r#"topics s.* at a:1,[::1]:2 ["a", "c", "k", "p"]"#);
    assert_eq!(prepare(Inbound, &one, &json!({"topic": "sales"})), "topic sales at a:1,[::1]:2 []");
    assert_eq!(prepare(Outbound, &one, &json!({})), "topic orders at a:1,[::1]:2 []");
    assert_eq!(
        prepare(Outbound, &many("s.*"), &json!({"topics": "new.{topic}"})),
        "topics new.{topic} at a:1,[::1]:2 []"
    );
}

#[test]
fn settings_that_are_wrong_or_would_have_no_effect_are_refused() {
    let one = Local::Topic("orders".into());
    let many = Local::Topics("orders".into());
    for (direction, local, settings, expected) in [
        (Outbound, &one, json!({"brokers": []}), "to.kafka.brokers: it needs at least one HOST:PORT"),
        (Outbound, &one, json!({"brokers": ["u:secret@a:1"]}), "to.kafka.brokers: entry 1 isn't HOST:PORT, such as"),
        (Outbound, &one, json!({"brokers": ["a"]}), "to.kafka.brokers: entry 1 isn't HOST:PORT"),
        (Outbound, &one, json!({"acks": 1}), "to.kafka.acks: unknown field `acks`"),
        (Outbound, &one, json!({"user": "u"}), "to.kafka.user: it needs `password`"),
        (Outbound, &one, json!({"password": "p"}), "to.kafka.password: it needs `user`"),
        (Outbound, &one, json!({"mechanism": "plain"}), "to.kafka.mechanism: it needs `user` and `password`"),
        (Outbound, &one, json!({"tls": {"key": "k"}}), "to.kafka.tls: `certificate` and `key` need each other"),
        (Outbound, &one, json!({"tls": null}), "to.kafka.tls: it has no value"),
        (Outbound, &one, json!({"timeout": "1s"}), "to.kafka.timeout: it must be 2s to 300s"),
        (Outbound, &one, json!({"refresh": "1h"}), "to.kafka.refresh: it must be 100ms to 300s"),
        (Outbound, &one, json!({"groups": "g"}), "to.kafka.groups: only a bridge from Kafka translates"),
        (Outbound, &one, json!({"topic": "a b"}), r#"to.kafka.topic: "a b" is no name of a topic"#),
        (Outbound, &one, json!({"topic": "a", "topics": "b"}), "to.kafka: it has both `topic` and `topics`"),
        (Outbound, &many, json!({"topic": "a"}), "to.kafka.topic: a pattern needs `topics`"),
        (Outbound, &Local::Topics("*".into()), json!({}), r#"from.topics: "*" is no regular expression"#),
        (Inbound, &one, json!({}), "from.kafka: it needs `topic`, or `topics` with a pattern"),
        (Inbound, &one, json!({"topics": ".*"}), "from.kafka.topics: a pattern needs `to.topics`"),
        (Inbound, &many, json!({"topics": ".*"}), r#"to.topics: "orders" must contain {topic} once"#),
        (Inbound, &one, json!({"topic": "a", "groups": "a)|(b"}), r#"from.kafka.groups: "a)|(b" is no regular"#),
    ] {
        let refusal = prepare(direction, local, &settings);
        assert!(refusal.starts_with(expected), "{settings}: {refusal}");
    }
}
