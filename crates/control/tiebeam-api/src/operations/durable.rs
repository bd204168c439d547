use bytes::Bytes;

use crate::durable::{ActorSummary, ActorView, DeadLetter, Overview};
use crate::operation::format::{Json, JsonText, NoContent, Updates};
use crate::rights::IssuedToken;

crate::operations! {
    tag = "durable";

    /// Returns the kinds of durable actors with their numbers, and the effects that wait to be sent.
    GetDurableOverview: GET "/api/durable" -> Json<Overview> {
        role: Viewer,
    }

    /// Lists a page of the durable actors of a kind, in the order of their keys.
    ///
    /// The page after the last one is empty.
    ListDurableActors: GET "/api/durable/{kind}" -> Json<Vec<ActorSummary>> {
        role: Viewer,
        path {
            /// The kind of the actors.
            kind: String,
        }
        optional {
            /// The last key of the page before.
            after: String,
            /// The largest number of actors, at most 1,000. Default: 100.
            limit: u32,
        }
    }

    /// Returns a durable actor with its state, messages, timers, rows and events.
    GetDurableActor: GET "/api/durable/{kind}/{key}" -> Json<ActorView> {
        role: Viewer,
        path {
            /// The kind of the actors.
            kind: String,
            /// The key of the actor. Encode a slash as `%2F`.
            key: String,
        }
        optional {
            /// Selects the events with lower numbers than this.
            events_before: u64,
            /// Selects the rows that follow this key.
            rows_after: String,
        }
    }

    /// Deletes a durable actor with its state, messages, timers, rows and events.
    DeleteDurableActor: DELETE "/api/durable/{kind}/{key}" -> NoContent {
        role: Operator,
        path {
            /// The kind of the actors.
            kind: String,
            /// The key of the actor. Encode a slash as `%2F`.
            key: String,
        }
    }

    /// Calls a method of a durable actor that has opted in, and returns its reply.
    ///
    /// If the method returns an error, the answer has the status 409 and that error as its member `data`. If the method
    /// panics, the status is 500. Calls with the same header `Idempotency-Key` take effect once and get the same
    /// answer, for 24 hours; another call with that key gets the status 422.
    CallDurableActor: POST "/api/durable/{kind}/{key}/{method}" -> JsonText {
        role: Operator,
        audit: Remote,
        path {
            /// The kind of the actors.
            kind: String,
            /// The key of the actor. Encode a slash as `%2F`.
            key: String,
            /// The name of the method.
            method: String,
        }
        optional {
            /// The same as the header `Idempotency-Key`.
            idempotency_key: String,
            /// How long the node tries, in milliseconds; at most 60,000. Default: 10,000.
            timeout_ms: u64,
        }
        body {
            /// A JSON object with the arguments by name, or nothing.
            arguments: Bytes as Binary,
        }
    }

    /// Streams the events and notices of a durable actor.
    ///
    /// An unnamed server-sent event has the JSON of an emitted event, and its position as the id. An event `notice` has
    /// the JSON of a notice. An event `reset` says that the earlier events are void.
    FollowDurableActor: GET "/api/durable-events/{kind}/{key}" -> Updates {
        role: Viewer,
        path {
            /// The kind of the actors.
            kind: String,
            /// The key of the actor. Encode a slash as `%2F`.
            key: String,
        }
        optional {
            /// The id or the number of the event after which the stream begins. The header `Last-Event-ID` goes first.
            after: String,
            /// How many earlier events the stream begins with, if it has no position. Default: 0.
            last: u64,
        }
    }

    /// Streams the events and notices of a workflow instance, as for a durable actor. The last event is `end`.
    FollowWorkflow: GET "/api/workflow-events/{id}" -> Updates {
        role: Viewer,
        path {
            /// The id of the instance. Encode a slash as `%2F`.
            id: String,
        }
        optional {
            /// The id or the number of the event after which the stream begins. The header `Last-Event-ID` goes first.
            after: String,
            /// How many earlier events the stream begins with, if it has no position. Default: all.
            last: u64,
        }
    }

    /// Makes a token with which a browser follows one durable actor at the ingress, and calls some of its methods.
    IssueActorToken: POST "/api/durable-tokens/{kind}/{key}" -> Json<IssuedToken> {
        role: Operator,
        audit: Remote,
        path {
            /// The kind of the actors.
            kind: String,
            /// The key of the actor. Encode a slash as `%2F`.
            key: String,
        }
        required {
            /// The name that the methods learn.
            caller: String,
        }
        optional {
            /// The methods that may be called, with commas between them. Default: none.
            methods: String,
            /// How long the token lasts, in milliseconds; at most a day. Default: an hour.
            valid_ms: u64,
            /// Whether the caller is listed as present while it follows, and sees the others. Default: false.
            presence: bool,
        }
    }

    /// Ends all tokens for durable actors, and their streams.
    RevokeActorTokens: DELETE "/api/durable-tokens" -> NoContent {
        role: Operator,
    }

    /// Lists a page of the dead letters of a kind of durable actors, in the order of their ids.
    ///
    /// The page after the last one is empty.
    ListDurableDeadLetters: GET "/api/durable-dead-letters/{kind}" -> Json<Vec<DeadLetter>> {
        role: Viewer,
        path {
            /// The kind of the actors.
            kind: String,
        }
        optional {
            /// The last id of the page before.
            after: u64,
            /// The largest number of dead letters, at most 1,000. Default: 100.
            limit: u32,
        }
    }

    /// Sends a dead letter of a durable actor again.
    RetryDurableDeadLetter: POST "/api/durable-dead-letters/{kind}/{id}/retry" -> NoContent {
        role: Operator,
        path {
            /// The kind of the actors.
            kind: String,
            /// The id of the dead letter.
            id: u64,
        }
    }

    /// Removes a dead letter of a durable actor.
    DiscardDurableDeadLetter: DELETE "/api/durable-dead-letters/{kind}/{id}" -> NoContent {
        role: Operator,
        path {
            /// The kind of the actors.
            kind: String,
            /// The id of the dead letter.
            id: u64,
        }
    }
}
