use serde_json::json;
use tiebeam_kv::settings::{Settings, SettingsError};

use crate::store::Store;

/// Fails if the general setting overrides that of the node, or if the node's setting still applies after its removal.
#[tokio::test]
async fn setting_of_a_node_overrides_the_general_one() {
    let store = Store::start().await;
    let [here, there] = ["here", "there"].map(|node| Settings::new(store.kv.clone(), node));
    here.set(None, "web/port", Some(json!(80)), "ann").await.unwrap();
    here.set(Some("here"), "web/port", Some(json!(8080)), "ann").await.unwrap();
    let local = here.mirror().await.unwrap();
    assert_eq!(here.get::<u16>("web/port").await.unwrap(), Some(8080));
    assert_eq!(local.get::<u16>("web/port").unwrap(), Some(8080));
    assert_eq!(there.get::<u16>("web/port").await.unwrap(), Some(80));
    assert!(matches!(there.get::<String>("web/port").await, Err(SettingsError::Type { .. })));
    let mut changes = there.watch().await.unwrap();
    here.set(Some("here"), "web/port", None, "bob").await.unwrap();
    let changed = changes.next().await.unwrap().pop().and_then(|change| change.row).unwrap();
    assert_eq!(
        (changed.node.as_deref(), changed.version, changed.value, changed.by.as_str()),
        (Some("here"), 2, None, "bob")
    );
    assert_eq!(here.get::<u16>("web/port").await.unwrap(), Some(80));
}

/// Fails if a version is lost, or if numbering restarts after a removal.
#[tokio::test]
async fn former_versions_can_be_restored() {
    let store = Store::start().await;
    let settings = Settings::new(store.kv.clone(), "n");
    for value in [Some(json!("a")), None, Some(json!("c"))] {
        settings.set(None, "mode", value, "ann").await.unwrap();
    }
    assert_eq!(settings.roll_back(None, "mode", 1, "bob").await.unwrap(), 4);
    assert_eq!(settings.get::<String>("mode").await.unwrap().as_deref(), Some("a"));
    let versions = settings.versions(None, "mode").await.unwrap();
    let values: Vec<_> = versions.iter().map(|setting| (setting.version, setting.value.clone())).collect();
    assert_eq!(values, [(4, Some(json!("a"))), (3, Some(json!("c"))), (2, None), (1, Some(json!("a")))]);
    assert!(matches!(settings.roll_back(None, "mode", 9, "bob").await, Err(SettingsError::Version { version: 9, .. })));
}

/// Fails if a value that violates the schema can be set, or if a schema is accepted that current values violate.
#[tokio::test]
async fn nearest_schema_applies() {
    let store = Store::start().await;
    let settings = Settings::new(store.kv.clone(), "n");
    settings.set(None, "limits/rate", Some(json!("high")), "ann").await.unwrap();

    let number = json!({ "type": "integer", "minimum": 1 });
    let error = settings.set_schema("limits", Some(number.clone())).await.unwrap_err().to_string();
    assert!(
        error.starts_with("limits/rate can't be \"high\"") && error.ends_with("by the schema of limits"),
        "{error}"
    );

    settings.set(None, "limits/rate", Some(json!("higher")), "ann").await.unwrap();
    settings.set(None, "limits/rate", Some(json!(10)), "ann").await.unwrap();
    settings.set_schema("limits", Some(number)).await.unwrap();
    let refused = settings.set(Some("n"), "limits/burst/most", Some(json!(0)), "ann").await;
    assert!(matches!(refused, Err(SettingsError::Refused { .. })));

    settings.set_schema("limits/burst", Some(json!({ "type": "string" }))).await.unwrap();
    settings.set(None, "limits/burst/most", Some(json!("x")), "ann").await.unwrap();

    assert!(matches!(settings.set_schema("x", Some(json!({ "type": 7 }))).await, Err(SettingsError::Schema { .. })));
    assert!(matches!(settings.set(None, "a//b", Some(json!(1)), "ann").await, Err(SettingsError::Path(_))));
}
