//! Elects the one operator that works, without writing while nothing changes.
//!
//! A Lease names the leader's pod. The leader reads it again and again, and works only for [`VALIDITY`] after it began
//! a read that showed its name. Another operator writes its own name when that pod is gone or unready, and then waits
//! for longer than that. So two never work at once, even if the first is only cut off.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ObjectMeta, PostParams};
use tiebeam_wire::Instant;
use tiebeam_world::{now, sleep, timeout};

use crate::error::{Error, Result};

const LEASE: &str = "tiebeam-operator";
const READ_INTERVAL: Duration = Duration::from_secs(2);
const VALIDITY: Duration = Duration::from_secs(10);
/// Added to [`VALIDITY`], for clocks of different speed and for requests that are under way.
const MARGIN: Duration = Duration::from_secs(2);

/// One operator's part in the election.
pub(crate) struct Election {
    leases: Api<Lease>,
    pods: Api<Pod>,
    /// The name of this operator's pod.
    identity: String,
}

impl Election {
    /// Takes part in the election of the client's namespace.
    pub(crate) fn new(client: kube::Client, identity: String) -> Self {
        Self { leases: Api::default_namespaced(client.clone()), pods: Api::default_namespaced(client), identity }
    }

    /// Waits until this operator leads. Returns when it began the read that showed it.
    pub(crate) async fn win(&self) -> Instant {
        loop {
            let claim_and_confirm = async {
                let has_claimed = self.campaign().await?;
                let begun = now();
                Ok::<_, Error>((has_claimed && self.holds_lease().await? && now() < begun + VALIDITY).then_some(begun))
            };
            match timeout(2 * VALIDITY + MARGIN, claim_and_confirm).await {
                Ok(Ok(Some(confirmed))) => return confirmed,
                Ok(Ok(None)) => {}
                Ok(Err(error)) => tracing::warn!(%error, "leader can't be elected, trying again"),
                Err(_) => tracing::warn!("Kubernetes doesn't answer, trying again"),
            }
            sleep(READ_INTERVAL).await;
        }
    }

    /// Writes this operator's name into the lease, and waits until no predecessor works. Returns false if another
    /// leads.
    async fn campaign(&self) -> Result<bool> {
        // The others would take the lease from a pod that isn't ready yet.
        if self.pods.get_opt(&self.identity).await?.is_some_and(|pod| !is_ready(&pod)) {
            return Ok(false);
        }

        let Some(mut lease) = self.leases.get_opt(LEASE).await? else {
            let metadata = ObjectMeta { name: Some(LEASE.to_owned()), ..ObjectMeta::default() };
            self.leases.create(&PostParams::default(), &Lease { metadata, spec: Some(self.claim()) }).await?;
            // The lease of a leader that still works may have been deleted.
            tracing::debug!("created the lease, and waits until no former leader can work");
            sleep(VALIDITY + MARGIN).await;
            return Ok(true);
        };

        let holder = holder(&lease).map(str::to_owned);
        if let Some(holder) = holder.as_ref().filter(|holder| **holder != self.identity)
            && self.pods.get_opt(holder).await?.is_some_and(|pod| is_ready(&pod))
        {
            return Ok(false);
        }

        if holder.as_ref() != Some(&self.identity) {
            tracing::debug!(?holder, "taking the lease, which no ready pod holds");
            lease.spec = Some(self.claim());
            self.leases.replace(LEASE, &PostParams::default(), &lease).await?;
        }
        // With its own name in the lease, this may be a restart in the middle of that wait.
        if holder.is_some() {
            sleep(VALIDITY + MARGIN).await;
        }
        Ok(true)
    }

    fn claim(&self) -> LeaseSpec {
        LeaseSpec { holder_identity: Some(self.identity.clone()), ..LeaseSpec::default() }
    }

    async fn holds_lease(&self) -> Result<bool> {
        Ok(self.leases.get_opt(LEASE).await?.is_some_and(|lease| holder(&lease) == Some(&self.identity)))
    }

    /// Returns when this operator may no longer work.
    pub(crate) async fn lost(&self, confirmed: Instant) {
        let mut valid_until = confirmed + VALIDITY;
        loop {
            let confirm = async {
                loop {
                    let begun = now();
                    match self.holds_lease().await {
                        Ok(holds) => break holds.then_some(begun),
                        Err(error) => tracing::warn!(%error, "leadership can't be confirmed"),
                    }
                    sleep(READ_INTERVAL).await;
                }
            };
            let Ok(Some(confirmed)) = timeout(valid_until.since(now()), confirm).await else { return };
            valid_until = confirmed + VALIDITY;
            sleep(READ_INTERVAL.min(valid_until.since(now()))).await;
        }
    }

    /// Lets the next operator begin at once. This one must have stopped its work.
    pub(crate) async fn resign(&self) -> Result<()> {
        let lease = self.leases.get_opt(LEASE).await?;
        if let Some(lease) = lease.filter(|lease| holder(lease) == Some(&self.identity)) {
            self.leases.replace(LEASE, &PostParams::default(), &Lease { spec: None, ..lease }).await?;
        }
        Ok(())
    }
}

fn holder(lease: &Lease) -> Option<&str> {
    lease.spec.as_ref()?.holder_identity.as_deref()
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
