//! Fits a refused message into dead letters. A record has less room than a message.

use tiebeam_bridge::BridgeError;
use tiebeam_topics::batch::{BatchBuilder, LARGE_BATCH_BYTES_MAX, Record};

/// The largest batch whose record leaves room for the headers that a dead letter adds.
const WHOLE_BYTES_MAX: usize = LARGE_BATCH_BYTES_MAX - 4 * 1024;

/// The size of the parts of a larger body. Each part becomes a dead letter of its own.
const PART_BYTES: usize = 15 * 1024 * 1024;

/// Numbers the parts, such as `1/2`.
const PART: &str = "amqp-part";

/// Returns the record itself if one letter can hold it, so that a redrive can send it. Otherwise returns its parts.
pub(crate) fn split(record: Record) -> Vec<Record> {
    let body = record.value.clone().unwrap_or_default();
    if body.len() <= PART_BYTES || BatchBuilder::large(WHOLE_BYTES_MAX, 1).push(&record).is_ok() {
        return vec![record];
    }
    let count = body.len().div_ceil(PART_BYTES);
    let parts = body.chunks(PART_BYTES).enumerate().map(|(index, chunk)| {
        let part = Record { value: Some(body.slice_ref(chunk)), ..record.clone() };
        part.with_header(PART, format!("{}/{count}", index + 1))
    });
    parts.collect()
}

/// Refuses a part, which the topic's readers would take for a message.
pub(crate) fn check_whole(record: &Record) -> Result<(), BridgeError> {
    let Some(part) = record.header(PART) else { return Ok(()) };
    Err(BridgeError(format!(
        "it is part {} of a message that is too large for one record; hint: join the letters by their header {PART}",
        String::from_utf8_lossy(part)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_split_only_if_no_letter_can_hold_it() {
        let record = Record::new(vec![7_u8; WHOLE_BYTES_MAX - 100]);
        let whole = split(record.clone());
        assert_eq!(whole.len(), 1);
        check_whole(&whole[0]).unwrap();

        let parts = split(record.with_header("note", vec![0_u8; 100]));
        let sizes: Vec<_> = parts.iter().map(|part| part.value.as_ref().unwrap().len()).collect();
        assert_eq!(sizes, [PART_BYTES, WHOLE_BYTES_MAX - 100 - PART_BYTES]);
        assert!(check_whole(&parts[1]).unwrap_err().0.starts_with("it is part 2/2 of a message"));
    }
}
