//! `tiebeam cluster token`: the tokens with which hosts join the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;
use serde_json::json;
use tiebeam_admin_client::{Client, NodeAddress};
use tiebeam_api::operations::{CreateJoinToken, ListJoinTokens, RevokeJoinToken};
use tiebeam_api::{JoinRole, JoinTokenView, NewJoinToken};

use crate::arguments::{duration, milliseconds};
use crate::http::{ANSWER_TIMEOUT, Node};
use crate::output::{Output, report, show, time};

#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// Print a new token for tiebeam node start. It can't be shown again.
    #[command(after_help = "Example: tiebeam cluster token create --role edge --ttl 30d")]
    Create {
        /// The role of the nodes that it admits: core, edge or confined-edge. A core also receives the key of the authority.
        #[arg(long)]
        role: JoinRole,
        /// How many nodes it admits. Required for cores. Default: any number.
        #[arg(long, value_name = "NUMBER", required_if_eq("role", "core"))]
        uses: Option<u32>,
        /// How long it is valid, from 1s to 3650d.
        #[arg(long, default_value = "1d", value_parser = duration)]
        ttl: Duration,
    },
    /// Print the tokens that have neither expired nor been revoked.
    #[command(after_help = "Example: tiebeam cluster token list")]
    List,
    /// Revoke a token. The nodes that it has admitted stay.
    #[command(after_help = "Example: tiebeam cluster token revoke 5f0c2a9e41d7b386")]
    Revoke {
        /// The id of the token, which is the third part of its text.
        #[arg(value_parser = token_id)]
        id: String,
    },
}

pub(super) fn run(node: &Node, output: Output, command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::List => print(output, &node.send(ListJoinTokens::new())?),
        TokenCommand::Create { role, uses, ttl } => {
            let created = node.send(CreateJoinToken::new(role).uses(uses).ttl_ms(milliseconds(ttl)))?;
            report(output, &json!(created), &created.token)
        }
        TokenCommand::Revoke { id } => {
            node.send(RevokeJoinToken::new(&id))?;
            report(output, &json!({ "revoked": id }), &format!("revoked join token {id}"))
        }
    }
}

/// Creates a join token at the node on this machine that has the HTTP address `address`.
pub async fn create_join_token(address: SocketAddr, request: CreateJoinToken) -> Result<NewJoinToken> {
    let client = Client::builder(NodeAddress::from(address)).build()?;
    Ok(client.timeout(ANSWER_TIMEOUT).send(request).await?)
}

/// Takes the id out of a whole token, whose secret must not reach a URL, and so the audit log.
fn token_id(text: &str) -> Result<String, std::convert::Infallible> {
    Ok(text.split('-').nth(2).unwrap_or(text).to_owned())
}

fn print(output: Output, tokens: &[JoinTokenView]) -> Result<()> {
    show(output, &["id", "role", "admitted", "expires"], tokens, |token| {
        let admitted = match token.uses {
            Some(uses) => format!("{} of {uses}", token.admitted),
            None => token.admitted.to_string(),
        };
        [token.id.clone(), token.role.to_string(), admitted, time(token.expires_at_ms)]
    })
}
