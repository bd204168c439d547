//! Everything that a joining node and the join server read: requests, signing requests, answers, tokens, and their
//! files.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| tiebeam_net::testkit::decode_join(bytes));
