use std::time::Duration;

/// Configures a replicator. All nodes must have the same number of shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// The number of shards. Missing data is repaired by shard. Must be equal on all nodes.
    pub shards: u16,
    /// How long a change waits to be sent together with others.
    pub batch_interval: Duration,
    /// The maximum number of waiting changes; one more sends all of them at once.
    pub batch_deltas_max: usize,
    /// The minimum time between two rounds of digests.
    pub digest_interval_min: Duration,
    /// The maximum time between two rounds of digests.
    pub digest_interval_max: Duration,
    /// How many peers receive digests in each round; the others follow in later rounds.
    pub digest_peers_max: usize,
    /// The maximum number of shards for which data is requested concurrently; others wait.
    pub requests_max: usize,
    /// How long to wait for a response. After that, the next digest causes another request.
    pub response_timeout: Duration,
    /// The maximum number of values that one chunk covers.
    pub chunk_dots_max: usize,
    /// The maximum size of a message in bytes; longer content is sent in several messages.
    pub message_bytes_max: usize,
    /// The maximum size of a delta in bytes; a larger change is refused. At most half a message, so that a response
    /// can always contain it.
    pub delta_bytes_max: usize,
    /// The maximum number of values in a shard. At this number, local additions are refused, but those of peers are
    /// accepted.
    pub shard_entries_max: usize,
    /// The maximum number of peers; one more is refused.
    pub peers_max: usize,
    /// The maximum number of outputs that wait to be taken. Beyond it, messages are dropped, and events and changes
    /// are refused.
    pub outputs_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            shards: 64,
            batch_interval: Duration::from_millis(50),
            batch_deltas_max: 256,
            digest_interval_min: Duration::from_secs(1),
            digest_interval_max: Duration::from_secs(2),
            digest_peers_max: 3,
            requests_max: 8,
            response_timeout: Duration::from_secs(2),
            chunk_dots_max: 1_024,
            message_bytes_max: 256 * 1024,
            delta_bytes_max: 64 * 1024,
            shard_entries_max: 10_000,
            peers_max: 500,
            outputs_max: 8_192,
        }
    }
}

impl Config {
    /// Checks that the values are consistent.
    ///
    /// # Panics
    /// If they aren't.
    pub fn check(&self) {
        assert!(self.shards >= 1, "at least one shard");
        let delta = self.delta_bytes_max;
        let message = self.message_bytes_max;
        assert!(delta <= message / 2, "delta_bytes_max {delta} > half of message_bytes_max {message}");
        let min = self.digest_interval_min;
        let max = self.digest_interval_max;
        assert!(min <= max, "digest_interval_min {min:?} > digest_interval_max {max:?}");
        assert!(min > Duration::ZERO, "digests have an interval");
        let counts = [self.batch_deltas_max, self.digest_peers_max, self.requests_max, self.chunk_dots_max];
        assert!(counts.iter().all(|count| *count >= 1), "limits are at least 1: {counts:?}");
        // One event may cause a digest, a request and a response. With fewer outputs, no data would ever be exchanged.
        assert!(self.outputs_max >= 8, "outputs_max {} < 8", self.outputs_max);
    }
}

/// Counts the actions of a replicator, and contains the size of its state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Local changes.
    pub updates: u64,
    /// Messages that were sent.
    pub sent: u64,
    /// The size of these messages in bytes.
    pub sent_bytes: u64,
    /// Messages that were dropped because outputs weren't taken.
    pub dropped: u64,
    /// Messages that were refused for any reason.
    pub refused: u64,
    /// Received digests that were equal in all shards.
    pub digests_equal: u64,
    /// Received digests that differed in at least one shard.
    pub digests_different: u64,
    /// Requests for missing data; each chunk is a request.
    pub requests: u64,
    /// Requests without a response in time.
    pub requests_timed_out: u64,
    /// Chunks that were sent in response to requests.
    pub responses: u64,
    /// Values of forgotten replicas that peers have sent.
    pub forgotten_refused: u64,
    /// The current number of values.
    pub held: usize,
    /// The current number of dot ranges in the contexts: replicas times shards, or more if much is missing.
    pub ranges: usize,
    /// The current number of nodes with forgotten incarnations.
    pub forgotten: usize,
    /// The current number of peers that are up.
    pub peers: usize,
}
