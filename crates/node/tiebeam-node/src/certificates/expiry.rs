//! Reports each certificate that nears its end, in the log, in a metric and as a problem.
//!
//! Authorities count too. Open connections outlive theirs, so its end would show only at the next handshake.

use std::future::ready;
use std::time::Duration;

use tiebeam_admin::Tls;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_metrics::Scrape;
use tiebeam_net::{CertificateRole, ChainCertificate, ServerCertificate, Validity};
use tiebeam_subsystem::{Check, Context, Subsystem, Tree};
use tiebeam_wire::Instant;
use tiebeam_world::wall_clock_ms;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The node warns in the last quarter of a certificate's lifetime, but not earlier than this.
const WARN_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// The share of a certificate's lifetime below which there is a problem. Nodes renew theirs earlier, if they can.
const LEFT_SHARE_MIN: f64 = 0.2;

/// A certificate of a node, of an authority or for HTTPS expires soon.
const EXPIRING: ProblemType = ProblemType::critical("certificate_expiring", "certificate", Area::Machine);

/// The connections for which a chain of certificates is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chain {
    Cluster,
    Https,
    Services,
}

impl Chain {
    const fn label(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Https => "https",
            Self::Services => "services",
        }
    }
}

/// The subsystem that reports the certificates in use.
#[derive(Clone)]
pub(crate) struct Certificates {
    context: Context,
    https: Option<Tls>,
    services: Option<Tls>,
}

impl Certificates {
    pub(crate) fn new(context: &Context, https: Option<Tls>, services: Option<Tls>) -> Self {
        Self { context: context.clone(), https, services }
    }

    fn chains(&self) -> Vec<(Chain, Vec<ChainCertificate>)> {
        let mut chains = vec![(Chain::Cluster, self.context.cluster.certificates())];
        chains.extend(self.https.iter().map(|tls| (Chain::Https, tls.certificate().chain())));
        if let Some(tls) = &self.services {
            chains.push((Chain::Services, tls.certificates().iter().flat_map(ServerCertificate::chain).collect()));
        }
        chains
    }

    fn problems(&self) -> Vec<ClusterProblem> {
        let mut chains = self.chains();
        // HTTPS may use the node's certificate.
        chains.dedup_by(|(chain, https), (_, cluster)| *chain == Chain::Https && https.first() == cluster.first());
        let all = chains.into_iter().flat_map(|(chain, all)| all.into_iter().map(move |one| InUse::new(chain, one)));
        all.filter_map(|certificate| certificate.problem(&self.context.name, wall_clock_ms())).collect()
    }
}

impl Subsystem for Certificates {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, _: &Tree) {}

    fn checks(&self) -> Vec<Check> {
        let certificates = self.clone();
        vec![Check::of_node("certificates", &[EXPIRING], move || ready(Ok(certificates.problems())))]
    }

    fn measure(&self, scrape: &mut Scrape) {
        let rows = self.chains().into_iter().filter_map(|(chain, certificates)| {
            let left = certificates.iter().map(|certificate| certificate.validity.left(wall_clock_ms())).min()?;
            Some(([chain.label()], left.as_secs()))
        });
        let help = "Time until the first certificate of a chain expires, authorities included.";
        scrape.gauges("tiebeam_certificate_left_seconds", help, ["chain"], rows);
    }
}

/// A certificate that this node uses.
struct InUse {
    chain: Chain,
    role: CertificateRole,
    subject: String,
    validity: Validity,
}

impl InUse {
    fn new(chain: Chain, ChainCertificate { role, subject, validity, .. }: ChainCertificate) -> Self {
        Self { chain, role, subject, validity }
    }

    fn name(&self) -> String {
        let purpose = match self.chain {
            Chain::Cluster => "",
            Chain::Https => " for HTTPS",
            Chain::Services => " for services",
        };
        match self.role {
            CertificateRole::Own => format!("certificate{purpose}"),
            _ => format!("certificate of the authority {}{purpose}", self.subject),
        }
    }

    const fn remedy(&self) -> &'static str {
        match (self.chain, self.role) {
            (Chain::Https, _) => "replace it in https.cert; the node reads it within 10 s",
            (Chain::Services, _) => "replace it in services.https_certs; the node reads it within 10 s",
            (_, CertificateRole::Own) => "issue another one: tiebeam ca issue; the node reads it within 10 s",
            (_, CertificateRole::Intermediate) => "replace it in tls.cert; the node reads it within 10 s",
            _ => "replace it in tls.ca, or remove it if no node needs it; the node reads the file within 10 s",
        }
    }

    fn problem(&self, node: &str, now_ms: i64) -> Option<ClusterProblem> {
        let left = self.validity.left(now_ms);
        let share = left.div_duration_f64(self.validity.span());
        let state = match (self.chain, self.role) {
            _ if left.is_zero() => "has expired".to_owned(),
            _ if share >= LEFT_SHARE_MIN => return None,
            (Chain::Cluster, CertificateRole::Own) => format!("has {:.0} % of its life left", share * 100.0),
            // A fifth of an authority's life may be years.
            _ if left >= WARN_MAX => return None,
            _ => format!("expires in {}", format_remaining(left)),
        };
        let object = format!("{node}/{}/{}", self.chain.label(), self.subject);
        Some(EXPIRING.of(object, format!("on {node}, the {} {state}", self.name()), self.remedy()))
    }
}

/// Writes the warnings about one chain to the log.
#[derive(Default)]
pub(crate) struct ExpiryLog(Vec<Expiry>);

impl ExpiryLog {
    /// Logs the warnings that are due.
    pub(crate) fn warn(&mut self, chain: Chain, certificates: Vec<ChainCertificate>) {
        self.0.resize_with(certificates.len(), Expiry::default);
        for (expiry, certificate) in self.0.iter_mut().zip(certificates) {
            if !expiry.is_due(tiebeam_world::now(), certificate.validity, wall_clock_ms()) {
                continue;
            }
            let left = certificate.validity.left(wall_clock_ms());
            let name = InUse::new(chain, certificate).name();
            if left.is_zero() {
                tracing::error!("{name} has expired, and peers refuse this node; replace it, no restart is needed");
            } else {
                tracing::warn!(left = %format_remaining(left), "{name} expires soon; replace it, no restart is needed");
            }
        }
    }
}

/// Decides when to warn about a certificate's expiry.
#[derive(Default)]
struct Expiry {
    warned: Option<Instant>,
}

impl Expiry {
    /// Returns whether to warn now: once a day in the last quarter of the certificate's lifetime, and once an hour on
    /// the last day.
    fn is_due(&mut self, now: Instant, validity: Validity, wall_ms: i64) -> bool {
        let left = validity.left(wall_ms);
        if left >= WARN_MAX.min(validity.span() / 4) {
            self.warned = None;
            return false;
        }
        let pause = if left < DAY { DAY / 24 } else { DAY };
        let due = self.warned.is_none_or(|warned| now.since(warned) >= pause);
        if due {
            self.warned = Some(now);
        }
        due
    }
}

pub(crate) fn format_remaining(left: Duration) -> String {
    match (left.as_secs() / DAY.as_secs(), left.as_secs() / 3600) {
        (0, hours) => format!("{hours} h"),
        (days, _) => format!("{days} d"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_certificate_of_a_chain_is_a_problem_near_its_end() {
        use CertificateRole::{Intermediate, Own, Trusted};
        let day_ms = 86_400_000;
        for (chain, role, day, expected) in [
            (Chain::Cluster, Own, 790, None),
            (Chain::Cluster, Own, 900, Some("has 10 % of its life left")),
            (Chain::Cluster, Intermediate, 900, None),
            (Chain::Cluster, Intermediate, 980, Some("of the authority CN=a expires in 20 d")),
            (Chain::Cluster, Trusted, 1001, Some("of the authority CN=a has expired")),
            (Chain::Https, Own, 999, Some("for HTTPS expires in 1 d")),
        ] {
            let validity = Validity { from_ms: 0, until_ms: 1000 * day_ms };
            let problem = InUse { chain, role, subject: "CN=a".to_owned(), validity }.problem("core-1", day * day_ms);
            let expected = expected.map(|rest| format!("on core-1, the certificate {rest}"));
            assert_eq!(problem.map(|problem| problem.what), expected);
        }
    }

    /// Returns the hours at which a certificate with this lifetime causes a warning.
    fn warnings(span_days: u64, from_hour: u64, to_hour: u64) -> Vec<u64> {
        let hour_ms = 3_600_000;
        let validity = Validity { from_ms: 0, until_ms: i64::try_from(span_days).unwrap() * 24 * hour_ms };
        let mut expiry = Expiry::default();
        let at = |hour: u64| Instant { nanos: hour * 3_600_000_000_000 };
        (from_hour..to_hour)
            .filter(|hour| expiry.is_due(at(*hour), validity, i64::try_from(*hour).unwrap() * hour_ms))
            .collect()
    }

    #[test]
    fn one_year_certificate_causes_daily_warnings_in_its_last_month() {
        let day = 24;
        assert_eq!(warnings(365, 330 * day, 338 * day), [335 * day + 1, 336 * day + 1, 337 * day + 1]);
    }

    #[test]
    fn one_week_certificate_causes_warnings_in_its_last_quarter_and_hourly_on_its_last_day() {
        let warned = warnings(7, 0, 7 * 24 + 3);
        assert_eq!(warned[0], 127, "42 h are a quarter");
        assert_eq!(warned[1..5], [145, 146, 147, 148], "hourly once less than a day is left");
        assert_eq!(warned.last(), Some(&170), "warnings continue after the expiry");
    }

    #[test]
    fn new_certificate_silences_the_warning() {
        let mut expiry = Expiry::default();
        let at = Instant { nanos: 0 };
        let old = Validity { from_ms: 0, until_ms: 1000 };
        assert!(expiry.is_due(at, old, 900));
        assert!(!expiry.is_due(at, Validity { from_ms: 0, until_ms: 100_000 }, 900));
        assert!(expiry.is_due(at, old, 900), "the next expiring certificate causes a warning at once");
    }
}
