use bytes::Bytes;

use crate::operation::format::Json;
use crate::shared_data::{SharedChange, SharedCollection, SharedEntry, SharedKind};

crate::operations! {
    tag = "shared-data";

    /// Lists a page of the counters, sets or maps, in the order of their names.
    ///
    /// Each read answers from the copy of the node that gets it. The page after the last one is empty.
    ListSharedData: GET "/api/shared-data" -> Json<Vec<SharedCollection>> {
        role: Viewer,
        required {
            /// Whether counters, sets or maps are listed.
            kind: SharedKind,
        }
        optional {
            /// What all names begin with.
            prefix: String,
            /// The last name of the page before.
            after: String,
            /// The largest number of names, at most 1,000. Default: 100.
            limit: u32,
        }
    }

    /// Returns a counter, which is 0 until somebody adds to it.
    GetSharedCounter: GET "/api/shared-data/counters/{name}" -> Json<SharedCollection> {
        role: Viewer,
        path {
            /// The name of the counter. Encode a slash as `%2F`.
            name: String,
        }
    }

    /// Adds to a counter.
    ///
    /// Each change also succeeds in a network split, and its answer says whether the cores have stored it.
    AddToSharedCounter: POST "/api/shared-data/counters/{name}" -> Json<SharedChange> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the counter. Encode a slash as `%2F`.
            name: String,
        }
        optional {
            /// The number to add, which may be negative. Default: 1.
            by: i64,
        }
    }

    /// Deletes a counter.
    DeleteSharedCounter: DELETE "/api/shared-data/counters/{name}" -> Json<SharedChange> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the counter. Encode a slash as `%2F`.
            name: String,
        }
    }

    /// Lists a page of the elements of a set, in order.
    ListSharedElements: GET "/api/shared-data/sets/{name}" -> Json<Vec<String>> {
        role: Viewer,
        path {
            /// The name of the set. Encode a slash as `%2F`.
            name: String,
        }
        optional {
            /// The last element of the page before.
            after: String,
            /// The largest number of elements, at most 1,000. Default: 100.
            limit: u32,
        }
    }

    /// Removes all elements of a set.
    ClearSharedSet: DELETE "/api/shared-data/sets/{name}" -> Json<SharedChange> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the set. Encode a slash as `%2F`.
            name: String,
        }
    }

    /// Adds an element to a set.
    InsertSharedElement: PUT "/api/shared-data/sets/{name}/{*element}" -> Json<SharedChange> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the set. Encode a slash as `%2F`.
            name: String,
            /// The element. It may contain slashes.
            element: String,
        }
    }

    /// Removes an element from a set, if it has it.
    RemoveSharedElement: DELETE "/api/shared-data/sets/{name}/{*element}" -> Json<SharedChange> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the set. Encode a slash as `%2F`.
            name: String,
            /// The element. It may contain slashes.
            element: String,
        }
    }

    /// Lists a page of the entries of a map, in the order of their keys.
    ListSharedEntries: GET "/api/shared-data/maps/{name}" -> Json<Vec<SharedEntry>> {
        role: Viewer,
        path {
            /// The name of the map. Encode a slash as `%2F`.
            name: String,
        }
        optional {
            /// The last key of the page before.
            after: String,
            /// The largest number of keys, at most 1,000. Default: 100.
            limit: u32,
        }
    }

    /// Removes all entries of a map.
    ClearSharedMap: DELETE "/api/shared-data/maps/{name}" -> Json<SharedChange> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the map. Encode a slash as `%2F`.
            name: String,
        }
    }

    /// Returns an entry of a map.
    GetSharedEntry: GET "/api/shared-data/maps/{name}/{*key}" -> Json<SharedEntry> {
        role: Viewer,
        path {
            /// The name of the map. Encode a slash as `%2F`.
            name: String,
            /// The key. It may contain slashes.
            key: String,
        }
    }

    /// Sets an entry of a map.
    PutSharedEntry: PUT "/api/shared-data/maps/{name}/{*key}" -> Json<SharedChange> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the map. Encode a slash as `%2F`.
            name: String,
            /// The key. It may contain slashes.
            key: String,
        }
        body {
            /// The bytes to store. With the name and the key, they must be less than 64 KiB.
            value: Bytes as Binary,
        }
    }

    /// Removes an entry from a map, if it has it.
    RemoveSharedEntry: DELETE "/api/shared-data/maps/{name}/{*key}" -> Json<SharedChange> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the map. Encode a slash as `%2F`.
            name: String,
            /// The key. It may contain slashes.
            key: String,
        }
    }
}
