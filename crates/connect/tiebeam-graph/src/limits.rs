//! The limits of queries, pools and sinks.

use std::time::Duration;

/// The most rows of one result. A query with more fails.
pub const ROWS_MAX: usize = 100_000;

/// The most bytes of one result, as JSON. A query with more fails.
pub const RESULT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The deepest nesting of lists and maps in a parameter.
pub const DEPTH_MAX: usize = 64;

/// The most attempts of one call, within its timeout.
pub const ATTEMPTS_MAX: u32 = 12;

/// The most connections that a database's setting may allow to each node.
pub const CONNECTIONS_MAX: u32 = 1_000;

/// The most calls that wait for a connection to one database. Further ones are refused.
pub const WAITING_MAX: u32 = 10_000;

/// The longest timeout of a call.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// The most records that a sink may write in one transaction.
pub const BATCH_RECORDS_MAX: usize = 2_000;

/// A sink ends a batch before the record with which the values exceed this many bytes.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// The most records that a sink tries one by one with a statement that has never succeeded.
pub const UNPROVEN_REFUSALS_MAX: usize = 100;

/// The most characters of a database's message that an error keeps.
pub const MESSAGE_CHARS_MAX: usize = 1_000;
