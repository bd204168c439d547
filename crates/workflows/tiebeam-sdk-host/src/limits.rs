//! The limits of programs with an SDK, and what happens when they are exceeded.

use std::time::Duration;

/// Longest line that a program writes, in bytes. If exceeded: its connection ends.
pub const LINE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Maximum number of the kinds of durable actors of one program, and of its workflows. If exceeded: it is refused.
pub const NAMES_MAX: usize = 4_096;

/// Longest time that a program may ask for in which it answers nothing. If exceeded: it is refused.
pub const HANG_TIMEOUT_MAX: Duration = Duration::from_secs(60 * 60);

/// Maximum number of requests that a program leaves unanswered. If exceeded: its connection ends.
pub const OPEN_REQUESTS_MAX: usize = 1_000_000;

/// How often in a row one call of a method, or one turn of a workflow, may crash or block its program. If exceeded: the
/// method fails, or the instance is stuck.
pub const CRASHES_MAX: u32 = 3;

/// How often in a row a program may end during one step. If exceeded: the instance is stuck.
pub const STEP_LOSSES_MAX: u32 = 8;

/// Maximum number of operations in a row for which a workflow doesn't have to wait. If exceeded: the instance is stuck.
pub const TURNS_WITHOUT_WAIT_MAX: u32 = 200_000;

/// Longest time from the start of a deployed program until it connects. If exceeded: the instance fails.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(5 * 60);
