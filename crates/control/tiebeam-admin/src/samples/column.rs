//! Stores the samples of one number compactly.
//!
//! Only changes are stored, so a number that stays the same takes no further memory. A change is the number of ticks
//! since the change before, and then the difference as a variable-length integer or the new value in eight bytes. A
//! busy counter takes two to four bytes a sample.

use std::collections::VecDeque;

/// The number of a sample. All metrics of a store are sampled together.
pub type Tick = u64;

/// The value while a series doesn't exist.
pub(super) const ABSENT: f64 = f64::NAN;

/// Integers up to this size, and their differences, are exact in an `f64`.
const INTEGER_MAX: f64 = (1_u64 << 52) as f64;

/// How the increase of a column is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Growth {
    /// A counter that was 0 before its first sample. Without this, the first error of a kind would go unnoticed.
    CounterFromZero,
    /// A counter that existed before its first sample.
    Counter,
    /// A gauge. Only differences between neighbouring samples count.
    Gauge,
}

/// The samples of one number.
#[derive(Debug)]
pub(super) struct Column {
    first: Change,
    last: Change,
    /// The changes after `first`.
    encoded: VecDeque<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    tick: Tick,
    value: f64,
}

impl Column {
    pub(super) const fn new(tick: Tick, value: f64) -> Self {
        Self { first: Change { tick, value }, last: Change { tick, value }, encoded: VecDeque::new() }
    }

    /// Returns the newest value.
    pub(super) fn newest(&self) -> Option<f64> {
        Some(self.last.value).filter(|value| !value.is_nan())
    }

    /// Returns the tick of the oldest change that is kept.
    pub(super) const fn since(&self) -> Tick {
        self.first.tick
    }

    /// Returns whether the number has been absent from `tick` on.
    pub(super) fn has_ended_by(&self, tick: Tick) -> bool {
        self.newest().is_none() && self.last.tick <= tick
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.encoded.capacity()
    }

    /// Adds the sample of a tick after the newest one.
    pub(super) fn push(&mut self, tick: Tick, value: f64) {
        if value.to_bits() == self.last.value.to_bits() {
            return;
        }

        // Doubling would leave up to half of the memory unused.
        if self.encoded.capacity() - self.encoded.len() < 20 {
            self.encoded.reserve_exact(32 + self.encoded.len() / 8);
        }

        let is_integer = |value: f64| value.abs() <= INTEGER_MAX && value.fract() == 0.0;
        let has_difference = is_integer(value) && is_integer(self.last.value);
        self.push_integer((tick - self.last.tick) << 1 | u64::from(has_difference));
        if has_difference {
            let difference = (value - self.last.value) as i64;
            self.push_integer(((difference << 1) ^ (difference >> 63)).cast_unsigned());
        } else {
            self.encoded.extend(value.to_le_bytes());
        }
        self.last = Change { tick, value };
    }

    /// Removes the samples before `oldest`.
    pub(super) fn trim(&mut self, oldest: Tick) {
        loop {
            let mut bytes = self.encoded.iter().copied();
            let Some(next) = self.first.next(&mut bytes).filter(|next| next.tick <= oldest) else { break };
            let length = self.encoded.len() - bytes.len();
            self.encoded.drain(..length);
            self.first = next;
        }
        if self.encoded.capacity() > 2 * self.encoded.len() + 64 {
            self.encoded.shrink_to_fit();
        }
    }

    pub(super) fn decode(&self, growth: Growth) -> Decoded {
        let mut bytes = self.encoded.iter().copied();
        let changes = std::iter::successors(Some(self.first), |change| change.next(&mut bytes));

        let mut before = if growth == Growth::CounterFromZero { 0.0 } else { ABSENT };
        let mut total = 0.0;
        let with_total = |change: Change| {
            let has_reset = growth != Growth::Gauge && change.value < before;
            let increase = if has_reset { change.value } else { change.value - before };
            if increase.is_finite() {
                total += increase;
            }
            if growth == Growth::Gauge || !change.value.is_nan() {
                before = change.value;
            }
            (change, total)
        };
        Decoded(changes.map(with_total).collect())
    }

    fn push_integer(&mut self, mut integer: u64) {
        while integer >= 0x80 {
            self.encoded.push_back(integer as u8 | 0x80);
            integer >>= 7;
        }
        self.encoded.push_back(integer as u8);
    }
}

impl Change {
    /// Reads the change after this one.
    fn next(self, bytes: &mut impl Iterator<Item = u8>) -> Option<Self> {
        let head = read_integer(bytes)?;
        let value = if head & 1 == 1 {
            let zigzag = read_integer(bytes)?;
            self.value + ((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()) as f64
        } else {
            f64::from_le_bytes(std::array::from_fn(|_| bytes.next().unwrap_or_default()))
        };
        Some(Self { tick: self.tick + (head >> 1), value })
    }
}

fn read_integer(bytes: &mut impl Iterator<Item = u8>) -> Option<u64> {
    let mut integer = 0;
    for (byte, shift) in bytes.zip((0..64).step_by(7)) {
        integer |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(integer);
        }
    }
    None
}

/// The changes of a column, each with the increase up to it.
#[derive(Debug)]
pub struct Decoded(Vec<(Change, f64)>);

impl Decoded {
    /// Returns the value in a sample; none if the number was absent then.
    pub fn value(&self, tick: Tick) -> Option<f64> {
        self.up_to(tick).last().map(|(change, _)| change.value).filter(|value| !value.is_nan())
    }

    /// Returns the increase from one sample to a later one; none if the number was absent in all samples after `from`.
    pub fn increase(&self, from: Tick, to: Tick) -> Option<f64> {
        let total = |tick| self.up_to(tick).last().map_or(0.0, |(_, total)| *total);
        let mut within = self.up_to(to).iter().skip(self.up_to(from + 1).len().saturating_sub(1));
        within.any(|(change, _)| !change.value.is_nan()).then(|| total(to) - total(from))
    }

    fn up_to(&self, tick: Tick) -> &[(Change, f64)] {
        &self.0[..self.0.partition_point(|(change, _)| change.tick <= tick)]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn column(values: &[f64]) -> Column {
        let mut column = Column::new(1, values[0]);
        (2..).zip(&values[1..]).for_each(|(tick, value)| column.push(tick, *value));
        column
    }

    #[test]
    fn increase_survives_resets_and_gaps() {
        let column = column(&[5.0, 8.0, 2.0, ABSENT, ABSENT, 6.0]);
        let growths = [Growth::CounterFromZero, Growth::Counter, Growth::Gauge];
        assert_eq!(growths.map(|growth| column.decode(growth).increase(0, 6)), [14.0, 9.0, -3.0].map(Some));
        let counter = column.decode(Growth::Counter);
        assert_eq!([counter.increase(2, 5), counter.increase(3, 5)], [Some(2.0), None]);
    }

    proptest! {
        #[test]
        fn kept_samples_are_read_back_exactly(
            values in prop::collection::vec(
                prop_oneof![
                    Just(ABSENT), Just(7.0), Just(INTEGER_MAX), Just(-INTEGER_MAX), prop::num::f64::NORMAL,
                    any::<i16>().prop_map(f64::from), any::<i64>().prop_map(|integer| integer as f64),
                ],
                1..200,
            ),
            oldest in 0..200_u64,
        ) {
            let mut column = column(&values);
            column.trim(oldest);
            let decoded = column.decode(Growth::Gauge);
            for (tick, value) in (1..).zip(values).filter(|(tick, _)| *tick >= oldest) {
                prop_assert_eq!(decoded.value(tick), Some(value).filter(|value| !value.is_nan()));
            }
        }
    }
}
