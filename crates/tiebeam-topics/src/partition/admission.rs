//! Decides on the leader whether a client's command may enter the log.

use bytes::Bytes;
use tiebeam_wire::ClusterVersion;

use super::Partition;
use super::command::{self, Arrival, Command, appended_batch};

/// Checks `command` in a cluster of `version`. The error is the reply for the client.
pub(super) fn check(partition: &Partition, command: &Bytes, version: ClusterVersion) -> Result<(), Bytes> {
    let is_known = appended_batch(command).is_some()
        || command::decode::<Command>(command).is_ok()
        || (version >= ClusterVersion::V3
            && (command.first() == Some(&command::APPEND_ALL) || Arrival::decode(command).is_some()));
    // The sender can't decode an empty reply, so it never mistakes it for a result.
    if is_known { super::full::check(partition, command) } else { Err(Bytes::new()) }
}
