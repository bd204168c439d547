//! Names a partition as Kafka's clients do.

/// A partition as a request names it. It may not exist, or may be another one after its topic was created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicPartition<'a> {
    pub(crate) topic: &'a str,
    /// Counts from 0. A client may also send a negative one.
    pub(crate) index: i32,
}

impl<'a> TopicPartition<'a> {
    pub(crate) const fn new(topic: &'a str, index: i32) -> Self {
        Self { topic, index }
    }

    /// Returns the key for maps that outlive the request.
    pub(crate) fn to_key(self) -> (String, i32) {
        (self.topic.to_owned(), self.index)
    }
}
