//! Keeps the order of a connection's produce requests in each partition while several of them are handled at once.

use std::collections::HashMap;

use tiebeam_log::Term;
use tokio::sync::watch;

use crate::forwarding::{Queue, QueueEnd, Waiting};
use crate::topic_partition::TopicPartition;

/// How far a request has come in one partition.
#[derive(Clone, Debug)]
enum Stage {
    /// The next request has to wait.
    Pending,
    /// Its records and those of all unfinished requests before it are in the leader's log, in this term.
    Appended(Term),
    /// Its batch is to be forwarded to the leader, or was. The next request may add its own if that isn't too late.
    Queued(QueueEnd),
    /// It and all requests before it have their outcome.
    Done,
}

type Partition = (String, i32);

/// The last request of a connection for each partition.
#[derive(Debug, Default)]
pub(crate) struct LastTurns(HashMap<Partition, watch::Receiver<Stage>>);

/// The positions of one request in its partitions. The default is for a request that is handled alone.
#[derive(Debug, Default)]
pub(crate) struct Turns(HashMap<Partition, Position>);

#[derive(Debug)]
struct Position {
    before: Option<watch::Receiver<Stage>>,
    own: watch::Sender<Stage>,
}

/// The position of one request in one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turn<'a>(Option<&'a Position>);

impl LastTurns {
    /// Puts a request behind the earlier ones in each of its partitions.
    pub(crate) fn enqueue(&mut self, partitions: impl Iterator<Item = Partition>) -> Turns {
        self.0.retain(|_, last| !matches!(*last.borrow(), Stage::Done));
        let mut positions = HashMap::new();
        for partition in partitions {
            positions.entry(partition.clone()).or_insert_with(|| {
                let (own, last) = watch::channel(Stage::Pending);
                Position { before: self.0.insert(partition, last), own }
            });
        }
        Turns(positions)
    }
}

impl Turns {
    pub(crate) fn of(&self, target: TopicPartition<'_>) -> Turn<'_> {
        Turn(self.0.get(&target.to_key()))
    }

    /// Finishes all turns, also those of partitions that were refused before their records were read.
    pub(crate) async fn finish(&self) {
        for position in self.0.values() {
            Turn(Some(position)).finish().await;
        }
    }
}

impl Turn<'_> {
    /// Waits until the request before this one needs no further memory.
    pub(crate) async fn wait_for_unpacking(self) {
        self.wait(|stage| !matches!(stage, Stage::Pending)).await;
    }

    /// Queues a batch for the leader behind that of the request before this one. If it begins a new queue, this request
    /// gets that, and has to forward it once the one before is done.
    pub(crate) async fn queue_for_leader(self, waiting: Waiting) -> Option<Queue> {
        let pushed = match self.wait(|stage| !matches!(stage, Stage::Pending)).await {
            Stage::Queued(end) => end.push(waiting),
            Stage::Pending | Stage::Appended(_) | Stage::Done => Err(waiting),
        };
        let (queue, end) = match pushed {
            Ok(end) => (None, end),
            Err(first) => {
                let (queue, end) = Queue::new(first);
                (Some(queue), end)
            }
        };
        self.set(Stage::Queued(end));
        queue
    }

    /// Waits until this request may append. Returns the term in which it has to, unless the one before it is done.
    pub(crate) async fn wait_for_append(self) -> Option<Term> {
        match self.wait(|stage| matches!(stage, Stage::Appended(_) | Stage::Done)).await {
            Stage::Appended(term) => Some(term),
            Stage::Pending | Stage::Queued(_) | Stage::Done => None,
        }
    }

    /// Waits until the request before this one has its outcome.
    pub(crate) async fn wait_for_outcome(self) {
        self.wait(|stage| matches!(stage, Stage::Done)).await;
    }

    /// Lets the next request append in `term`.
    pub(crate) fn set_appended(self, term: Term) {
        self.set(Stage::Appended(term));
    }

    /// Makes the next request wait again, because this one has to be repeated.
    pub(crate) fn withdraw(self) {
        self.set(Stage::Pending);
    }

    /// Waits for the outcome of the request before this one, and then reports this one's.
    pub(crate) async fn finish(self) {
        self.wait_for_outcome().await;
        self.set(Stage::Done);
    }

    fn set(self, stage: Stage) {
        if let Some(position) = self.0 {
            position.own.send_replace(stage);
        }
    }

    async fn wait(self, is_reached: impl Fn(&Stage) -> bool) -> Stage {
        let Some(mut before) = self.0.and_then(|position| position.before.clone()) else { return Stage::Done };
        // An error means that the connection has ended, and this request ends with it.
        before.wait_for(is_reached).await.map_or(Stage::Done, |stage| stage.clone())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tiebeam_topics::batch::{BatchBuilder, Record};
    use tiebeam_topics::partition::Produce;
    use tokio::sync::oneshot;

    use super::*;

    /// Queues a batch of about so many kilobytes.
    fn queue(request: &Turns, kilobytes: usize) -> Option<Queue> {
        let mut builder = BatchBuilder::default();
        builder.push(&Record::new(vec![7; 1_000 * kilobytes])).unwrap();
        let batch = builder.build(None).unwrap().into();
        let waiting = Waiting { produce: Produce::default(), batch, outcome: oneshot::channel().0 };
        request.of(TopicPartition::new("t", 0)).queue_for_leader(waiting).now_or_never().unwrap()
    }

    fn kilobytes(queue: Queue) -> Vec<usize> {
        queue.close().now_or_never().unwrap().iter().map(|waiting| waiting.batch.bytes().len() / 1_000).collect()
    }

    #[test]
    fn batches_are_forwarded_together_until_their_queue_is_full_or_sent() {
        let requests = requests([&[0][..]; 8]);
        assert_eq!(kilobytes(queue(&requests[0], 1).unwrap()), [1]);
        let queues = requests[1..].iter().zip(1_001..).filter_map(|(request, size)| queue(request, size));
        let queues: Vec<_> = queues.collect();
        let sizes: Vec<_> = queues.into_iter().map(kilobytes).collect();
        assert_eq!(sizes, [vec![1_001, 1_002, 1_003, 1_004], vec![1_005, 1_006, 1_007]]);
    }

    /// Fails if a broker that has become the leader lets a batch overtake one that it has forwarded.
    #[test]
    fn request_appends_behind_a_forwarded_one_only_when_that_is_done() {
        let [first, second] = requests([&[0], &[0]]);
        let _queue = queue(&first, 1);
        assert_eq!(may_append(&second, 0), None);
        first.finish().now_or_never().unwrap();
        assert_eq!(may_append(&second, 0), Some(None));
    }

    fn requests<const N: usize>(partitions: [&[i32]; N]) -> [Turns; N] {
        let mut last = LastTurns::default();
        partitions.map(|of| last.enqueue(of.iter().map(|number| ("t".to_owned(), *number))))
    }

    fn may_append(request: &Turns, partition: i32) -> Option<Option<Term>> {
        request.of(TopicPartition::new("t", partition)).wait_for_append().now_or_never()
    }

    /// Fails if a request that is refused early lets the next one overtake an earlier one.
    #[test]
    fn request_waits_for_all_earlier_ones_in_its_partition_only() {
        let [first, refused, third] = requests([&[0], &[0, 0], &[0, 1]]);
        assert_eq!(refused.finish().now_or_never(), None);
        assert_eq!([may_append(&third, 0), may_append(&third, 1)], [None, Some(None)]);
        assert_eq!([first.finish().now_or_never(), refused.finish().now_or_never()], [Some(()); 2]);
        assert_eq!(may_append(&third, 0), Some(None));
    }

    #[test]
    fn request_follows_an_appended_one_in_its_term_unless_that_is_repeated() {
        let [first, second] = requests([&[0], &[0]]);
        first.of(TopicPartition::new("t", 0)).set_appended(Term(7));
        assert_eq!(may_append(&second, 0), Some(Some(Term(7))));
        first.of(TopicPartition::new("t", 0)).withdraw();
        assert_eq!(may_append(&second, 0), None);
    }
}
