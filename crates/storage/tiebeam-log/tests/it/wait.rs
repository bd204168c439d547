//! How long the tests wait for a condition.

use tiebeam_wait::Wait;

pub(crate) const WAIT: Wait = Wait::secs(60).every_ms(5);

pub(crate) const UNLIMITED: Wait = Wait::unlimited().every_ms(5);
