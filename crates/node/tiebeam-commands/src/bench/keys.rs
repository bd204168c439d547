//! Measures writes and linearizable reads of keys.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use tiebeam_api::operations::{GetKey, GrantLease, PutKey, RevokeLease};

use super::load::{Load, Moved};
use super::value;
use crate::arguments::milliseconds;
use crate::http::Node;
use crate::output::warn;

/// By how much the lease outlasts the measurement. Its end deletes the keys of a command that was killed.
const LEASE_MARGIN: Duration = Duration::from_mins(5);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The size of each value, at most 1MiB: a number of bytes, or a number with KB, MB, KiB or MiB.
    #[arg(long, default_value = "100", value_parser = value::size)]
    size: usize,
}

pub(super) async fn measure(node: &Node, name: &str, args: &Args, load: &mut Load) -> Result<()> {
    let lease = node.ask(GrantLease::new(milliseconds(2 * load.duration() + LEASE_MARGIN))).await?.lease;
    let measured = write_and_read(node, (name, lease), args.size, load).await;
    if let Err(error) = node.ask(RevokeLease::new(lease)).await {
        warn(&format!("the keys below {name}/ stay until their lease ends: {error}"));
    }
    measured
}

/// Each caller has one key, so that the size of the store doesn't depend on its speed.
async fn write_and_read(node: &Node, (name, lease): (&str, u64), size: usize, load: &mut Load) -> Result<()> {
    let value = value::text(size);
    let moved = Some(Moved::new(1, size));
    let bytes = Bytes::from(value.clone());
    let put = async |caller: u32| {
        node.ask(PutKey::new(format!("{name}/{caller}"), bytes.clone()).lease(lease)).await.map(|_| moved)
    };
    // This opens the connections, and ends the command at once if it lacks a right.
    try_join_all((0..load.callers()).map(&put)).await?;
    load.measure("put", put).await;
    let get = async |caller: u32| {
        let read = node.ask(GetKey::new(format!("{name}/{caller}"))).await?;
        ensure!(read.value.as_ref() == Some(&value), "key {name}/{caller} has another value than was written");
        Ok(moved)
    };
    load.measure("get", get).await;
    Ok(())
}
