//! The request by which a node searches one replica of a topic of events.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_api::EventOrder;

use crate::filter::Filter;
use crate::topics::Source;

/// The version of the encoding of [`Search`] and [`Found`].
pub(crate) const VERSION: u8 = 1;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Search {
    pub(crate) source: Source,
    pub(crate) filter: Filter,
    pub(crate) offsets: Range<u64>,
    pub(crate) order: EventOrder,
    /// The most events to return.
    pub(crate) limit: usize,
    /// The replica waits up to `wait_ms` for its end to reach `awaited_end`.
    pub(crate) awaited_end: u64,
    pub(crate) wait_ms: u64,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Found {
    /// The matching records with their offsets, in the order of the search.
    pub(crate) events: Vec<(u64, Bytes)>,
    /// The offsets of the replica that weren't searched, because a limit was reached.
    pub(crate) rest: Range<u64>,
    /// The offsets that the replica has.
    pub(crate) extent: Range<u64>,
    /// The reason why the topic takes no new events, such as a full disk.
    pub(crate) refusal: Option<String>,
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    /// Nodes send these bytes to each other.
    #[test]
    fn messages_match_golden_bytes() {
        let filter = Filter { since_ms: Some(1), kind: Some("k".into()), trace: Some("t".into()), ..Filter::default() };
        let source = Source::User;
        let order = EventOrder::Oldest;
        let search = Search { source, filter, offsets: 2..3, order, limit: 4, awaited_end: 5, wait_ms: 6 };
        assert_eq!(
            codec::encode(VERSION, &search),
            b"\x01\x01\x01\x02\0\x01\x01k\0\0\x01\x01t\x02\x03\x01\x04\x05\x06"
        );
        let found = Found { events: vec![(7, "{}".into())], rest: 1..2, extent: 3..4, refusal: Some("r".into()) };
        assert_eq!(codec::encode(VERSION, &found), b"\x01\x01\x07\x02{}\x01\x02\x03\x04\x01\x01r");
    }
}
