//! What a node reports about itself: the version of its program, its zone, readiness and load. Use it for selection
//! and display; it isn't verified.
//!
//! A replicated registry distributes it, so that edges without a direct connection see it as well. Entries of
//! unreachable nodes are hidden. An entry has less than 300 bytes, and loads are rounded so that they change rarely.

pub(crate) mod published;

use tokio::sync::watch;

/// The maximum size of a program's version in bytes; longer text is truncated.
pub const VERSION_BYTES_MAX: usize = 32;

/// The maximum size of a zone in bytes; longer text is truncated.
pub const ZONE_BYTES_MAX: usize = 64;

/// The maximum size of the reason why a node isn't ready in bytes; longer text is truncated.
pub const NOT_READY_REASON_BYTES_MAX: usize = 100;

/// The highest load that a node reports, in percent.
pub const LOAD_PERCENT_MAX: u32 = 1_000;

/// Describes a node by what it reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeInfo {
    /// The version of its program. Empty if it has none, or nothing was received yet.
    pub version: String,
    /// Its zone. Empty if it has none.
    pub zone: String,
    /// Whether it is ready for work.
    pub readiness: Readiness,
    /// Its load in percent of its capacity, rounded to tens. Above 100 if work queues.
    pub load_percent: u32,
}

/// Indicates whether a node is ready for work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Readiness {
    /// Nothing was received from the node yet.
    #[default]
    Unknown,
    /// The node is ready.
    Ready,
    /// The node isn't ready, for this reason.
    NotReady(String),
}

/// The information that the program has set for this node.
#[derive(Debug)]
pub(crate) struct LocalNodeInfo(watch::Sender<NodeInfo>);

impl LocalNodeInfo {
    pub(crate) fn new(version: &str, zone: &str) -> Self {
        let version = truncate(version, VERSION_BYTES_MAX);
        let zone = truncate(zone, ZONE_BYTES_MAX);
        // A node is ready unless the program says otherwise.
        Self(watch::Sender::new(NodeInfo { version, zone, readiness: Readiness::Ready, load_percent: 0 }))
    }

    pub(crate) fn set_readiness(&self, readiness: Readiness) {
        let readiness = match readiness {
            Readiness::NotReady(why) => Readiness::NotReady(truncate(&why, NOT_READY_REASON_BYTES_MAX)),
            other => other,
        };
        self.0.send_if_modified(|info| std::mem::replace(&mut info.readiness, readiness.clone()) != readiness);
    }

    pub(crate) fn load_percent(&self) -> u32 {
        self.0.borrow().load_percent
    }

    pub(crate) fn set_load(&self, percent: u32) {
        self.0.send_if_modified(|info| {
            let rounded = round_load(info.load_percent, percent);
            std::mem::replace(&mut info.load_percent, rounded) != rounded
        });
    }
}

/// Rounds a load to tens, but keeps the published value while the load is still close to it. Otherwise a load around
/// 15 would alternate between 10 and 20.
fn round_load(published: u32, percent: u32) -> u32 {
    let percent = percent.min(LOAD_PERCENT_MAX);
    if published.abs_diff(percent) <= LOAD_CHANGE_MIN { published } else { (percent + 5) / 10 * 10 }
}

/// By how much a load must differ from the published value to replace it, in percent.
const LOAD_CHANGE_MIN: u32 = 7;

/// Returns the beginning of a text, without splitting a character.
pub(crate) fn truncate(text: &str, bytes_max: usize) -> String {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_is_rounded_to_tens_and_small_changes_are_ignored() {
        let mut published = 0;
        let reported: Vec<u32> = [3, 7, 8, 15, 16, 14, 17, 18, 12, 60, 5_000]
            .into_iter()
            .map(|percent| {
                published = round_load(published, percent);
                published
            })
            .collect();
        assert_eq!(reported, [0, 0, 10, 10, 10, 10, 10, 20, 10, 60, 1_000]);
    }
}
