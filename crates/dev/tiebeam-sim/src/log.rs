//! The log of a run. It keeps the latest entries, and a hash of all entries.

use std::collections::VecDeque;
use std::fmt;

use tiebeam_wire::NodeId;

use crate::network::Delivery;

/// The number of datagrams that are kept, and the number of messages. Older ones only count in the hash.
pub const ENTRIES_MAX: usize = 200_000;

/// An event of the simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The node sent a datagram.
    Sent {
        /// The node to which it is addressed.
        to: NodeId,
        /// The length of its contents.
        bytes: usize,
        /// The CRC-32C of its contents, through which they count in the log's hash.
        sum: u32,
        /// What happens to it.
        delivery: Delivery,
    },
    /// The node received a datagram.
    Arrived {
        /// The node that sent it.
        from: NodeId,
        /// The length of its contents.
        bytes: usize,
        /// The CRC-32C of its contents, the same as in the entry of the sender.
        sum: u32,
    },
    /// A message.
    Text(String),
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The time in nanoseconds since the start of the simulation.
    pub at: u64,
    /// The node; 0 for the simulation itself.
    pub node: NodeId,
    /// What the node sent, received or reported.
    pub event: Event,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.at / 1_000_000_000;
        let micros = self.at % 1_000_000_000 / 1000;
        write!(f, "{seconds:4}.{micros:06} {:>4} ", self.node.to_string())?;

        match &self.event {
            Event::Sent { to, bytes, sum, delivery } => {
                write!(f, "sends {bytes} bytes ({sum:08x}) to {to}: ")?;
                let after_us = |at: &u64| at.saturating_sub(self.at) / 1000;
                match delivery {
                    Delivery::Arrives(at) => write!(f, "arrives after {} us", after_us(at)),
                    Delivery::ArrivesTwice(a, b) => {
                        write!(f, "arrives after {} us and {} us", after_us(a), after_us(b))
                    }
                    Delivery::Lost => f.write_str("lost"),
                    Delivery::Cut => f.write_str("cut"),
                    Delivery::TooLong => f.write_str("too long"),
                    Delivery::Overflow => f.write_str("the buffer is full"),
                }
            }
            Event::Arrived { from, bytes, sum } => write!(f, "receives {bytes} bytes ({sum:08x}) from {from}"),
            Event::Text(text) => f.write_str(text),
        }
    }
}

/// The log of one run.
#[derive(Debug)]
pub struct Log {
    /// Each entry with its position. Datagrams are far more, and would displace the messages that explain a failure.
    datagrams: VecDeque<(u64, Entry)>,
    messages: VecDeque<(u64, Entry)>,
    hash: u64,
    count: u64,
}

impl Default for Log {
    fn default() -> Self {
        Self { datagrams: VecDeque::new(), messages: VecDeque::new(), hash: 0xcbf2_9ce4_8422_2325, count: 0 }
    }
}

impl Log {
    /// Adds an entry.
    pub fn push(&mut self, entry: Entry) {
        self.mix(entry.at);
        self.mix(entry.node.0);
        match &entry.event {
            Event::Sent { to, bytes, sum, delivery } => {
                let delivery = match delivery {
                    Delivery::Arrives(at) => *at,
                    Delivery::ArrivesTwice(a, b) => a.wrapping_mul(31) ^ b,
                    Delivery::Lost => 1,
                    Delivery::Cut => 2,
                    Delivery::TooLong => 3,
                    Delivery::Overflow => 4,
                };
                for word in [1, to.0, *bytes as u64, u64::from(*sum), delivery] {
                    self.mix(word);
                }
            }
            Event::Arrived { from, bytes, sum } => {
                for word in [2, from.0, *bytes as u64, u64::from(*sum)] {
                    self.mix(word);
                }
            }
            Event::Text(text) => {
                self.mix(3);
                self.mix(u64::from(crc32c::crc32c(text.as_bytes())));
            }
        }

        let kept = if matches!(entry.event, Event::Text(_)) { &mut self.messages } else { &mut self.datagrams };
        if kept.len() == ENTRIES_MAX {
            kept.pop_front();
        }
        kept.push_back((self.count, entry));
        self.count += 1;
    }

    /// Returns the last [`ENTRIES_MAX`] datagrams and messages, in order.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        let mut kept: Vec<_> = self.datagrams.iter().chain(&self.messages).collect();
        kept.sort_by_key(|(position, _)| *position);
        kept.into_iter().map(|(_, entry)| entry)
    }

    /// Returns the hash of all entries. Two runs with the same hash did the same.
    #[must_use]
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of all entries.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// The step of FNV on whole words, with a rotation that moves high bits to low positions.
    const fn mix(&mut self, word: u64) {
        self.hash = (self.hash ^ word).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(29);
    }
}
