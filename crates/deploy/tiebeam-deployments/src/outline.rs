//! The part of a deployment's record that every node may read.

use serde::{Deserialize, Serialize};

use crate::claims::Claims;
use crate::deployment::{Deployment, Scaling};

/// What a node needs to pass calls to a deployment. A confined edge gets this in place of the record, whose spec may
/// have anything in its variables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Outline {
    /// Its addresses at the ingress.
    pub claims: Claims,
    /// Whether a call can expect an instance.
    pub supply: Supply,
}

/// Says whether a deployment is meant to have instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(clippy::exhaustive_enums, reason = "the nodes of a cluster must agree on its variants")]
pub enum Supply {
    /// It was deleted.
    Deleted,
    /// Its count is 0.
    Stopped,
    /// It always has some.
    Constant,
    /// It gets one when the orchestrator hears of a call.
    OnDemand,
}

impl Outline {
    /// Reads the value of a [record's key](crate::keys::deployment), as a trusted node or a confined edge gets it.
    ///
    /// # Errors
    /// The value is neither a record nor an outline. The error may quote a variable of the deployment.
    pub fn decode(value: &[u8]) -> serde_json::Result<Self> {
        match serde_json::from_slice::<Deployment>(value) {
            Ok(deployment) => Ok(Self::of(&deployment)),
            Err(error) => serde_json::from_slice(value).map_err(|_| error),
        }
    }

    fn of(deployment: &Deployment) -> Self {
        let supply = match deployment.scaling {
            _ if deployment.is_deleted => Supply::Deleted,
            Scaling::Fixed(0) => Supply::Stopped,
            Scaling::Fixed(_) | Scaling::EachNode => Supply::Constant,
            Scaling::ByLoad { .. } => Supply::OnDemand,
        };
        Self { claims: deployment.claims(), supply }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outline_is_golden() {
        let golden = r#"{"claims":{"routes":[],"tcp_ports":[5432]},"supply":"on-demand"}"#;
        let claims = Claims { tcp_ports: vec![5432], ..Claims::default() };
        let outline = Outline { claims, supply: Supply::OnDemand };

        assert_eq!(serde_json::to_string(&outline).unwrap(), golden);
        assert_eq!(Outline::decode(golden.as_bytes()).unwrap(), outline);
    }
}
