use std::fmt;
use std::ops::Deref;
use std::str::FromStr;
use std::time::Duration;

use tiebeam_wire::GroupId;

use crate::Offset;
use crate::batch::Record;
use crate::partition::Lease;

/// A record that a worker has leased. Its key, value, headers and offset are those of [`Record`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    /// The record. A dead letter that was sent again has its original offset and headers.
    pub record: Record,
    /// The partition that holds the record. Partition and offset are the same in every delivery of a job.
    pub partition: u32,
    /// Identifies the job in every delivery, also after a restore; see
    /// [`Topics::idempotency_key`](crate::Topics::idempotency_key).
    pub idempotency_key: String,
    /// How often the job was taken, including this time.
    pub deliveries: u32,
    /// The proof of this delivery, with which the lease is extended or ended.
    pub receipt: Receipt,
    /// The length of the lease.
    pub lease: Duration,
}

/// Identifies one delivery of a job. Its text may be passed to another process, which then settles the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Receipt {
    pub(super) group: GroupId,
    pub(super) lease: Lease,
}

/// Text that is not a valid [`Receipt`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a receipt; hint: pass the receipt of a job as it came")]
pub struct InvalidReceipt(String);

impl Deref for Job {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:016x}", self.group.0, self.lease.offset, self.lease.id)
    }
}

impl FromStr for Receipt {
    type Err = InvalidReceipt;

    fn from_str(text: &str) -> Result<Self, InvalidReceipt> {
        let parse = || {
            let (group, rest) = text.split_once('-')?;
            let (offset, id) = rest.split_once('-').filter(|(_, id)| id.len() == 16)?;
            let lease = Lease { offset: Offset::new(offset.parse().ok()?)?, id: u64::from_str_radix(id, 16).ok()? };
            Some(Self { group: GroupId(group.parse().ok()?), lease })
        };
        parse().ok_or_else(|| InvalidReceipt(text.chars().take(100).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipt_round_trips_and_one_that_is_cut_is_refused() {
        let text = "17-4-00000000000000ff";
        assert_eq!(text.parse::<Receipt>().unwrap().to_string(), text);
        for refused in ["", "17-4", "17-4-00000000000000f", "17--4-00000000000000ff", "x-4-00000000000000ff"] {
            assert_eq!(refused.parse::<Receipt>(), Err(InvalidReceipt(refused.to_owned())));
        }
    }
}
