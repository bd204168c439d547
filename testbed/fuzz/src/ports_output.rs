//! The output of a port's program, in each protocol and cut anywhere.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| tiebeam_ports::testkit::decode_output(bytes));
