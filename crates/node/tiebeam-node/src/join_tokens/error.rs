use tiebeam_admin::Problem;
use tiebeam_kv::KvError;
use tiebeam_layout::ChangeError;
use tiebeam_net::ca::AuthorityError;
use tiebeam_net::join::{Denial, TOKENS_MAX, TokenError};
use tiebeam_wire::UpgradeNeeded;
use tiebeam_world::error_chain;

/// The most nodes that a token with a stated number admits. Its record lists each of them. A higher number is refused.
pub(super) const JOIN_TOKEN_USES_MAX: u32 = 1_000;

/// Why a token can't be created, listed, revoked or used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinTokenError {
    #[error(transparent)]
    Upgrade(#[from] UpgradeNeeded),
    #[error("this node doesn't have the key of the authority; hint: ask a core that has join.authority")]
    NoAuthority,
    #[error("authority of join.authority can't be used")]
    Authority(#[from] AuthorityError),
    #[error("a token for cores needs the number of cores that it admits; hint: add --uses 2")]
    UsesMissing,
    #[error("uses is {0}, expected 1 to {JOIN_TOKEN_USES_MAX}")]
    Uses(u32),
    #[error("lifetime of the token is {0} ms, expected 1s to 3650d")]
    Lifetime(u64),
    #[error("there are {TOKENS_MAX} join tokens, the limit; hint: revoke some")]
    TooMany,
    #[error("the id of a join token has 16 hexadecimal digits; hint: tiebeam cluster token list")]
    Id,
    #[error("there is no join token {0}; hint: tiebeam cluster token list")]
    NotFound(String),
    /// One text for all of these, since the caller hasn't proved anything.
    #[error("token is unknown, revoked or expired; hint: tiebeam cluster token create")]
    Unknown,
    #[error("token has expired; hint: tiebeam cluster token create")]
    Expired,
    #[error("token has admitted as many nodes as it may; hint: tiebeam cluster token create")]
    UsedUp,
    #[error("request isn't signed with the node's key")]
    SigningRequest,
    #[error("cluster is still being founded")]
    Founding,
    #[error("stored join token can't be decoded")]
    Damaged(#[from] serde_json::Error),
    #[error("key store refuses the change: {0}")]
    Invalid(String),
    #[error(transparent)]
    Generate(#[from] TokenError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Layout(#[from] ChangeError),
}

impl From<JoinTokenError> for Problem {
    fn from(error: JoinTokenError) -> Self {
        use JoinTokenError as E;
        match error {
            E::Kv(error) => error.into(),
            E::UsesMissing | E::Uses(_) | E::Lifetime(_) | E::Id => Self::invalid(error),
            E::NotFound(_) => Self::not_found(error),
            E::Upgrade(_) | E::NoAuthority | E::TooMany => Self::conflict(error),
            _ => Self::internal(error_chain(&error)),
        }
    }
}

impl From<JoinTokenError> for Denial {
    fn from(error: JoinTokenError) -> Self {
        use JoinTokenError as E;
        match error {
            E::Kv(_) | E::Layout(_) | E::Founding => Self::Unavailable(error_chain(&error)),
            _ => Self::Refused(error_chain(&error)),
        }
    }
}
