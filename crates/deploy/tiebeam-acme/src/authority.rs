//! One order at the authority: the account, the HTTP-01 challenge, and the certificate.

use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Identifier, NewAccount, NewOrder, Order, OrderStatus, Problem,
    RetryPolicy,
};
use tiebeam_kv::KvError;
use tiebeam_net::Validity;

use crate::record::{Issued, ORDER_TIMEOUT};
use crate::settings::AcmeSettings;
use crate::store::Store;
use crate::transport::Transport;

/// How the authority is asked whether it has finished a step.
const POLLING: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(250)).backoff(1.5).timeout(ORDER_TIMEOUT);

/// The type of the error for an account that the authority has forgotten (RFC 8555, section 6.7).
const UNKNOWN_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// Why an order has brought no certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OrderError {
    #[error("the authority answered: {}", describe(.0))]
    Refused(Problem),
    #[error("the request to the authority has failed")]
    Request(#[source] instant_acme::Error),
    #[error("the authority offers no HTTP-01 challenge")]
    NoChallenge,
    #[error("the authority has rejected the order without a reason")]
    Rejected,
    #[error("the authority has sent no certificate")]
    Unusable,
    #[error("the new certificate is due for renewal already; hint: check the clocks of the cores")]
    Outdated,
    #[error("the order took longer than {ORDER_TIMEOUT:?}")]
    Timeout,
    #[error("the cluster's keys can't be read or written")]
    Store(#[from] KvError),
}

impl From<instant_acme::Error> for OrderError {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => Self::Refused(problem),
            instant_acme::Error::Timeout(_) => Self::Timeout,
            error => Self::Request(error),
        }
    }
}

/// A new certificate.
pub(crate) struct Certificate {
    pub(crate) issued: Issued,
    /// The private key, and then the chain.
    pub(crate) pem: String,
}

pub(crate) struct Authority<'a> {
    pub(crate) settings: &'a AcmeSettings,
    pub(crate) store: &'a Store,
    pub(crate) transport: Transport,
}

impl Authority<'_> {
    /// Obtains a certificate with a new key for `host`. Leaves the challenge in the store.
    pub(crate) async fn issue(&self, host: &str) -> Result<Certificate, OrderError> {
        let mut order = self.open_order(host).await?;
        self.answer_challenges(host, &mut order).await?;
        match order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => {}
            Ok(_) => return Err(failed_challenge(&mut order).await.unwrap_or(OrderError::Rejected)),
            Err(error @ instant_acme::Error::Api(_)) => {
                return Err(failed_challenge(&mut order).await.unwrap_or_else(|| error.into()));
            }
            Err(error) => return Err(error.into()),
        }

        let key = order.finalize().await?;
        let chain = order.poll_certificate(&POLLING).await?;
        let Validity { from_ms, until_ms } = Validity::of_pem(chain.as_bytes()).ok_or(OrderError::Unusable)?;
        let issued = Issued { directory: self.settings.directory.clone(), from_ms, until_ms };
        Ok(Certificate { issued, pem: format!("{key}{chain}") })
    }

    async fn open_order(&self, host: &str) -> Result<Order, OrderError> {
        let identifiers = [Identifier::Dns(host.to_owned())];
        let request = NewOrder::new(&identifiers);

        if let Some(credentials) = self.store.account(self.settings).await? {
            let builder = Account::builder_with_http(Box::new(self.transport.clone()));
            let account = builder.from_credentials(credentials).await?;
            match account.new_order(&request).await {
                Err(instant_acme::Error::Api(problem)) if problem.r#type.as_deref() == Some(UNKNOWN_ACCOUNT) => {
                    tracing::debug!("authority has forgotten the account, so a new one is registered");
                }
                result => return Ok(result?),
            }
        }
        Ok(self.register().await?.new_order(&request).await?)
    }

    async fn register(&self) -> Result<Account, OrderError> {
        let contact = self.settings.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = contact.as_deref();
        let request =
            NewAccount { contact: contact.as_slice(), terms_of_service_agreed: true, only_return_existing: false };

        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let (account, credentials) = builder.create(&request, self.settings.directory.clone(), None).await?;
        self.store.put_account(self.settings, &credentials).await?;
        tracing::info!(account = account.id(), "registered an account at the certificate authority");
        Ok(account)
    }

    async fn answer_challenges(&self, host: &str, order: &mut Order) -> Result<(), OrderError> {
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Valid {
                tracing::debug!(host, "authority remembers an earlier challenge");
                continue;
            }

            let mut challenge = authorization.challenge(ChallengeType::Http01).ok_or(OrderError::NoChallenge)?;
            // Listeners read the key when they are asked, so all of them can answer once it is stored.
            self.store.put_challenge(host, challenge.key_authorization().as_str()).await?;
            challenge.set_ready().await?;
        }
        Ok(())
    }
}

/// Returns the error of the order's challenge, which says what the authority has found at the host.
async fn failed_challenge(order: &mut Order) -> Option<OrderError> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges.iter().find_map(|challenge| challenge.error.clone()).map(OrderError::Refused)
}

fn describe(problem: &Problem) -> String {
    let subproblems = problem.subproblems.iter().filter_map(|subproblem| subproblem.detail.as_deref());
    let summary = problem.detail.as_deref().or(problem.r#type.as_deref());
    summary.into_iter().chain(subproblems).collect::<Vec<_>>().join(": ")
}
