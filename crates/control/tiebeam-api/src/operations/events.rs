use crate::operation::format::{Events, Json};
use crate::{EventOrder, EventPage, EventView, NewEvent};

crate::operations! {
    tag = "events";

    /// Returns a page of the stored events that match all filters.
    ///
    /// Continue until `next` is null, even after a short page. Pages follow the order in which events were stored, so
    /// an event that waited on a cut-off node is on a later page than its time suggests.
    ListEvents: GET "/api/events" -> Json<EventPage> {
        role: Viewer,
        optional {
            /// The earliest time, in milliseconds since 1970.
            since_ms: i64,
            /// The time before which the events lie, in milliseconds since 1970.
            until_ms: i64,
            /// Kinds, separated by commas. `node` also selects `node.started`.
            kind: String,
            /// The name of the node that recorded the events.
            node: String,
            /// The correlation id with which the events were recorded.
            correlation: String,
            /// The trace id, in 32 hexadecimal digits.
            trace: String,
            /// The largest number of events, from 1 to 10,000. Default: 100.
            limit: usize,
            /// `newest` (the default) or `oldest`: the events that the first page has.
            order: EventOrder,
            /// `next` of the page before.
            cursor: String,
        }
    }

    /// Streams the events that match all filters, in the order in which they are stored.
    ///
    /// Each event has the `cursor` with which another stream continues. The stream ends with an error if retention
    /// overtakes it.
    FollowEvents: GET "/api/events/follow" -> Events<EventView> {
        role: Viewer,
        optional {
            /// The earliest time, in milliseconds since 1970. Without a cursor, the stream begins with the stored
            /// events since then.
            since_ms: i64,
            /// Kinds, separated by commas. `node` also selects `node.started`.
            kind: String,
            /// The name of the node that recorded the events.
            node: String,
            /// The correlation id with which the events are recorded.
            correlation: String,
            /// The trace id, in 32 hexadecimal digits.
            trace: String,
            /// `follow` of a page, or `cursor` of the last event of an earlier stream. Default: only new events.
            cursor: String,
        }
    }

    /// Records an event, and returns it once it is on the disks of a majority.
    RecordEvent: POST "/api/events" -> Json<EventView> {
        role: Operator,
        audit: Remote,
        body {
            /// The kind and the details of the event. The node adds the time and its own name.
            event: NewEvent as Json,
        }
    }
}
