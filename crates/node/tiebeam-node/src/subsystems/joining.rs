//! Serves the operations on join tokens, and lets a core that has joined by one take its share.

use std::path::PathBuf;

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::operations::{CreateJoinToken, ListJoinTokens, RevokeJoinToken};
use tiebeam_api::{JoinTokenView, NewJoinToken};
use tiebeam_net::ca::Authority;
use tiebeam_subsystem::{Branch, Context, Subsystem, Tree, task};
use tiebeam_wire::Role;

use crate::config::Config;
use crate::join_tokens::{self, FIRST_ASSIGNED_ID, JoinTokenError, JoinTokens};

/// The subsystem of join tokens. Every node has it; the join server itself belongs to the foundation.
#[derive(Clone)]
pub(crate) struct Joining {
    context: Context,
    tokens: JoinTokens,
    /// The directory of the authority; none if this node doesn't have its key.
    authority: Option<PathBuf>,
}

impl Joining {
    pub(crate) fn new(context: &Context, config: &Config) -> Self {
        let authority = Some(config.join.authority.clone()).filter(|dir| !dir.as_os_str().is_empty());
        Self { context: context.clone(), tokens: JoinTokens::new(context), authority }
    }
}

impl Subsystem for Joining {
    fn supervise(&mut self, tree: &Tree) {
        let cluster = &self.context.cluster;
        if cluster.role() != Role::Core || cluster.node() < FIRST_ASSIGNED_ID {
            return;
        }

        let context = self.context.clone();
        let add = move || {
            let context = context.clone();
            async move {
                join_tokens::add_to_layout(&context).await;
                // A child that ends is restarted.
                std::future::pending::<()>().await;
            }
        };
        tree.branch(Branch::Orchestration).child(task("new-core", add));
    }

    fn operations(&self) -> Operations {
        Operations::default().with_state(self, create).with_state(self, list).with_state(self, revoke)
    }
}

async fn create(joining: Joining, _: Call, request: CreateJoinToken) -> Result<NewJoinToken, Problem> {
    joining.tokens.require_version()?;

    let dir = joining.authority.ok_or(JoinTokenError::NoAuthority)?;
    let authority = tiebeam_world::blocking(move || Authority::load(&dir)).await.map_err(Problem::internal)?;
    let authority = authority.map_err(JoinTokenError::Authority)?;
    Ok(joining.tokens.create(&authority, &request).await?)
}

async fn list(joining: Joining, _: Call, _: ListJoinTokens) -> Result<Vec<JoinTokenView>, Problem> {
    Ok(joining.tokens.list().await?)
}

async fn revoke(joining: Joining, _: Call, request: RevokeJoinToken) -> Result<(), Problem> {
    Ok(joining.tokens.revoke(&request.id).await?)
}
