//! Limits the cost of one evaluation, which is the product of the sizes of the rules and the claims.

use std::cell::Cell;

use super::outcome::MappingError;

/// A step is about one byte that passes one state of a regular expression. This suffices to compare 1,000 UUIDs with the
/// lists of 1,000 rules.
const STEPS_MAX: usize = 100_000_000;
/// The cost of a text apart from its bytes, so that empty ones count too.
const STEPS_PER_TEXT: usize = 16;

/// The remaining steps.
pub(super) struct Budget(Cell<usize>);

impl Budget {
    pub(super) fn new() -> Budget {
        Budget(Cell::new(STEPS_MAX))
    }

    /// Accounts for a pass over `text`.
    pub(super) fn charge(&self, text: &str, steps_per_byte: usize) -> Result<(), MappingError> {
        let steps = (text.len() + STEPS_PER_TEXT).saturating_mul(steps_per_byte);
        // The whole evaluation fails: skipping a rule could select the user of a later one.
        self.0.set(self.0.get().checked_sub(steps).ok_or(MappingError::TooCostly)?);
        Ok(())
    }
}
