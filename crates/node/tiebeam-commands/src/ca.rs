//! `tiebeam ca`: certificates, and tokens by which nodes get theirs.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Subcommand;
use tiebeam_net::Identity;
use tiebeam_net::ca::Authority;
use tiebeam_net::join::Tokens;
use tiebeam_wire::{NodeId, Role};

use crate::arguments::duration;

/// The arguments of `tiebeam ca`.
#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Make a certificate authority for a new cluster.
    #[command(after_help = "Example: tiebeam ca init --dir ca --cluster prod")]
    Init {
        /// Where the authority's certificate and key go.
        #[arg(long, default_value = "ca")]
        dir: PathBuf,
        /// The cluster's name, at most 16 lower-case letters, digits or hyphens.
        #[arg(long)]
        cluster: String,
    },
    /// Issue a node's certificate.
    #[command(after_help = "Example: tiebeam ca issue --role core --name core-1 --id 1 --cluster prod")]
    Issue {
        /// Where the authority is.
        #[arg(long, default_value = "ca")]
        dir: PathBuf,
        /// What the bearer may do: core, edge, confined-edge or admin.
        #[arg(long)]
        role: IssuedRole,
        /// The node's name, at most 16 lower-case letters, digits or hyphens.
        #[arg(long)]
        name: String,
        /// The node's id, from 1; never given to another node. Administrators have 0.
        #[arg(long, default_value_t = 0)]
        id: u64,
        /// The cluster's name.
        #[arg(long)]
        cluster: String,
    },
    /// Issue a user's certificate, for --to and for Kafka's clients. It has only the role and the ACLs of the user.
    #[command(after_help = "Example: tiebeam ca user --name reports --cluster prod")]
    User {
        /// Where the authority is.
        #[arg(long, default_value = "ca")]
        dir: PathBuf,
        /// The user's name, at most 16 lower-case letters, digits or hyphens.
        #[arg(long)]
        name: String,
        /// The cluster's name.
        #[arg(long)]
        cluster: String,
    },
    /// Make a token by which a node gets its certificate itself, once, from a core node with section [join]; prints it.
    #[command(
        after_help = "Example: tiebeam ca token --dir ca --cluster skies --role edge --name edge-7 --id 7 --ttl 15m"
    )]
    Token {
        /// Directory of the authority; the core node's join.authority.
        #[arg(long, default_value = "ca")]
        dir: PathBuf,
        /// What the node may do: core or edge.
        #[arg(long)]
        role: Role,
        /// The node's name, at most 16 lower-case letters, digits or hyphens.
        #[arg(long)]
        name: String,
        /// The node's id, from 1; never given to another node.
        #[arg(long)]
        id: u64,
        /// The cluster's name.
        #[arg(long)]
        cluster: String,
        /// How long the token can be used: a number with ms, s, m or h, at most 24h.
        #[arg(long, default_value = "15m", value_parser = duration)]
        ttl: Duration,
    },
}

/// The role in a certificate.
#[derive(Clone, Copy, Debug)]
pub enum IssuedRole {
    /// A core, an edge or an administrator.
    Trusted(Role),
    /// An edge that gets only the work that is assigned to it.
    ConfinedEdge,
}

impl std::str::FromStr for IssuedRole {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        if text == "confined-edge" {
            return Ok(Self::ConfinedEdge);
        }
        let unknown = |_| anyhow::anyhow!("role is {text:?}, expected core, edge, confined-edge or admin");
        text.parse().map(Self::Trusted).map_err(unknown)
    }
}

/// Runs `tiebeam ca`.
pub fn run(command: CaCommand) -> Result<()> {
    match command {
        CaCommand::Token { dir, role, name, id, cluster, ttl } => {
            if role == Role::Admin {
                bail!("an administrator is not a node and can't join; hint: tiebeam ca issue --role admin");
            }

            let identity = Identity { node: NodeId(id), name, role, cluster };
            let token = Tokens::of(&dir).create(&Authority::load(&dir)?, identity, ttl)?;
            writeln!(std::io::stdout(), "{token}")?;
        }
        CaCommand::Init { dir, cluster } => drop(Authority::create(&dir, &cluster)?),
        CaCommand::User { dir, name, cluster } => {
            let identity = Identity { node: Identity::USER, name, role: Role::Admin, cluster };
            drop(Authority::load(&dir)?.issue(identity)?.write(&dir)?);
        }
        CaCommand::Issue { dir, role, name, id, cluster } => {
            let authority = Authority::load(&dir)?;
            let identity = |role| Identity { node: NodeId(id), name, role, cluster };
            let issued = match role {
                IssuedRole::Trusted(role) => authority.issue(identity(role))?,
                IssuedRole::ConfinedEdge => authority.issue_confined(identity(Role::Edge))?,
            };
            drop(issued.write(&dir)?);
        }
    }
    Ok(())
}
