//! The connectors of this node's program.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tiebeam_api::SECRETS_PREFIX;
use tiebeam_api::bridge::BridgeSpec;
use tiebeam_bridge::{Bridge, Connector, Declaration, Direction, InvalidBridge, Local};

use crate::stored::{local_end, remote_end, topic};

/// The connectors by their kinds. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Connectors(Arc<BTreeMap<&'static str, Arc<dyn Connector>>>);

impl Connectors {
    /// A later connector replaces an earlier one of its kind.
    pub(crate) fn new(connectors: Vec<Arc<dyn Connector>>) -> Self {
        Self(Arc::new(connectors.into_iter().map(|connector| (connector.kind(), connector)).collect()))
    }

    pub(crate) fn kinds(&self) -> BTreeSet<String> {
        self.0.keys().map(ToString::to_string).collect()
    }

    pub(crate) fn contains(&self, kind: &str) -> bool {
        self.0.contains_key(kind)
    }

    /// Lets the connector check `spec`.
    pub(crate) fn prepare(&self, spec: &BridgeSpec) -> Result<Arc<dyn Bridge>, InvalidBridge> {
        let local = local_end(spec);
        let remote = remote_end(spec);
        let topics = || Local::Topics(local.value().as_str().unwrap_or_default().to_owned());
        let declaration = Declaration {
            name: spec.name.clone(),
            kind: remote.kind().to_owned(),
            direction: if spec.to.is_local() { Direction::Inbound } else { Direction::Outbound },
            local: topic(local).map_or_else(topics, |topic| Local::Topic(topic.to_owned())),
            settings: remote.value().clone(),
        };

        let connector = self.0.get(remote.kind());
        let connector = connector.ok_or_else(|| declaration.invalid("", "this node has no such connector"))?;
        let bridge = connector.prepare(&declaration)?;

        // The error doesn't quote the path, which may be a password that was put in its place.
        if bridge.secrets().iter().any(|path| !path.starts_with(SECRETS_PREFIX)) {
            let reason =
                format!("a password, a certificate or a key must be the path of a setting in {SECRETS_PREFIX}");
            return Err(declaration.invalid("", reason));
        }
        Ok(bridge)
    }
}
