//! The request with which a confined edge, which can't read topics, asks a core for a part of an archive.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_cluster::{Cluster, Service};
use tiebeam_wire::Role;

use crate::manifest::Manifest;
use crate::store::{FilesError, unavailable};

/// How long a core may take to begin its answer. The transfer itself may take longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Asks for a part, in JSON. The answer is the part itself.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartRequest {
    /// The hash of the archive.
    pub sha256: String,
    /// The index of the part, from 0.
    pub index: usize,
}

/// Reads a part through any core, and checks it against `manifest`.
///
/// # Errors
/// [`FilesError::Unavailable`] if that core fails; another one may not.
pub async fn read_through_core(cluster: &Cluster, manifest: &Manifest, index: usize) -> Result<Bytes, FilesError> {
    let mut cores = cluster.members();
    cores.retain(|member| member.live && member.role == Role::Core);
    let chosen = tiebeam_world::random().checked_rem(cores.len() as u64);
    let core = chosen.map(|chosen| cores[chosen as usize].node).ok_or_else(|| unavailable("no core is reached"))?;

    let request = serde_json::to_vec(&PartRequest { sha256: manifest.sha256(), index }).map_err(unavailable)?;
    let answer = cluster.request_patiently(core, Service::FILES, request.into(), ANSWER_TIMEOUT).await;
    let part = answer.map_err(unavailable)?;

    let manifest = manifest.clone();
    let checked = tiebeam_world::blocking(move || manifest.has_part(index, &part).then_some(part));
    checked.await.map_err(unavailable)?.ok_or(FilesError::WrongPart(index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_golden() {
        let request = PartRequest { sha256: "ab".to_owned(), index: 3 };
        assert_eq!(serde_json::to_string(&request).unwrap(), r#"{"sha256":"ab","index":3}"#);
    }
}
