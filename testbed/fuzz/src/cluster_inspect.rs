//! A request to inspect the actors of a node.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| tiebeam_cluster::testkit::decode_inspect(bytes));
