//! Seeded random numbers that are the same on every machine.

use crate::mix;

/// A deterministic random number generator.
#[derive(Clone, Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    /// A generator for `seed`; each purpose gets an independent sequence.
    pub fn new(seed: u64, purpose: &str) -> SeededRng {
        let purpose = purpose.bytes().fold(seed, |sum, byte| mix(sum ^ u64::from(byte)));
        SeededRng(mix(purpose))
    }

    /// Any number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// A number below `below`; 0, if that is 0.
    pub fn below(&mut self, below: u64) -> u64 {
        u64::try_from((u128::from(self.draw()) * u128::from(below)) >> 64).unwrap_or_default()
    }

    /// A weighted choice from `all`; the last element if all weights are zero.
    pub fn pick<'a, T>(&mut self, all: &'a [T], weight: impl Fn(&T) -> u64) -> &'a T {
        let mut drawn = self.below(all.iter().map(&weight).sum());
        let found = all.iter().find(|one| {
            let weight = weight(one);
            let is_it = drawn < weight;
            drawn = drawn.saturating_sub(weight);
            is_it
        });
        found.unwrap_or_else(|| &all[all.len() - 1])
    }

    /// Samples a distribution given by sorted quantiles: (per mille, value). Uniform between two points.
    pub fn from(&mut self, points: &[(u64, u64)]) -> u64 {
        let drawn = self.below(1000);
        let after = points.iter().position(|(share, _)| *share > drawn).unwrap_or(points.len() - 1).max(1);
        let ((low, least), (high, most)) = (points[after - 1], points[after]);
        // A second draw selects the value between the two points.
        debug_assert!(low < high && least <= most, "points are in order");
        least + self.below(most - least + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_numbers() {
        let mut rng = SeededRng::new(7, "test");
        let drawn: Vec<u64> = (0..4).map(|_| rng.below(1000)).collect();
        let mut again = SeededRng::new(7, "test");
        assert_eq!(drawn, (0..4).map(|_| again.below(1000)).collect::<Vec<_>>());
        assert_ne!(drawn, (0..4).map(|_| SeededRng::new(7, "another").below(1000)).collect::<Vec<_>>());
        let points = [(0, 10), (500, 20), (1000, 100)];
        let mut below = 0;
        for _ in 0..10_000 {
            let drawn = rng.from(&points);
            assert!((10..=100).contains(&drawn));
            below += u32::from(drawn < 20);
        }
        assert!((4000..6000).contains(&below), "{below}");
    }
}
