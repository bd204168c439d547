//! Sends clients to the other brokers while this node can't serve.
//!
//! Clients react to Kafka's error codes in different ways, but all ask for metadata and for their coordinator after a
//! connection has closed. So the broker closes its connections, and names the other brokers in both answers.
//!
//! The others may be down, or unable to serve as well. Members that come back then find their group still here, and go
//! on reading the partitions that work.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::broker::Broker;

/// The time in which the other brokers learn of a withdrawal. Before that, they would send the clients back.
const SPREAD_TIME: Duration = Duration::from_millis(500);

/// How long the members of groups are only sent elsewhere. It is half of Kafka's shortest session timeout.
const SEARCH_TIME: Duration = Duration::from_secs(3);

/// The time within which all brokers notice an outage of the whole cluster.
const NOTICE_TIME: Duration = Duration::from_secs(10);

impl Broker {
    /// Returns whether this broker coordinates `group` although it has withdrawn, because it sees no broker that
    /// serves. Without the keys no other one could load the group, and this one accepts no offsets and no new members.
    pub(crate) fn is_last_resort(&self, group: &str) -> bool {
        self.brokers.withdrawn_for().is_some_and(|time| time >= SEARCH_TIME)
            && self.brokers.others().is_empty()
            && self.coordinator.has_members(group)
    }

    /// Returns whether it is too early to tell that another broker takes over the groups of this one.
    pub(crate) fn has_just_withdrawn(&self) -> bool {
        self.brokers.withdrawn_for().is_some_and(|time| time < NOTICE_TIME)
    }
}

/// Takes a broker out of service, and puts it back. Cheap to clone.
#[derive(Clone)]
pub struct Withdrawal(pub(crate) Arc<Broker>);

impl Withdrawal {
    /// Removes the broker from the metadata of the others, and then closes its connections. The only broker of a
    /// cluster keeps its clients.
    pub async fn begin(&self) {
        let Broker { brokers, is_stopping, disconnects, .. } = &*self.0;
        brokers.withdraw();
        tiebeam_world::sleep(SPREAD_TIME).await;
        // A listener that stops still finishes its answers.
        if brokers.is_withdrawn() && !*is_stopping.borrow() {
            tracing::warn!("node can't serve, so Kafka's clients are sent to the other brokers");
            disconnects.send_replace(());
        }
    }

    /// Offers the broker to clients again.
    pub fn end(&self) {
        if !*self.0.is_stopping.borrow() {
            self.0.brokers.register();
        }
    }
}

impl fmt::Debug for Withdrawal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Withdrawal").finish_non_exhaustive()
    }
}
