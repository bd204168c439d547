//! `tiebeam user`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Subcommand;
use serde_json::json;
use tiebeam_api::operations::{DeleteUser, IssueToken, ListUsers, RevokeTokens, SetUser};
use tiebeam_api::rights::{NewPassword, UserRole, UserView};

use crate::application::{KindArgs, apply_kind};
use crate::arguments::read_file;
use crate::dependents::warn_of_dependents;
use crate::http::Node;
use crate::output::{Output, report, show};

#[derive(Debug, Subcommand)]
pub(super) enum UserCommand {
    /// Print the users.
    #[command(after_help = "Example: tiebeam user list")]
    List,
    /// Print one user.
    #[command(after_help = "Example: tiebeam user show reports")]
    Show {
        /// The name of the user.
        name: String,
    },
    /// Create or change the users in a file, which has the format of tiebeam apply.
    #[command(after_help = "Example: tiebeam user apply users.toml")]
    Apply(KindArgs),
    /// Create a user, or change the role or the password of one.
    #[command(after_help = "Example: tiebeam user set reports --password-file reports.txt")]
    Set {
        /// The name of the user.
        name: String,
        /// What the user may do without any ACL: none, viewer, operator or administrator. A new user has none.
        #[arg(long)]
        role: Option<UserRole>,
        /// The file with the password for Kafka's clients, or - for standard input.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Print a new token for HTTP and for these commands. It replaces the user's other tokens, and can't be shown again.
    #[command(after_help = "Example: tiebeam user token reports")]
    Token {
        /// The name of the user.
        name: String,
        /// Keep the last token valid too, so that programs can change over.
        #[arg(long)]
        keep_last: bool,
    },
    /// Revoke the tokens of a user.
    #[command(after_help = "Example: tiebeam user revoke reports")]
    Revoke {
        /// The name of the user.
        name: String,
    },
    /// Delete a user with the password, the tokens and the ACLs that allow something.
    #[command(after_help = "Example: tiebeam user delete reports")]
    Delete {
        /// The name of the user.
        name: String,
    },
}

impl UserCommand {
    pub(super) fn run(self, node: &Node, output: Output) -> Result<()> {
        match self {
            Self::List => print(output, &node.send(ListUsers::new())?),
            Self::Show { name } => {
                let user = node.send(ListUsers::new())?.into_iter().find(|user| user.name == name);
                print(output, &[user.with_context(|| format!("there is no user {name:?}"))?])
            }
            Self::Apply(args) => apply_kind(node, "users", args, output),
            Self::Set { name, role, password_file } => {
                let password = NewPassword { password: password_file.as_deref().map(read_password).transpose()? };
                print(output, &[node.send(SetUser::new(name, password).role(role))?])
            }

            Self::Token { name, keep_last } => {
                let token = node.send(IssueToken::new(&name).keep_last(keep_last))?.token;
                report(output, &json!({ "user": name, "token": token }), &token)
            }
            Self::Revoke { name } => {
                node.send(RevokeTokens::new(&name))?;
                report(output, &json!({ "revoked": name }), &format!("revoked the tokens of {name}"))
            }
            Self::Delete { name } => {
                node.send(DeleteUser::new(&name))?;
                warn_of_dependents(node, "users", &name);
                report(output, &json!({ "deleted": name }), &format!("deleted user {name}"))
            }
        }
    }
}

/// Reads a password without the line end after it. It is no argument, since other users of the machine can see those.
fn read_password(file: &Path) -> Result<String> {
    let text = String::from_utf8(read_file(file)?).ok().context("password is not UTF-8 text")?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

fn print(output: Output, users: &[UserView]) -> Result<()> {
    show(output, &["user", "role", "password", "tokens"], users, |UserView { name, role, mechanisms, tokens }| {
        [name.clone(), role.to_string(), mechanisms.join(", "), tokens.to_string()]
    })
}
