//! A bounded buffer of averages over consecutive intervals. Times are seconds on the history's clock.
//!
//! A value takes two bytes: a float without its sign and its low bits, so its error is at most 0.2 %.

use std::collections::VecDeque;

use proto::agent::state::v1::SavedLoadRing;

use super::reading::{Point, SERIES};

/// The bits of a float that are dropped.
const DROPPED_BITS: u32 = 15;
/// Every value unpacks to NaN.
const EMPTY: PackedPoint = [u16::MAX; SERIES];
/// A buffer grows by this many points. Doubling would exceed its limit.
const GROWTH_POINTS: usize = 16;

type PackedPoint = [u16; SERIES];

/// `value` must be finite and not negative.
fn pack(value: f32) -> u16 {
    ((value.to_bits() + (1 << (DROPPED_BITS - 1))) >> DROPPED_BITS) as u16
}

fn unpack(value: u16) -> f32 {
    f32::from_bits(u32::from(value) << DROPPED_BITS)
}

/// The newest `LEN` intervals of `STEP` seconds each. The interval that starts at `n * STEP` is slot `n`.
#[derive(Default)]
pub(super) struct Ring<const STEP: u64, const LEN: usize> {
    points: VecDeque<PackedPoint>,
    /// The slot of the last point.
    last_slot: u64,
    /// The sum and the number of the measured values behind each average of the last point.
    sums: [(f32, u16); SERIES],
}

/// The points of a period.
#[derive(Default)]
pub(super) struct Window {
    /// Oldest first.
    pub(super) points: Vec<Point>,
    pub(super) step_seconds: u64,
    /// The time since the start of the last point's interval.
    pub(super) age_seconds: u64,
}

impl<const STEP: u64, const LEN: usize> Ring<STEP, LEN> {
    /// Adds the load between two times. It fills every slot that began between them, so a late measurement leaves no gap.
    pub(super) fn add(&mut self, from: u64, to: u64, point: &Point) {
        let last = to / STEP;
        for slot in (from / STEP + 1).min(last)..=last {
            self.advance(slot);
            let Some(averages) = self.points.back_mut() else { return };
            for ((average, (sum, count)), value) in averages.iter_mut().zip(&mut self.sums).zip(point) {
                if value.is_finite() {
                    *sum += value;
                    *count = count.saturating_add(1);
                    *average = pack(*sum / f32::from(*count));
                }
            }
        }
    }

    /// Appends empty points up to `slot`.
    fn advance(&mut self, slot: u64) {
        let mut missing = slot.saturating_sub(self.last_slot);
        if self.points.is_empty() || missing >= LEN as u64 {
            self.points.clear();
            missing = 1;
        }
        for _ in 0..missing {
            if self.points.len() == LEN {
                self.points.pop_front();
            } else if self.points.len() == self.points.capacity() {
                self.points.reserve_exact(GROWTH_POINTS.min(LEN - self.points.len()));
            }
            self.points.push_back(EMPTY);
            (self.last_slot, self.sums) = (slot, Default::default());
        }
    }

    /// The points of the `LEN` slots up to `now`.
    pub(super) fn window(&self, now: u64) -> Window {
        let empty_slots = (now / STEP).saturating_sub(self.last_slot).min(LEN as u64) as usize;
        let expired = (self.points.len() + empty_slots).saturating_sub(LEN);
        let points: Vec<Point> = self.points.iter().skip(expired).map(|point| point.map(unpack)).collect();
        let age_seconds = if points.is_empty() { 0 } else { now.saturating_sub(self.last_slot * STEP) };
        Window { points, step_seconds: STEP, age_seconds }
    }

    pub(super) fn save(&self) -> SavedLoadRing {
        let points: Vec<u8> = self.points.iter().flatten().flat_map(|value| value.to_le_bytes()).collect();
        SavedLoadRing { step_seconds: STEP, last_slot: self.last_slot, points: points.into() }
    }

    /// The one of `saved` that has this resolution, unless it ends after `now`; otherwise an empty one.
    pub(super) fn restore(saved: &[SavedLoadRing], now: u64) -> Self {
        let found = saved.iter().find(|ring| ring.step_seconds == STEP && ring.last_slot <= now / STEP);
        let Some(saved) = found else { return Self::default() };
        let point = |bytes: &[u8]| -> PackedPoint {
            std::array::from_fn(|at| u16::from_le_bytes([bytes[2 * at], bytes[2 * at + 1]]))
        };
        let points = saved.points.rchunks_exact(size_of::<PackedPoint>()).take(LEN).rev().map(point).collect();
        Ring { points, last_slot: saved.last_slot, sums: Default::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::super::reading::GAP;
    use super::*;

    /// The first series, with `None` for a gap.
    fn values<const STEP: u64, const LEN: usize>(ring: &Ring<STEP, LEN>, now: u64) -> Vec<Option<f32>> {
        ring.window(now).points.iter().map(|point| point[0].is_finite().then_some(point[0])).collect()
    }

    #[test]
    fn packed_values_are_accurate() {
        for value in [0.0, 0.013, 1.0, 99.7, 123_456.0, 5.3e11, 3.7e19_f32] {
            assert!((unpack(pack(value)) - value).abs() <= value * 0.002, "{value}");
        }
    }

    #[test]
    fn slots_are_averaged_filled_and_expired() {
        let mut ring = Ring::<10, 5>::default();
        for (from, to, value) in [(100, 102, 2.0), (102, 104, GAP), (104, 109, 4.0), (109, 121, 7.0), (141, 145, 9.0)] {
            ring.add(from, to, &[value; SERIES]);
        }
        assert_eq!(values(&ring, 145), [Some(3.0), Some(7.0), Some(7.0), None, Some(9.0)]);
        assert_eq!((values(&ring, 173), ring.window(173).age_seconds), (vec![None, Some(9.0)], 33));
        assert!(values(&ring, 190).is_empty());
        ring.add(u64::MAX - 1, u64::MAX, &[1.0; SERIES]);
        assert_eq!(values(&ring, u64::MAX), [Some(1.0)]);
    }

    #[test]
    fn memory_grows_with_the_points_up_to_the_limit() {
        let mut ring = Ring::<1, 40>::default();
        assert_eq!(ring.points.capacity(), 0);
        for second in 1..=100_u8 {
            ring.add(u64::from(second) - 1, u64::from(second), &[f32::from(second); SERIES]);
            assert!(ring.points.capacity() <= (usize::from(second) + GROWTH_POINTS).min(40), "at {second}");
        }
        assert_eq!(values(&ring, 100), (61..=100_u8).map(|second| Some(f32::from(second))).collect::<Vec<_>>());
    }
}
