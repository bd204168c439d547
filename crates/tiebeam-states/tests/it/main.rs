//! Recorded executions and conformance data, see `testbed/asl-cases/README.md`.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod cases;
mod compensation;
mod histories;
mod jsonata;
mod limits;
mod masks;
mod stub;
mod test_state;
mod validation;
