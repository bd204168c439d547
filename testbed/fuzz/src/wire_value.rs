//! The self-describing format of users' values; what was decoded must be written as it was read.
#![no_main]

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use tiebeam_wire::value::{self, MARKER};

type Typed = (Option<Option<()>>, Vec<i128>, BTreeMap<String, Bytes>, Result<IpAddr, char>);

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let marked = [&MARKER, bytes].concat();
    if let Ok(read) = value::decode::<serde_json::Value>(&marked) {
        let again = value::encode(&read).expect("a value that was read can be written");
        assert_eq!(value::decode::<serde_json::Value>(&again).ok(), Some(read), "a value changes on its way");
    }
    if let Ok(read) = value::decode::<Typed>(&marked) {
        let again = value::encode(&read).expect("a value that was read can be written");
        assert_eq!(value::decode::<Typed>(&again).ok(), Some(read), "a value changes on its way");
    }
});
