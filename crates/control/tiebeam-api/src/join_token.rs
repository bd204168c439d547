use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The role of the nodes that a join token admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum JoinRole {
    /// Cores, which also receive the key of the certificate authority.
    Core,
    /// Edges, which may read and write all data.
    Edge,
    /// Edges that get only the work that is assigned to them.
    ConfinedEdge,
}

/// The text is not the name of a [`JoinRole`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("role is {0:?}, expected core, edge or confined-edge")]
pub struct ParseJoinRoleError(String);

impl FromStr for JoinRole {
    type Err = ParseJoinRoleError;

    fn from_str(text: &str) -> Result<Self, ParseJoinRoleError> {
        match text {
            "core" => Ok(Self::Core),
            "edge" => Ok(Self::Edge),
            "confined-edge" => Ok(Self::ConfinedEdge),
            _ => Err(ParseJoinRoleError(text.to_owned())),
        }
    }
}

impl fmt::Display for JoinRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Core => "core",
            Self::Edge => "edge",
            Self::ConfinedEdge => "confined-edge",
        })
    }
}

/// A join token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JoinTokenView {
    /// The id, which is also the third part of the token's text.
    pub id: String,
    /// The role of the nodes that it admits.
    pub role: JoinRole,
    /// How many nodes it has admitted.
    pub admitted: u64,
    /// How many nodes it admits in all; none for any number.
    pub uses: Option<u32>,
    /// When it expires, in milliseconds since 1970.
    pub expires_at_ms: i64,
}

impl JoinTokenView {
    /// Makes the view of a token.
    #[must_use]
    pub const fn new(id: String, role: JoinRole, admitted: u64, uses: Option<u32>, expires_at_ms: i64) -> Self {
        Self { id, role, admitted, uses, expires_at_ms }
    }
}

/// A join token that was just created. Its text can't be read again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NewJoinToken {
    /// The id by which it is listed and revoked.
    pub id: String,
    /// The text that `tiebeam node start` takes.
    pub token: String,
    /// When it expires, in milliseconds since 1970.
    pub expires_at_ms: i64,
}

impl NewJoinToken {
    /// Describes a new token.
    #[must_use]
    pub const fn new(id: String, token: String, expires_at_ms: i64) -> Self {
        Self { id, token, expires_at_ms }
    }
}

/// Hides the token.
impl fmt::Debug for NewJoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewJoinToken").field("id", &self.id).finish_non_exhaustive()
    }
}
