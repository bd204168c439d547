//! Reloads the configuration at SIGHUP.

use std::convert::Infallible;
use std::error::Error;

use tokio::signal::unix::{SignalKind, signal};

use crate::config::{Config, ConfigError};
use crate::error::ReloadError;
use crate::node::Node;

impl Node {
    /// Applies the configuration that `read` returns at each SIGHUP, and logs an error for what can't be used.
    pub(crate) async fn apply_at_each_hangup(&self, read: impl Fn() -> Result<Config, ConfigError>) -> Infallible {
        // If no handler can be installed, SIGHUP ends the process, as is its default.
        let Ok(mut hangup) = signal(SignalKind::hangup()) else {
            tracing::debug!("no handler for SIGHUP can be installed, so the configuration is never reloaded");
            std::future::pending::<Infallible>().await
        };

        loop {
            // `recv` returns none only when the runtime shuts down.
            let Some(()) = hangup.recv().await else { std::future::pending::<Infallible>().await };

            tracing::debug!("received SIGHUP, reading the configuration again");
            let error: Box<dyn Error> = match read() {
                Ok(config) => match self.apply_config(config).await {
                    Ok(()) => continue,
                    Err(error) => error.into(),
                },
                Err(error) => error.into(),
            };

            let reload_error = error.downcast_ref::<ReloadError>();
            if matches!(reload_error, Some(ReloadError::Certificate(_) | ReloadError::Rotate(_))) {
                tracing::error!(
                    error,
                    "certificate in the configuration can't be used; the previous one stays in effect, and the rest was applied"
                );
            } else {
                tracing::error!(error, "configuration can't be used; the previous one stays in effect");
            }
        }
    }
}
