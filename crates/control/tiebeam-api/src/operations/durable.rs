use bytes::Bytes;

use crate::durable::{ActorSummary, ActorView, DeadLetter, Overview};
use crate::operation::format::{Json, JsonText, NoContent};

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
