use std::collections::BTreeMap;

use crate::operation::format::{Json, NoContent};
use crate::{
    DelayedRecords, Deleted, GroupReset, GroupView, LossView, NewRecords, RecordCount, RecordPosition, RecordsPage,
    TopicChange, TopicDetails, TopicOptions, TopicPreset, TopicSettingView, TopicUpdate, TopicView,
};

crate::operations! {
    tag = "topics";

    /// Lists all topics.
    ListTopics: GET "/api/topics" -> Json<Vec<TopicView>> {
        role: Viewer,
    }

    /// Returns a topic with its partitions.
    GetTopic: GET "/api/topics/{topic}" -> Json<TopicDetails> {
        role: Viewer,
        path {
            /// The name of the topic.
            topic: String,
        }
    }

    /// Creates a topic. It succeeds if the topic already exists in that shape.
    CreateTopic: PUT "/api/topics/{topic}" -> Json<TopicView> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
        }
        body {
            /// Its partitions, replicas and settings.
            options: TopicOptions as JsonOrEmpty,
        }
    }

    /// Replaces all retention limits of a topic, or adds partitions.
    ///
    /// Prefer `POST /api/topics/{topic}/update`, which makes any change of a topic.
    AlterTopic: PATCH "/api/topics/{topic}" -> Json<TopicView> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
        }
        body {
            /// The new number of partitions, or the new limits of size and age.
            change: TopicChange as Json,
        }
    }

    /// Changes the partitions, replicas and settings of a topic, and returns it as it will be. If one change is
    /// refused, none is made.
    UpdateTopic: POST "/api/topics/{topic}/update" -> Json<TopicView> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
        }
        body {
            /// What to change. Partitions, replicas and retention that are left out stay as they are.
            update: TopicUpdate as Json,
        }
    }

    /// Returns all settings of a topic.
    GetTopicSettings: GET "/api/topics/{topic}/settings" -> Json<Vec<TopicSettingView>> {
        role: Viewer,
        path {
            /// The name of the topic.
            topic: String,
        }
    }

    /// Changes some settings of a topic, and returns all. If one is refused, none is changed.
    ///
    /// Prefer `POST /api/topics/{topic}/update`, which makes any change of a topic.
    AlterTopicSettings: PATCH "/api/topics/{topic}/settings" -> Json<Vec<TopicSettingView>> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
        }
        optional {
            /// Settings for a common purpose, which all others override.
            preset: TopicPreset,
            /// A size limit in bytes that takes effect also in a compacted topic.
            max_bytes: u64,
            /// An age limit in milliseconds that takes effect also in a compacted topic.
            max_age_ms: u64,
            /// Whether compaction is turned on, within the limits that are in force.
            compact: bool,
        }
        body {
            /// The new values by their names, as texts, numbers, booleans or lists; null gives a setting its default.
            settings: BTreeMap<String, serde_json::Value> as Json,
        }
    }

    /// Deletes a topic with its records.
    DeleteTopic: DELETE "/api/topics/{topic}" -> Json<Deleted> {
        role: Administrator,
        path {
            /// The name of the topic.
            topic: String,
        }
    }

    /// Returns a page of records, of about 1 MiB at most.
    ReadRecords: GET "/api/topics/{topic}/records" -> Json<RecordsPage> {
        role: Viewer,
        path {
            /// The name of the topic.
            topic: String,
        }
        optional {
            /// `beginning` (the default), `end`, an offset, or `next` of the page before.
            from: String,
            /// The only partition to read.
            partition: u32,
            /// The largest number of records. A page has at most 10,000.
            limit: usize,
            /// How long to wait if there are no records, in milliseconds; at most 30,000.
            wait_ms: u64,
            /// Whether keys and values that were written with a registered schema are returned as JSON.
            decode: bool,
            /// A JSONata expression. Of the `limit` records that are read, only those are returned for whose value it is
            /// true, so a page may be empty before the end.
            filter: String,
            /// Whether each record gets the header `tiebeam-idempotency-key`, which is the same for all copies of an
            /// item, also after a restore.
            idempotency_keys: bool,
        }
    }

    /// Publishes records, and returns their positions once they are on the disks of a majority.
    ///
    /// Requests of one caller with the same header `Idempotency-Key` and the same body count once, and get the same
    /// positions.
    PublishRecords: POST "/api/topics/{topic}/records" -> Json<Vec<RecordPosition>> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the topic.
            topic: String,
        }
        body {
            /// Up to 10,000 records.
            records: NewRecords as Json,
        }
    }

    /// Publishes records that enter the topic after a delay. Returns once they are on the disks of a majority.
    ///
    /// Requests of one caller with the same header `Idempotency-Key` and the same body count once.
    PublishDelayedRecords: POST "/api/topics/{topic}/delayed-records" -> Json<RecordCount> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the topic.
            topic: String,
        }
        body {
            /// The delay, and up to 10,000 records.
            records: DelayedRecords as Json,
        }
    }

    /// Lists the records that were deleted before a reader had finished them. The status is 503 while a partition
    /// doesn't answer.
    ListLosses: GET "/api/topics/{topic}/losses" -> Json<Vec<LossView>> {
        role: Viewer,
        path {
            /// The name of the topic.
            topic: String,
        }
    }

    /// Lists the consumer groups of all topics.
    ListGroups: GET "/api/groups" -> Json<Vec<GroupView>> {
        role: Viewer,
    }

    /// Lists the consumer groups of a topic.
    ListTopicGroups: GET "/api/topics/{topic}/groups" -> Json<Vec<GroupView>> {
        role: Viewer,
        path {
            /// The name of the topic.
            topic: String,
        }
    }

    /// Returns a consumer group with its members, offsets and lag.
    GetGroup: GET "/api/topics/{topic}/groups/{group}" -> Json<GroupView> {
        role: Viewer,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the group.
            group: String,
        }
    }

    /// Moves the offsets of a consumer group that has no members.
    ResetGroup: PUT "/api/topics/{topic}/groups/{group}" -> Json<GroupView> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the group.
            group: String,
        }
        body {
            /// Where the group continues.
            position: GroupReset as Json,
        }
    }

    /// Sends the dead letters of a consumer group to that group again, and returns how many wait for it.
    RedriveGroup: POST "/api/topics/{topic}/groups/{group}/redrive" -> Json<RecordCount> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the group.
            group: String,
        }
        optional {
            /// The group's dead-letter topic, if it isn't `TOPIC.GROUP.dead-letter`.
            dead_letter_topic: String,
        }
    }

    /// Gives up the dead letters of a consumer group, and returns their number.
    ///
    /// No redrive sends them, and no check reports them. They stay in their topic until its retention deletes them.
    DiscardGroupDeadLetters: POST "/api/topics/{topic}/groups/{group}/discard" -> Json<RecordCount> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the group.
            group: String,
        }
        optional {
            /// The group's dead-letter topic, if it isn't `TOPIC.GROUP.dead-letter`.
            dead_letter_topic: String,
        }
    }

    /// Makes a dead letter of a record that waits in a consumer group, so that the later records of its key continue.
    ///
    /// This is for groups of Rust programs. Kafka's clients follow only the group's offset.
    SkipGroupRecord: POST "/api/topics/{topic}/groups/{group}/skip" -> NoContent {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the group.
            group: String,
        }
        optional {
            /// The group's dead-letter topic, if it isn't `TOPIC.GROUP.dead-letter`.
            dead_letter_topic: String,
        }
        body {
            /// The record that waits.
            record: RecordPosition as Json,
        }
    }

    /// Deletes a consumer group that has no members.
    DeleteGroup: DELETE "/api/topics/{topic}/groups/{group}" -> Json<Deleted> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
            /// The name of the group.
            group: String,
        }
    }
}
