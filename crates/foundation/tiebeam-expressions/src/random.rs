//! Random numbers that follow from a seed, so that a replay draws the same ones.

/// Draws numbers from a seed: SplitMix64 over the first half, mixed with the second.
#[derive(Clone, Debug)]
pub struct Random {
    state: u64,
    salt: u64,
}

impl Random {
    /// Starts at `seed`; give each execution its own, with 128 bits of entropy, since ids are drawn from it.
    #[must_use]
    pub const fn new([state, salt]: [u64; 2]) -> Self {
        Self { state, salt }
    }

    /// Returns the seed from which the further numbers follow.
    #[doc(hidden)]
    #[must_use]
    pub const fn seed(&self) -> [u64; 2] {
        [self.state, self.salt]
    }

    /// Draws a number from the whole range of `u64`, and advances the seed.
    pub const fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(mix(self.state) ^ self.salt)
    }

    /// Returns a number in `[0, 1)`.
    pub fn fraction(&mut self) -> f64 {
        const BITS: u32 = 53;
        #[expect(clippy::cast_precision_loss, reason = "53 bits fit")]
        let drawn = (self.next() >> (64 - BITS)) as f64;
        drawn / (1_u64 << BITS) as f64
    }

    /// Returns a number in `from..to`, or `None` if the range is empty.
    pub fn between(&mut self, from: i64, to: i64) -> Option<i64> {
        let count = i128::from(to) - i128::from(from);
        if count <= 0 {
            return None;
        }
        let offset = (i128::from(self.next()) * count) >> 64;
        i64::try_from(i128::from(from) + offset).ok()
    }

    /// A UUID of version 4.
    pub fn uuid(&mut self) -> String {
        let high = self.next();
        let low = self.next();
        let high = high & !0xf000 | 0x4000;
        let low = low & !(0b11 << 62) | 0b10 << 62;
        format!(
            "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
            high >> 32,
            high >> 16 & 0xffff,
            high & 0xffff,
            low >> 48,
            low & 0xffff_ffff_ffff
        )
    }
}

const fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_of_version_4_and_differ() {
        let mut random = Random::new([1, 2]);
        let a = random.uuid();
        let b = random.uuid();
        assert_ne!(a, b);
        assert_eq!((a.len(), &a[14..15]), (36, "4"));
        assert!("89ab".contains(&a[19..20]));
    }

    #[test]
    fn numbers_stay_between_their_bounds() {
        let mut random = Random::new([1, 2]);
        let drawn: Vec<i64> = (0..200).map(|_| random.between(-2, 2).unwrap()).collect();
        assert_eq!((drawn.iter().min(), drawn.iter().max()), (Some(&-2), Some(&1)));
        assert!(random.between(i64::MIN, i64::MAX).is_some());
        assert_eq!(random.between(3, 3), None);
    }
}
