//! CRC-32C (Castagnoli, RFC 3720 appendix B.4): the checksum of records on disk and of Kafka record batches.

/// Computes the CRC-32C of `bytes`; 0 for no bytes.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    ::crc32c::crc32c(bytes)
}

/// Extends `crc`, the checksum of the preceding data, by `bytes`: `extend(crc32c(a), b) == crc32c(a ++ b)`.
#[must_use]
pub fn extend(crc: u32, bytes: &[u8]) -> u32 {
    ::crc32c::crc32c_append(crc, bytes)
}

/// The polynomial without its highest term. As in all checksums here, the highest bit stands for x^0.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// At index `k`, the factor that moves a checksum past 2^k bytes: x^(8 * 2^k).
const SHIFTS: [u32; usize::BITS as usize] = {
    let mut shifts = [1 << (31 - 8); usize::BITS as usize];
    let mut k = 1;
    while k < shifts.len() {
        shifts[k] = multiply(shifts[k - 1], shifts[k - 1]);
        k += 1;
    }
    shifts
};

/// Joins two checksums without their data: `combine(crc32c(a), crc32c(b), b.len()) == crc32c(a ++ b)`.
///
/// The library's function builds matrices for each call, which takes longer than checksumming tens of kilobytes.
#[must_use]
#[doc(hidden)]
pub fn combine(first: u32, second: u32, second_bytes: usize) -> u32 {
    let shifts = SHIFTS.iter().enumerate().filter(|(k, _)| (second_bytes >> k) & 1 == 1);
    shifts.fold(first, |crc, (_, shift)| multiply(crc, *shift)) ^ second
}

/// Multiplies two polynomials modulo [`POLYNOMIAL`].
const fn multiply(mut a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    while a != 0 {
        if a & (1 << 31) != 0 {
            product ^= b;
        }
        a <<= 1;
        b = if b & 1 == 1 { (b >> 1) ^ POLYNOMIAL } else { b >> 1 };
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The check value that the CRC catalogue gives for CRC-32/ISCSI: another polynomial would fail it.
    #[test]
    fn checksum_matches_the_catalogue_check_value() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(extend(crc32c(b"1234"), b"56789"), 0xE306_9283);
    }

    #[test]
    fn combined_checksums_equal_that_of_the_whole() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for at in [0, 1, 33, 4_464, 69_999, 70_000] {
            let (first, second) = bytes.split_at(at);
            assert_eq!(combine(crc32c(first), crc32c(second), second.len()), crc32c(&bytes), "split at {at}");
        }
        assert_eq!(combine(7, 9, (1 << 30) + 5), ::crc32c::crc32c_combine(7, 9, (1 << 30) + 5));
    }
}
