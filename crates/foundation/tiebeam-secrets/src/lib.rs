//! Reads secrets from the values of settings, and masks them in texts.
//!
//! - A [`Secret`] is the same whichever editor or shell has saved it, and is never empty.
//! - A [`Redactor`] masks secrets in what another program has written.
//! - [`KnownSecrets`] remembers what to mask in the reports and the log of this process.
//! - No error and no `Debug` output of this crate shows a secret.
//!
//! The crate does no IO. `Settings::secret` reads a secret from the key store.

mod known;
mod redactor;
mod secret;
mod url;

pub use self::known::{DEPLOYED_SECRETS, KnownSecrets, READ_SECRETS};
pub use self::redactor::Redactor;
pub use self::secret::{MissingSecret, Secret};
pub use self::url::redacted_url;
