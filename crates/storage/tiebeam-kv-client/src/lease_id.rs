use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The shortest TTL: a failover takes about as long.
pub const LEASE_MIN: Duration = Duration::from_secs(1);
/// The longest TTL: one day. The store refuses to grant a longer one.
pub const LEASE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The largest number of leases in a store. Further ones are refused.
pub const LEASES_MAX: usize = 500_000;

/// Identifies a lease. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId(pub u64);

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
