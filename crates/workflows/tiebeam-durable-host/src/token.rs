//! Makes the tokens with which browsers reach one durable actor.

use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_durable::limits::{NAME_BYTES_MAX, check_length, millis};
use tiebeam_durable::{ActorId, Durable, DurableError};
use tiebeam_rights::{ActorGrant, Rights, RightsError, actor_tokens};

const VALID_DEFAULT: Duration = Duration::from_secs(60 * 60);

/// The longest time for which a token may be made.
const VALID_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest name of a topic of presence.
const PRESENCE_TOPIC_BYTES_MAX: usize = 255;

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

    fn check(&self) -> Result<(), DurableError> {
        let ActorGrant { kind, key, caller, methods, presence, .. } = &self.grant;
        let check = |what, text: &str, bytes_max| check_length(what, text, bytes_max).map_err(DurableError::Invalid);
        let refuse = |reason| Err(DurableError::Invalid(reason));

        ActorId::new(kind, key).check().map_err(DurableError::Invalid)?;
        check("the caller", caller, NAME_BYTES_MAX)?;
        if matches!(key.as_str(), "." | "..") {
            return refuse(format!("the key is {key:?}, which browsers remove from a URL"));
        }
        if *presence {
            check("with presence, KIND/KEY", &format!("{kind}/{key}"), PRESENCE_TOPIC_BYTES_MAX)?;
        }
        if self.valid_for.is_zero() || self.valid_for > VALID_MAX {
            return refuse(format!(
                "the token would last {:?}, expected more than 0 and at most a day",
                self.valid_for
            ));
        }

        if methods.len() > METHODS_MAX {
            return refuse(format!("the token names {} methods, more than the limit of {METHODS_MAX}", methods.len()));
        }
        for method in methods {
            check("the name of a method", method, NAME_BYTES_MAX)?;
            if let Some(offered) = self.offered.as_ref().filter(|offered| !offered.contains(&method.as_str())) {
                return refuse(format!("{kind} has no method {method:?} with #[call(http)], only {offered:?}"));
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
            self.check()?;
            self.grant.expires_ms = actor_tokens::now_ms(&self.rights).saturating_add(millis(self.valid_for));

            actor_tokens::issue(&self.rights, &self.grant).await.map_err(|error| match error {
                RightsError::Version(_) => DurableError::NeedsUpgrade(error.to_string()),
                _ => DurableError::Unavailable(format!("the key for tokens can't be read: {error}")),
            })
        })
    }
}
