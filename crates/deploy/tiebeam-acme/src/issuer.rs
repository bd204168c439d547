//! The loop that orders the certificates that are due, and deletes those that are obsolete.

use std::time::Duration;

use futures::FutureExt as _;
use tiebeam_http::HttpClient;
use tiebeam_kv::{KvError, Revision};
use tiebeam_subsystem::{Context, drill};
use tiebeam_units::format_timestamp;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::error_chain;

use crate::authority::{Authority, Certificate, OrderError};
use crate::record::{ORDER_TIMEOUT, Record};
use crate::settings::AcmeSettings;
use crate::store::{Hosts, Store, Stored};
use crate::transport::Transport;

/// The pause while the cluster can't be used for orders.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The longest time without a look at the clock, which may be set forward.
const SLEEP_MAX: Duration = Duration::from_mins(10);

/// How often a new certificate is offered to the store. After that it is lost, and a later order replaces it.
const STORE_ATTEMPTS_MAX: u32 = 10;

/// The size at which the error of an order is cut. It may quote a page of another server.
const ERROR_BYTES_MAX: usize = 1000;

#[derive(Clone, Debug)]
pub(crate) struct Issuer {
    pub(crate) context: Context,
    pub(crate) store: Store,
    pub(crate) settings: AcmeSettings,
    pub(crate) client: HttpClient,
}

#[derive(Debug, PartialEq, Eq)]
enum Step<'a> {
    Order(&'a str),
    Delete(&'a str, Revision),
}

impl Issuer {
    /// Never returns.
    pub(crate) async fn run(self) {
        loop {
            if self.context.cluster.version() < ClusterVersion::V5 {
                tiebeam_world::tick(RETRY_PAUSE).await;
            } else if let Err(error) = self.step().await {
                tracing::debug!(error = error_chain(&error), "certificates can't be read or written; trying again");
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Takes the next step, or waits until it may be due.
    async fn step(&self) -> Result<(), KvError> {
        let seen = self.context.kv.revision().await?;
        let hosts = self.store.hosts().await?;
        let is_drill = drill::is_active(&self.context.kv).await?;
        let Some(now_ms) = self.context.cluster.clock().verified_now_ms().filter(|_| !is_drill) else {
            tracing::debug!(is_drill, "certificates wait for the end of a drill, or for the clocks to agree");
            tiebeam_world::sleep(RETRY_PAUSE).await;
            return Ok(());
        };

        let wait = match next_step(&hosts, &self.settings) {
            Some((due_ms, _)) if now_ms < due_ms => Duration::from_millis(due_ms.abs_diff(now_ms)).min(SLEEP_MAX),
            Some((_, Step::Order(host))) => {
                let stored = hosts.records.get(host).cloned().unwrap_or_default();
                return self.order(host, stored, now_ms).await;
            }
            Some((_, Step::Delete(host, revision))) => {
                tracing::debug!(host, "deleting the record of a host without a deployment or a valid certificate");
                return self.store.delete(host, revision).await;
            }
            None => SLEEP_MAX,
        };
        tiebeam_world::timeout(wait, self.store.wait_for_change(seen)).await.unwrap_or(Ok(()))
    }

    async fn order(&self, host: &str, mut stored: Stored, now_ms: i64) -> Result<(), KvError> {
        stored.record.begin_attempt(now_ms, tiebeam_world::random());
        let Some(revision) = self.store.update(host, &stored).await? else {
            tracing::debug!(host, "another core orders the certificate");
            return Ok(());
        };
        stored.revision = revision;

        tracing::debug!(host, directory = self.settings.directory, "ordering a certificate");
        let transport = Transport::new(self.client.clone());
        let error = match self.obtain(host, transport.clone()).await {
            Ok(certificate) => return self.keep(host, &certificate).await,
            Err(error) => error,
        };

        let mut error = error_chain(&error);
        error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        stored.record.fail_attempt(self.now_ms(), error.clone(), transport.requested_pause());
        let next_attempt = format_timestamp(stored.record.due_ms());
        tracing::warn!(host, error, next_attempt, "certificate can't be obtained");
        self.store.update(host, &stored).await.map(drop)
    }

    async fn obtain(&self, host: &str, transport: Transport) -> Result<Certificate, OrderError> {
        let authority = Authority { settings: &self.settings, store: &self.store, transport };
        let issued = tiebeam_world::timeout(ORDER_TIMEOUT, authority.issue(host).boxed()).await;
        let certificate = issued.map_err(|_| OrderError::Timeout)??;

        // Otherwise a wrong clock would order one certificate after the other, without a pause.
        if Record::of(certificate.issued.clone()).due_ms() <= self.now_ms() {
            return Err(OrderError::Outdated);
        }
        Ok(certificate)
    }

    /// Stores a new certificate, even if the keys are unavailable for a moment: authorities issue few in a week.
    async fn keep(&self, host: &str, Certificate { issued, pem }: &Certificate) -> Result<(), KvError> {
        let mut attempts = 1;
        while let Err(error) = self.store.put_certificate(host, issued, pem).await {
            if attempts == STORE_ATTEMPTS_MAX {
                tracing::warn!(host, error = error_chain(&error), "new certificate can't be stored, and is lost");
                return Err(error);
            }
            attempts += 1;
            tiebeam_world::sleep(RETRY_PAUSE).await;
        }

        tracing::info!(host, expires = format_timestamp(issued.until_ms), "obtained a certificate");
        Ok(())
    }

    fn now_ms(&self) -> i64 {
        self.context.cluster.clock().now_ms()
    }
}

/// Returns the step that is due first, with its time.
fn next_step<'a>(hosts: &'a Hosts, settings: &AcmeSettings) -> Option<(i64, Step<'a>)> {
    let wanted = hosts.exposed.iter().filter(|host| settings.covers(host));
    let orders = wanted.map(|host| {
        let due_ms = hosts.records.get(host).map_or(0, |stored| stored.record.due_ms());
        (due_ms, Step::Order(host))
    });

    let unwanted = hosts.records.iter().filter(|(host, _)| !hosts.exposed.contains(*host) || !settings.covers(host));
    let deletions = unwanted.map(|(host, stored)| (stored.record.obsolete_ms(), Step::Delete(host, stored.revision)));
    orders.chain(deletions).min_by_key(|(due_ms, _)| *due_ms)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::record::Issued;

    fn hosts(issued: &[&str], exposed: &[&str]) -> Hosts {
        let record = Record::of(Issued { directory: String::new(), from_ms: 0, until_ms: 90 });
        let stored = Stored { record, revision: Revision(7) };
        Hosts {
            records: issued.iter().map(|host| ((*host).to_owned(), stored.clone())).collect(),
            exposed: exposed.iter().map(|host| (*host).to_owned()).collect(),
        }
    }

    #[test]
    fn new_host_goes_first_and_an_unwanted_certificate_stays_until_it_expires() {
        let settings = AcmeSettings::new("https://ca.invalid", "", Path::new(""), &["org".into()]).unwrap().unwrap();
        for (hosts, expected) in [
            (hosts(&["a.org"], &["a.org", "b.org"]), Some((0, Step::Order("b.org")))),
            (hosts(&["a.org"], &["a.org"]), Some((60, Step::Order("a.org")))),
            (hosts(&["a.org"], &[]), Some((90, Step::Delete("a.org", Revision(7))))),
            (hosts(&["a.net"], &["a.net"]), Some((90, Step::Delete("a.net", Revision(7))))),
            (hosts(&[], &["*.a.org", "a.net"]), None),
        ] {
            assert_eq!(next_step(&hosts, &settings), expected);
        }
    }
}
