//! A request of a Kafka client, with the records and subscriptions in it. The same bytes are also read as records
//! alone, since few inputs would form a whole produce request.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    tiebeam_kafka::testkit::decode_request(bytes);
    tiebeam_kafka::testkit::decode_records(bytes);
});
