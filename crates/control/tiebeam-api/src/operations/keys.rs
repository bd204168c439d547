use bytes::Bytes;

use crate::operation::format::{Events, Json};
use crate::{KeyPage, KeyView, LeaseView, RevisionView, Transaction, TransactionResult};

crate::operations! {
    tag = "keys";

    /// Returns a page of keys in order.
    ListKeys: GET "/api/kv" -> Json<KeyPage> {
        role: Viewer,
        optional {
            /// What all keys begin with.
            prefix: String,
            /// The key after which the page begins.
            after: String,
            /// The largest number of keys. A page has at most 1,000.
            limit: u32,
        }
    }

    /// Returns a key with its value.
    GetKey: GET "/api/kv/{*key}" -> Json<KeyView> {
        role: Viewer,
        path {
            /// The key to read. It may contain slashes.
            key: String,
        }
    }

    /// Sets a key.
    PutKey: PUT "/api/kv/{*key}" -> Json<RevisionView> {
        role: Operator,
        audit: Remote,
        path {
            /// The key to set, of at most 1,024 bytes. It may contain slashes.
            key: String,
        }
        optional {
            /// The revision at which the key must have been changed last; 0 requires that it doesn't exist.
            revision: u64,
            /// The lease to which the key is attached.
            lease: u64,
        }
        body {
            /// The bytes to store, at most 1 MiB.
            value: Bytes as Binary,
        }
    }

    /// Deletes a key.
    DeleteKey: DELETE "/api/kv/{*key}" -> Json<RevisionView> {
        role: Operator,
        audit: Remote,
        path {
            /// The key to delete. It is taken as a whole key, not as a prefix.
            key: String,
        }
        optional {
            /// The revision at which the key must have been changed last.
            revision: u64,
        }
    }

    /// Streams the changes of keys as they happen.
    WatchKeys: GET "/api/watch" -> Events<KeyView> {
        role: Viewer,
        optional {
            /// What all keys begin with.
            prefix: String,
            /// The revision after which the changes begin. Default: the current one.
            after: u64,
        }
    }

    /// Returns all keys as they were at one revision, without the cluster's own and those attached to a lease.
    CopyKeys: GET "/api/copy" -> Json<KeyPage> {
        role: Viewer,
        optional {
            /// What all keys begin with.
            prefix: String,
        }
    }

    /// Compares keys, and changes several together.
    RunTransaction: POST "/api/txn" -> Json<TransactionResult> {
        role: Operator,
        audit: Remote,
        body {
            /// The comparisons and the changes.
            transaction: Transaction as Json,
        }
    }

    /// Grants a lease.
    GrantLease: POST "/api/leases" -> Json<LeaseView> {
        role: Operator,
        audit: Remote,
        required {
            /// How long it lasts after each renewal, in milliseconds.
            ms: u64,
        }
    }

    /// Renews a lease.
    RenewLease: PUT "/api/leases/{lease}" -> Json<LeaseView> {
        role: Operator,
        audit: Remote,
        path {
            /// The number of the lease.
            lease: u64,
        }
    }

    /// Ends a lease, and deletes its keys.
    RevokeLease: DELETE "/api/leases/{lease}" -> Json<LeaseView> {
        role: Operator,
        audit: Remote,
        path {
            /// The number of the lease.
            lease: u64,
        }
    }
}
