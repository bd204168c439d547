//! Makes the tokens with which browsers reach one durable actor.

use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_durable::limits::{NAME_BYTES_MAX, check_length, millis};
use tiebeam_durable::{ActorId, Durable, DurableError};
use tiebeam_rights::{ActorGrant, Rights, RightsError, actor_tokens};

const VALID_DEFAULT: Duration = Duration::from_secs(60 * 60);
const VALID_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The most methods of a token, which must fit into a URL.
const METHODS_MAX: usize = 32;

/// A request for a token with which a browser reaches one durable actor at the ingress. Awaiting it yields the token.
///
/// The bearer may follow the actor, and call the [methods](ActorToken::methods) that the token names. It gives nothing
/// else. Making a token writes nothing. The kind must be [exposed](tiebeam_durable::DurableCode::exposed), and the
/// cluster must have version 5.
#[derive(Debug)]
#[must_use = "a token is made only when it is awaited"]
pub struct ActorToken {
    rights: Rights,
    grant: ActorGrant,
    valid_for: Duration,
    /// The methods with `#[call(http)]`, if the actor's type is known.
    offered: Option<Vec<&'static str>>,
}

/// Begins a token for `caller` and the actor of the type `A` with `key`.
pub fn of_type<A: Durable>(rights: Rights, key: String, caller: String) -> ActorToken {
    let offered = A::METHODS.iter().filter(|method| method.http.is_some()).map(|method| method.name);
    ActorToken { offered: Some(offered.collect()), ..of_kind(rights, A::KIND.to_owned(), key, caller) }
}

pub(crate) fn of_kind(rights: Rights, kind: String, key: String, caller: String) -> ActorToken {
    let grant = ActorGrant { kind, key, caller, ..ActorGrant::default() };
    ActorToken { rights, grant, valid_for: VALID_DEFAULT, offered: None }
}

impl ActorToken {
    /// Lets the bearer call these methods, which must have `#[call(http)]`. Default: none.
    pub fn methods(mut self, methods: impl IntoIterator<Item: Into<String>>) -> Self {
        self.grant.methods.extend(methods.into_iter().map(Into::into));
        self
    }

    /// Sets how long the token and its streams last, at most a day. Default: an hour.
    pub const fn valid_for(mut self, duration: Duration) -> Self {
        self.valid_for = duration;
        self
    }

    /// Lists the caller in the presence topic `KIND/KEY` while it follows, and tells it who else is there.
    pub const fn with_presence(mut self) -> Self {
        self.grant.presence = true;
        self
    }

    fn check(&self) -> Result<(), String> {
        let ActorGrant { kind, key, caller, methods, .. } = &self.grant;
        ActorId::new(kind, key).check()?;
        check_length("the caller", caller, NAME_BYTES_MAX)?;
        if self.valid_for.is_zero() || self.valid_for > VALID_MAX {
            return Err(format!("the token would last {:?}, expected more than 0 and at most a day", self.valid_for));
        }

        if methods.len() > METHODS_MAX {
            return Err(format!("the token names {} methods, more than the limit of {METHODS_MAX}", methods.len()));
        }
        for method in methods {
            check_length("the name of a method", method, NAME_BYTES_MAX)?;
            if let Some(offered) = self.offered.as_ref().filter(|offered| !offered.contains(&method.as_str())) {
                return Err(format!("{kind} has no method {method:?} with #[call(http)], only {offered:?}"));
            }
        }
        Ok(())
    }
}

impl IntoFuture for ActorToken {
    type Output = Result<String, DurableError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            self.check().map_err(DurableError::Invalid)?;
            self.grant.expires_ms = actor_tokens::now_ms(&self.rights).saturating_add(millis(self.valid_for));

            actor_tokens::issue(&self.rights, &self.grant).await.map_err(|error| match error {
                RightsError::Version(_) => DurableError::NeedsUpgrade(error.to_string()),
                _ => DurableError::Unavailable(format!("the key for tokens can't be read: {error}")),
            })
        })
    }
}
