//! Tests of the interpreter. Those with recorded executions and conformance data of other projects read the folder that
//! `ASL_CASES` names, and are skipped without it.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod bounds;
mod cases;
mod compensation;
mod expressions;
mod histories;
mod jsonata;
mod keys;
mod limits;
mod long_numbers;
mod masks;
mod redrive;
mod repetition;
mod revisions;
mod service_models;
mod states;
mod streaming;
mod stub;
mod test_state;
mod validation;
