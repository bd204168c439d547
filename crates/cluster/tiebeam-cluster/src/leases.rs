//! Leases that a majority of the voters grants without writing to disk. Singletons
//! and virtual actors depend on them.
//!
//! ```
//! # use std::time::Duration;
//! # use tiebeam_cluster::Cluster;
//! # use tiebeam_cluster::leases::LeaseError;
//! # async fn example(cluster: &Cluster) -> Result<(), LeaseError> {
//! let lease = cluster.leases().acquire("nightly report", Duration::from_secs(10)).await?;
//! while lease.is_held() {
//! // Every write elsewhere carries `lease.fence()`, and is refused there after one with a higher fence.
//! #   break;
//! }
//! lease.release();
//! # Ok(())
//! # }
//! ```
//!
//! **Mutual exclusion.** A voter grants a resource to one holder for
//! `cluster.lease_ms`. It measures that time with its own monotonic clock and counts
//! only time that it has observed to pass. A holder measures from before it sent its request, and counts three
//! sixteenths less: one sixteenth for clocks that run at different rates or jump, two for work in progress when the
//! lease ends. So no two nodes rely on the same resource at the same time, however messages are lost, repeated or
//! delayed and nodes are paused or restarted, as long as
//!
//! - no clock gains more than a sixteenth on another one within a lease;
//! - all nodes know the same voters, and any majorities of two successive sets of voters overlap. This holds if one
//!   node is added or removed at a time, and a majority has learned of each change before the next. A node that
//!   restarts receives the latest set that it knew.
//!
//! A holder that was paused finds that its lease has ended when it checks, which it must do before each action. Fences
//! protect actions that it doesn't check, or that take longer than an eighth of a lease.
//!
//! **Fences grow.** Each new lease of a resource has a higher fence than the one before. A fence is derived from the
//! wall clock and the responses of voters; a restarted voter asks the others for theirs. If so many voters restart
//! that no majority remembers, or a majority can't be reached for 10 s, only wall clocks decide: then the fence is
//! higher unless the new holder's clock is behind.
//!
//! **Time.** While a majority is connected, a released resource is available at once, and the resource of a dead
//! holder after at most one lease time plus a short retry delay. A voter grants no new leases for one lease time after
//! it has started or has learned of new voters. Leases are renewed four times per lease time; all leases of a node
//! share one request to each voter.
//!
//! **Limits.** A node can request 16,384 resources at once. A voter remembers 65,536 and forgets those that nobody
//! holds. Names have up to 255 bytes. Beyond these limits, acquiring is refused or waits.
//!
//! A resource isn't kept for its holder across a restart, and waiting isn't fair.
//!
//! Further reading: "PaxosLease: Diskless Paxos for Leases" (Trencseni, Gazso, Reinhardt, 2012); "How to do
//! distributed locking" (Kleppmann, 2016) for fences.
#![doc = include_str!("leases.md")]

pub use tiebeam_placement::leases::{Fence, Lease, LeaseError, Leases};
