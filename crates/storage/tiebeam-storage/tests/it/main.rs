//! Tests the guarantees of the log and the snapshots on disks with injected faults.

mod blobs;
mod damage;
mod failure;
mod guarded;
mod hang;
mod model;
mod moments;
mod power;
mod real;
mod segments;
mod several_logs;
mod slow_blobs;
mod snapshots;
mod support;
