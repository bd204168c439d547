//! Tells a producer that its records have no known offsets.

/// The clients that take the offset -1 for unknown, by the name that they announce.
const CHECKING_CLIENTS: [&str; 3] = ["aiokafka", "apache-kafka-java", "kafka-python"];

/// How a client learns that the offset of a batch is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum UnknownOffset {
    /// By -1, as the protocol says. Clients that announce no name get this.
    #[default]
    MinusOne,
    /// By an offset so low that those of all records are negative. librdkafka counts on even from -1, and would name
    /// the records of others.
    AllNegative,
}

impl UnknownOffset {
    /// Chooses by the name of the client's software. The wrappers of librdkafka have many names.
    pub(crate) fn for_software(name: &str) -> Self {
        if name.is_empty() || CHECKING_CLIENTS.contains(&name) { Self::MinusOne } else { Self::AllNegative }
    }

    /// Returns the offset to report for a batch of `records`.
    pub(super) fn of_batch(self, records: i64) -> i64 {
        match self {
            Self::MinusOne => -1,
            Self::AllNegative => -records.max(1),
        }
    }
}
