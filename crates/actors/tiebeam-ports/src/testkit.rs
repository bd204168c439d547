//! Entry points for fuzzing: the decoder of a program's output.

use crate::protocol::{Decoder, Item, Protocol};

/// Decodes `bytes` with each protocol, whole and in pieces.
///
/// # Panics
/// If a body exceeds its limit, or if the answers depend on how the bytes arrive.
pub fn decode_output(bytes: &[u8]) {
    const BODY_BYTES_MAX: usize = 64;

    let answers = |protocol, piece: usize| {
        let mut decoder = Decoder::new(protocol, BODY_BYTES_MAX);
        let mut answers = Vec::new();
        for piece in bytes.chunks(piece) {
            decoder.buffer().extend(piece);
            while let Some(item) = decoder.next().ok()? {
                if let Item::Answer { result: Ok(body), .. } | Item::Message(body) = &item {
                    assert!(body.len() <= BODY_BYTES_MAX, "{item:?} exceeds the limit");
                }
                if let Item::Answer { id, result: Ok(body) } = item {
                    answers.push((id, body));
                }
            }
        }

        drop(decoder.finish());
        Some(answers)
    };

    let piece = bytes.first().map_or(1, |byte| usize::from(*byte) + 1);
    for protocol in [Protocol::None, Protocol::Lines, Protocol::JsonLines, Protocol::Frames] {
        assert_eq!(answers(protocol, piece), answers(protocol, usize::MAX), "{protocol:?}");
    }
}
