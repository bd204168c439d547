//! The requests about the founding, which go to the admin service. The order of variants is the format.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_cluster::{Cluster, RequestError, Service};
use tiebeam_wire::{NodeId, codec};

/// No other request to the admin service begins with this byte.
pub(super) const FORMAT: u8 = 0xe1;

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks whether the member knows that the cluster was founded. The answer is `bool`.
    KnowsCluster,
    /// Tells the member that an operator wants a new cluster. The answer is `()`.
    Found,
    /// Makes a founder set its mark. The answer is `()`.
    Forbid,
}

impl Request {
    /// Returns `None` if `bytes` are another request to the admin service.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        codec::decode(FORMAT, bytes).ok()
    }

    pub(super) async fn send<T: DeserializeOwned>(self, cluster: &Cluster, node: NodeId) -> Result<T, RequestError> {
        let answer = cluster.request(node, Service::ADMIN, codec::encode(FORMAT, &self).into(), TIMEOUT).await?;
        codec::decode(FORMAT, &answer)
            .map_err(|error| RequestError::Failed(format!("answer can't be decoded: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_golden() {
        assert_eq!(codec::encode(FORMAT, &Request::KnowsCluster), [0xe1, 0]);
        assert_eq!(codec::encode(FORMAT, &Request::Found), [0xe1, 1]);
        assert_eq!(codec::encode(FORMAT, &Request::Forbid), [0xe1, 2]);
        assert_eq!(codec::encode(FORMAT, &true), [0xe1, 1]);
        assert_eq!(Request::decode(&[]), None);
    }
}
