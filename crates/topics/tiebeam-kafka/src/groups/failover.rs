//! Lets groups outlive their coordinator: loads a group for its first request, and stores it before each answer.
//!
//! Brokers choose the coordinator by the brokers that they can reach, so two may take themselves for it. The keys of
//! the group decide. A broker asks them before it refuses a member or accepts its offsets, and learns it from each
//! write.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use kafka_protocol::ResponseError;
use tiebeam_kafka_groups::Group;
use tiebeam_wire::ClusterVersion;

use crate::broker::Broker;
use crate::coordinator::HostedGroup;
use crate::coordinator::store::{self, Head, StoreError, StoredGroup};

/// How long a request waits for the keys. Its client then looks for the coordinator again.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often groups are checked for changes that no request has caused, and for another coordinator.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How many groups are stored at the same time in the background.
const WRITES_AT_ONCE: usize = 16;

/// Stores the ends of sessions, and drops groups that are unused or have another coordinator. Never returns.
pub(crate) async fn maintain_groups(broker: Arc<Broker>) {
    loop {
        tiebeam_world::tick(CHECK_INTERVAL).await;

        let are_stored = broker.stores_groups();
        let maintain = async |hosted: Arc<HostedGroup>| match broker.check_coordinator(hosted.name()) {
            Err(_) if broker.has_just_withdrawn() => {}
            Err(_) if are_stored => {
                tracing::debug!(group = hosted.name(), "dropping a group from memory: another broker coordinates it");
                hosted.close();
            }
            // After an error, the next round tries again.
            _ => _ = broker.store_group(&hosted).await,
        };
        stream::iter(broker.coordinator.hosted()).for_each_concurrent(WRITES_AT_ONCE, maintain).await;

        let is_safe = |hosted: &HostedGroup| !are_stored || hosted.unstored_change().is_none();
        broker.coordinator.release(|hosted| hosted.view(Group::is_unused) == Ok(true) && is_safe(hosted));
    }
}

impl Broker {
    /// Returns whether groups have keys. Brokers of earlier versions would not keep them up to date.
    pub(crate) fn stores_groups(&self) -> bool {
        self.brokers.cluster_version() >= ClusterVersion::V3
    }

    /// Returns a group that this broker coordinates. It is empty if it doesn't exist.
    pub(crate) async fn load_group(&self, name: &str) -> Result<Arc<HostedGroup>, ResponseError> {
        self.check_group(name)?;
        let hosted = self.coordinator.host(name)?;
        if hosted.is_loaded() {
            return Ok(hosted);
        }

        let load = async {
            let mut stored = hosted.stored.lock().await;
            if stored.is_none() {
                let mut keys = StoredGroup::absent(name);
                let found = if self.stores_groups() { keys.read(&self.kv).await } else { Ok(None) };
                hosted.load(found.map_err(|error| failed(&hosted, &error))?)?;
                *stored = Some(keys);
            }
            Ok(())
        };
        in_time(load).await.map(|()| hosted)
    }

    /// Calls `action` with a group, and returns its result when the group is stored.
    pub(crate) async fn with_group<T>(
        &self,
        name: &str,
        action: impl FnOnce(&mut Group) -> Result<T, ResponseError>,
    ) -> Result<T, ResponseError> {
        let hosted = self.load_group(name).await?;
        let result = hosted.change(action);
        self.before_answer(&hosted, result.as_ref().err()).await.and(result)
    }

    /// Waits until a member may learn the present state of its group, or this `refusal`.
    pub(super) async fn before_answer(
        &self,
        hosted: &HostedGroup,
        refusal: Option<&ResponseError>,
    ) -> Result<(), ResponseError> {
        match refusal {
            None | Some(ResponseError::RebalanceInProgress | ResponseError::MemberIdRequired) => {
                self.store_group(hosted).await
            }
            // The member may come from a later coordinator, and would lose its partitions for nothing.
            Some(_) => self.confirm_group(hosted).await,
        }
    }

    /// Waits until all changes of a group so far are stored.
    pub(super) async fn store_group(&self, hosted: &HostedGroup) -> Result<(), ResponseError> {
        let Some(needed) = hosted.unstored_change().filter(|_| self.stores_groups()) else {
            // A group that was closed meanwhile has lost its changes.
            return hosted.view(|_| ());
        };

        let write = async {
            let mut stored = hosted.stored.lock().await;
            if let (Some(keys), Some((snapshot, change))) = (stored.as_mut(), hosted.snapshot(needed)?) {
                keys.write(&self.kv, snapshot).await.map_err(|error| failed(hosted, &error))?;
                hosted.note_stored(change);
            }
            Ok(())
        };
        in_time(write).await
    }

    /// Stores a group, and makes sure that no other broker has taken it over.
    pub(crate) async fn confirm_group(&self, hosted: &HostedGroup) -> Result<(), ResponseError> {
        self.store_group(hosted).await?;
        let confirm = async {
            let keys = hosted.stored.lock().await.clone();
            if let Some(keys) = keys.filter(|_| self.stores_groups()) {
                keys.confirm(&self.kv).await.map_err(|error| failed(hosted, &error))?;
            }
            hosted.view(|_| ())
        };
        in_time(confirm).await
    }

    /// Deletes the keys of a group after `prepare` has succeeded. No member joins and no offset is accepted meanwhile.
    pub(crate) async fn delete_stored_group(
        &self,
        hosted: &HostedGroup,
        prepare: impl Future<Output = Result<(), ResponseError>>,
    ) -> Result<(), ResponseError> {
        self.confirm_group(hosted).await?;
        let mut stored = hosted.stored.lock().await;
        if hosted.view(Group::has_members)? {
            return Err(ResponseError::NonEmptyGroup);
        }

        prepare.await?;
        let deleted = match stored.as_mut().filter(|_| self.stores_groups()) {
            Some(keys) => keys.delete(&self.kv).await.map_err(|error| failed(hosted, &error)),
            None => Ok(()),
        };
        hosted.close();
        deleted
    }

    /// Returns the stored groups that this broker coordinates.
    pub(crate) async fn stored_groups(&self) -> Result<Vec<(String, Head)>, ResponseError> {
        let mut heads = store::heads(&self.kv).await.map_err(|error| {
            tracing::warn!(%error, "groups of Kafka's clients can't be listed");
            ResponseError::CoordinatorLoadInProgress
        })?;
        heads.retain(|(name, _)| self.check_coordinator(name).is_ok());
        Ok(heads)
    }
}

async fn in_time(work: impl Future<Output = Result<(), ResponseError>>) -> Result<(), ResponseError> {
    tiebeam_world::timeout(STORE_TIMEOUT, Box::pin(work)).await.unwrap_or_else(|_| {
        tracing::debug!(waited = ?STORE_TIMEOUT, "keys of a group don't answer, so its client tries again");
        Err(ResponseError::CoordinatorNotAvailable)
    })
}

/// Handles an error of the keys, and returns the code for the client.
fn failed(hosted: &HostedGroup, error: &StoreError) -> ResponseError {
    let group = hosted.name();
    if let StoreError::Superseded = error {
        tracing::info!(group, "group of Kafka's clients has had another coordinator; it is loaded again if needed");
        hosted.close();
        return ResponseError::NotCoordinator;
    }
    tracing::warn!(group, %error, "group of Kafka's clients can't be read or written; its members try again");
    ResponseError::CoordinatorNotAvailable
}
