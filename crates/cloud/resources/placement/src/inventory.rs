//! A provider's inventory of a resource class.

use proto::placement::state::v1 as stored;

/// An allocation ratio. Never negative or `NaN`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ratio {
    /// The bits of an `f64`, compared exactly.
    bits: u64,
}

impl Ratio {
    /// `milli` thousandths.
    pub fn from_milli(milli: u64) -> Ratio {
        Ratio { bits: (milli as f64 / 1000.0).to_bits() }
    }

    /// A ratio of `times`; `None` if that is negative or not finite.
    pub fn new(times: f64) -> Option<Ratio> {
        // Normalizes negative zero.
        (times >= 0.0 && times.is_finite()).then(|| Ratio { bits: (times + 0.0).to_bits() })
    }

    /// The number.
    pub fn as_f64(self) -> f64 {
        f64::from_bits(self.bits)
    }

    /// `amount` multiplied by the ratio, rounded down.
    fn of(self, amount: u64) -> u64 {
        match self.as_milli() {
            Some(milli) => u64::try_from(u128::from(amount) * u128::from(milli) / 1000).unwrap_or(u64::MAX),
            // Saturates.
            None => (amount as f64 * self.as_f64()) as u64,
        }
    }

    fn as_milli(self) -> Option<u64> {
        let milli = (self.as_f64() * 1000.0).round();
        (milli < u64::MAX as f64 && Ratio::from_milli(milli as u64) == self).then_some(milli as u64)
    }
}

/// How much of a class a provider has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inventory {
    /// The total amount.
    pub total: u64,
    /// The amount that is never allocated.
    pub reserved: u64,
    /// Least amount of one allocation.
    pub min_unit: u64,
    /// Greatest amount of one allocation.
    pub max_unit: u64,
    /// Amounts are multiples of this.
    pub step_size: u64,
    /// The allocation ratio.
    pub ratio: Ratio,
    /// The capacity before it was lowered; 0 if it never was, or has been restored. Earlier claims remain, so usage may
    /// exceed [`Inventory::capacity`].
    pub lowered_from: u64,
}

impl Inventory {
    /// An inventory of `total` with a ratio of `ratio_milli` thousandths and no unit constraints.
    pub fn plain(total: u64, ratio_milli: u64) -> Inventory {
        let ratio = Ratio::from_milli(ratio_milli);
        Inventory { total, reserved: 0, min_unit: 1, max_unit: total, step_size: 1, ratio, lowered_from: 0 }
    }

    /// The most that all claims together may hold.
    pub fn capacity(&self) -> u64 {
        self.ratio.of(self.total.saturating_sub(self.reserved)).min(store::port::COUNTER_MAX)
    }

    /// The most that claims made under this or an earlier inventory can hold.
    pub fn granted(&self) -> u64 {
        self.capacity().max(self.lowered_from)
    }

    /// This inventory as the successor of `old`.
    #[must_use]
    pub fn after(self, old: &Inventory) -> Inventory {
        let granted = old.granted();
        let lowered_from = if granted > self.capacity() { granted } else { 0 };
        Inventory { lowered_from, ..self }
    }

    /// Whether one claim may ask for `amount`.
    pub fn allows(&self, amount: u64) -> bool {
        amount >= self.min_unit && amount <= self.max_unit && amount.is_multiple_of(self.step_size.max(1))
    }

    pub(crate) fn to_stored(&self) -> stored::Inventory {
        let milli = self.ratio.as_milli().filter(|milli| *milli > 0);
        stored::Inventory {
            total: self.total,
            reserved: self.reserved,
            min_unit: self.min_unit,
            max_unit: self.max_unit,
            step_size: self.step_size,
            ratio_milli: milli.unwrap_or(0),
            lowered_from: self.lowered_from,
            ratio: if milli.is_some() { 0.0 } else { self.ratio.as_f64() },
        }
    }

    pub(crate) fn from_stored(stored: &stored::Inventory) -> Result<Inventory, String> {
        let ratio = match stored.ratio_milli {
            0 => Ratio::new(stored.ratio).ok_or_else(|| format!("{} is not a valid ratio", stored.ratio))?,
            milli => Ratio::from_milli(milli),
        };
        Ok(Inventory {
            total: stored.total,
            reserved: stored.reserved,
            min_unit: stored.min_unit,
            max_unit: stored.max_unit,
            step_size: stored.step_size,
            ratio,
            lowered_from: stored.lowered_from,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowered_capacity_is_remembered_until_restored() {
        let step = |before: &Inventory, ratio, granted| {
            let now = Inventory::plain(10, ratio).after(before);
            assert_eq!((now.capacity(), now.granted()), (10 * ratio / 1000, granted), "{ratio}");
            now
        };
        let first = Inventory::plain(10, 4000);
        assert_eq!(first.clone().after(&first), first);
        let lowered = step(&first, 1000, 40);
        let raised = step(&lowered, 2000, 40);
        let above = step(&raised, 5000, 50);
        assert_eq!(above.lowered_from, 0);
        step(&above, 4000, 50);
    }

    #[test]
    fn ratio_round_trips_and_capacity_rounds_down() {
        for (times, capacity) in
            [(0.0, 0), (0.333, 33), (1.0, 100), (1.2345, 123), (16.0, 1600), (3.4e38, i64::MAX as u64)]
        {
            let ratio = Ratio::new(times).unwrap();
            let inventory = Inventory { ratio, ..Inventory::plain(100, 1000) };
            assert_eq!((ratio.as_f64(), inventory.capacity()), (times, capacity));
            assert_eq!(Inventory::from_stored(&inventory.to_stored()), Ok(inventory));
        }
        assert_eq!(Ratio::new(-0.0), Ratio::new(0.0));
        assert!(Ratio::new(-1.0).or(Ratio::new(f64::NAN)).or(Ratio::new(f64::INFINITY)).is_none());
    }
}
