//! Serves confined edges. Every core checks their requests against their assignments.
//!
//! | Service | Checked by |
//! |---|---|
//! | keys | [`reads`] |
//! | reports and questions | [`requests`] |
//! | files | [`read_part`] |
//! | registered instances, leases | the cluster, which asks [`Assignments`]; later [`registrations`] |

mod assignments;
mod grant;
mod reads;
mod registrations;
mod requests;

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::join;
use tiebeam_cluster::CheckedRequestError;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{PeerIdentity, Service};
use tiebeam_files::{FileStore, FilesError, PartRequest};
use tiebeam_kv::KvError;
use tiebeam_log::confined::REFUSAL;
use tiebeam_subsystem::{Branch, Context, Tree, task};
use tiebeam_topics::Topics;
use tiebeam_world::error_chain;

use self::assignments::Assignments;
use self::grant::Grants;

/// What a core needs to answer confined edges.
struct Guard {
    context: Context,
    files: FileStore,
    assignments: Arc<Assignments>,
    grants: Grants,
}

/// Why the request of a confined edge gets no answer.
#[derive(Debug, thiserror::Error)]
enum GuardError {
    /// The edge asks for this, which isn't part of its work.
    #[error("{0} is refused: {REFUSAL}")]
    Refused(String),
    #[error("request or answer can't be decoded")]
    Undecodable,
    #[error("the work of the edge can't be read")]
    Keys(#[from] KvError),
    #[error(transparent)]
    Files(#[from] FilesError),
    /// The request was allowed, and has failed.
    #[error(transparent)]
    Failed(#[from] CheckedRequestError),
}

/// Makes this core answer confined edges.
pub(crate) fn serve(context: &Context, topics: &Topics, tree: &Tree) {
    let assignments = Arc::new(Assignments::new(context.kv.clone()));
    let guard = Arc::new(Guard {
        context: context.clone(),
        files: FileStore::new(&context.kv, topics),
        assignments: Arc::clone(&assignments),
        grants: Grants::new(context.kv.clone(), Arc::clone(&assignments)),
    });

    install(&guard, Service::GROUP, reads::answer);
    install(&guard, Service::ORCHESTRATOR, requests::answer);
    install(&guard, Service::FILES, read_part);
    context.cluster.set_assigned_work(assignments.clone());

    let run =
        move || join(Arc::clone(&assignments).follow(), registrations::remove_unassigned(Arc::clone(&guard))).map(drop);
    tree.branch(Branch::Orchestration).child(task("confined-edges", run));
}

fn install<F>(guard: &Arc<Guard>, service: Service, answer: fn(Arc<Guard>, PeerIdentity, Bytes) -> F)
where
    F: Future<Output = Result<Bytes, GuardError>> + Send + 'static,
{
    let shared = Arc::clone(guard);
    let handler = move |from: PeerIdentity, request| {
        let edge = from.node;
        let report = move |error: GuardError| {
            let reason = error_chain(&error as &dyn Error);
            tracing::debug!(%edge, %service, reason, "request of a confined edge gets no answer");
            reason
        };
        answer(Arc::clone(&shared), from, request).map(move |answer| answer.map_err(report)).boxed()
    };
    guard.context.cluster.serve_confined(service, Arc::new(handler));
}

/// Reads a part of an archive that one of the edge's instances needs.
async fn read_part(guard: Arc<Guard>, from: PeerIdentity, request: Bytes) -> Result<Bytes, GuardError> {
    let request: PartRequest = serde_json::from_slice(&request).map_err(|_| GuardError::Undecodable)?;
    let prefix = FileStore::keys_of(&request.sha256).ok_or(GuardError::Undecodable)?;
    if !guard.grants.allows(&from, |grant| grant.has_prefix(&prefix)).await? {
        return Err(GuardError::Refused(format!("the archive {}", request.sha256)));
    }

    let archive = guard.files.get(&request.sha256).await?;
    Ok(guard.files.read(&archive, request.index).await?)
}
