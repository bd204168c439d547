//! Groups of three replicas in one process: real logs on disk, requests over an in-memory mesh that can be cut.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod cluster;
mod copied_disk;
mod exclusion;
mod external;
mod failover;
mod force;
mod founding;
mod full_disk;
mod hibernate;
mod join_point;
mod membership;
mod offline_group;
mod outdated_disk;
mod peek;
mod quiesce;
mod recovery;
mod remove;
mod restored_snapshot;
mod second_founding;
mod slow_links;
mod snapshot;
mod stalled_disk;
mod stored;
mod threads;
mod unknown_command;
mod wait;
