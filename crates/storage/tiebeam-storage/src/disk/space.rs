/// The divisor for the share of a volume that is its reserve.
const RESERVE_SHARE: u64 = 20;
/// The smallest reserve, unless that is more than a quarter of the volume. New records are refused once only the
/// reserve is free.
const RESERVE_BYTES_MIN: u64 = 32 * 1024 * 1024;
/// The largest reserve, which a volume of 20 GiB reaches. New records are refused once only the reserve is free.
const RESERVE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The size of a volume and its free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The size in bytes.
    pub total_bytes: u64,
    /// The bytes that this process may still write.
    pub free_bytes: u64,
}

impl Space {
    /// Returns the free bytes that records of topics must leave to all other data: a twentieth of the volume, between
    /// 32 MiB and 1 GiB, and at most a quarter.
    #[must_use]
    pub fn reserve_bytes(self) -> u64 {
        (self.total_bytes / RESERVE_SHARE).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX).min(self.total_bytes / 4)
    }

    /// Returns the free bytes beyond the reserve.
    #[must_use]
    pub fn spare_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_leaves_most_of_any_volume_to_records() {
        let reserve_mib = |mib: u64| Space { total_bytes: mib << 20, free_bytes: 0 }.reserve_bytes() >> 20;
        assert_eq!([4, 300, 10_000, 4_000_000].map(reserve_mib), [1, 32, 500, 1024]);
    }
}
