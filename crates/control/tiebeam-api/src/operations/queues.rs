use crate::operation::format::Json;
use crate::{Deleted, JobView, QueueChange, QueueView, Receipts, RecordCount};

crate::operations! {
    tag = "queues";

    /// Lists the queues of all topics, or of one.
    ListQueues: GET "/api/queues" -> Json<Vec<QueueView>> {
        role: Viewer,
        optional {
            /// The topic whose queues are listed. Default: all topics.
            topic: String,
        }
    }

    /// Returns a queue with the numbers of its jobs.
    GetQueue: GET "/api/topics/{topic}/queues/{queue}" -> Json<QueueView> {
        role: Viewer,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
    }

    /// Creates a queue with its dead-letter topic, or changes the given options of an existing one.
    CreateQueue: PUT "/api/topics/{topic}/queues/{queue}" -> Json<QueueView> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
        body {
            /// The options to set. The body may be empty.
            options: QueueChange as JsonOrEmpty,
        }
    }

    /// Deletes a queue with its leases. The records and the dead letters stay.
    DeleteQueue: DELETE "/api/topics/{topic}/queues/{queue}" -> Json<Deleted> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
    }

    /// Leases jobs, with about 1 MiB of records at most. Returns as soon as it has some.
    TakeJobs: POST "/api/topics/{topic}/queues/{queue}/take" -> Json<Vec<JobView>> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
        optional {
            /// The largest number of jobs: 1 by default, at most 1,000.
            limit: usize,
            /// How long to wait if there is no job, in milliseconds; at most 30,000.
            wait_ms: u64,
            /// The length of the leases in milliseconds; default: that of the queue.
            lease_ms: u64,
        }
    }

    /// Finishes jobs. Status 409 names the receipts whose leases have ended; all others have taken effect.
    AcknowledgeJobs: POST "/api/topics/{topic}/queues/{queue}/acknowledge" -> Json<RecordCount> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
        body {
            /// The receipts of the jobs.
            receipts: Receipts as Json,
        }
    }

    /// Extends the leases of jobs. Status 409 names those that have ended.
    ExtendJobs: POST "/api/topics/{topic}/queues/{queue}/extend" -> Json<RecordCount> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
        optional {
            /// The length of the leases from now on, in milliseconds; default: that of the queue.
            lease_ms: u64,
        }
        body {
            /// The receipts of the jobs.
            receipts: Receipts as Json,
        }
    }

    /// Lets jobs be delivered again. One whose deliveries are used up becomes a dead letter.
    ReleaseJobs: POST "/api/topics/{topic}/queues/{queue}/release" -> Json<RecordCount> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
        optional {
            /// How long no worker gets them, in milliseconds; default 0.
            delay_ms: u64,
            /// The error for the dead letter, which keeps 512 bytes.
            error: String,
        }
        body {
            /// The receipts of the jobs.
            receipts: Receipts as Json,
        }
    }

    /// Gives jobs back without using up a delivery, as during an outage of a system that the worker calls.
    PostponeJobs: POST "/api/topics/{topic}/queues/{queue}/postpone" -> Json<RecordCount> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
        optional {
            /// How long no worker gets them, in milliseconds; default 1,000.
            delay_ms: u64,
        }
        body {
            /// The receipts of the jobs.
            receipts: Receipts as Json,
        }
    }

    /// Makes jobs dead letters without further deliveries.
    RejectJobs: POST "/api/topics/{topic}/queues/{queue}/reject" -> Json<RecordCount> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
        optional {
            /// The error for the dead letter, which keeps 512 bytes.
            error: String,
        }
        body {
            /// The receipts of the jobs.
            receipts: Receipts as Json,
        }
    }

    /// Makes jobs of the queue's dead letters again, and returns their number.
    RedriveQueue: POST "/api/topics/{topic}/queues/{queue}/redrive" -> Json<RecordCount> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
    }

    /// Gives up the dead letters of a queue, and returns their number.
    ///
    /// No redrive sends them, and no check reports them. They stay in their topic until its retention deletes them.
    DiscardQueueDeadLetters: POST "/api/topics/{topic}/queues/{queue}/discard" -> Json<RecordCount> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the queue.
            queue: String,
        }
    }
}
