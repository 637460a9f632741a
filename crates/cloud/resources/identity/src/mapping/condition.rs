//! A rule's `remote` part: conditions on claims, and the values that they capture.

use std::collections::BTreeSet;

use super::budget::Budget;
use super::claims::{Claim, ClaimValue, Claims};
use super::outcome::{MappingError, Mismatch, Note, RuleOutcome, sample, shorten};
use super::pattern::Pattern;
use super::template::{Capture, Captures, STEPS_PER_OUTPUT_BYTE};

/// The use of a condition's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Test {
    AnyOneOf,
    NotAnyOf,
    Whitelist,
    /// Also an entry with only a `type`, whose list is empty.
    Blacklist,
}

/// One entry of `remote`.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    pub(super) claim: String,
    pub(super) test: Test,
    pub(super) listed: BTreeSet<String>,
    /// The compiled list, if it consists of regular expressions.
    pub(super) patterns: Option<Vec<Pattern>>,
}

/// Returns the captures if all conditions hold. Otherwise `outcome` names the first one that does not.
pub(super) fn match_all<'a>(
    conditions: &'a [Condition],
    claims: &'a Claims,
    budget: &'a Budget,
    outcome: &mut RuleOutcome,
) -> Result<Option<Captures<'a>>, MappingError> {
    let mut captured = Vec::new();
    for condition in conditions {
        outcome.mismatch = match claims.find(&condition.claim) {
            Ok(claim) => {
                claim.values.iter().try_for_each(|value| budget.charge(&value.text, 1))?;
                let mismatch = condition.find_mismatch(&claim, budget)?;
                if condition.is_capture() {
                    captured.push((condition, claim));
                }
                mismatch
            }
            Err(mismatch) => Some(mismatch),
        };
        if outcome.mismatch.is_some() {
            return Ok(None);
        }
    }
    let all = captured.into_iter().map(|(condition, claim)| condition.capture(&claim, budget, &mut outcome.notes));
    Ok(Some(Captures { all: all.collect::<Result<_, _>>()?, budget }))
}

impl Condition {
    /// Whether placeholders count it.
    pub(super) fn is_capture(&self) -> bool {
        matches!(self.test, Test::Whitelist | Test::Blacklist)
    }

    fn find_mismatch(&self, claim: &Claim<'_>, budget: &Budget) -> Result<Option<Mismatch>, MappingError> {
        match self.test {
            Test::AnyOneOf => {
                for value in &claim.values {
                    if self.includes(value, budget)? {
                        return Ok(None);
                    }
                }
                let expected = sample(self.listed.iter().map(String::as_str));
                Ok(Some(Mismatch::MissingValue { claim: self.claim.clone(), expected, found: sample_values(claim) }))
            }
            Test::NotAnyOf => {
                for value in &claim.values {
                    if self.excludes(claim, value, budget)? {
                        let value = shorten(&value.text);
                        return Ok(Some(Mismatch::ExcludedValue { claim: self.claim.clone(), value }));
                    }
                }
                Ok(None)
            }
            Test::Whitelist | Test::Blacklist => Ok(None),
        }
    }

    fn capture<'a>(
        &'a self,
        claim: &Claim<'a>,
        budget: &Budget,
        notes: &mut Vec<Note>,
    ) -> Result<Capture<'a>, MappingError> {
        let mut seen = BTreeSet::new();
        let mut values = Vec::new();
        for value in &claim.values {
            let passes = if self.test == Test::Whitelist {
                self.includes(value, budget)?
            } else {
                !self.excludes(claim, value, budget)?
            };
            if passes && seen.insert(&value.text) {
                budget.charge(&value.text, STEPS_PER_OUTPUT_BYTE)?;
                values.push(value.text.clone());
            }
        }
        if values.is_empty() {
            notes.push(Note::NoValues { claim: self.claim.clone(), found: sample_values(claim) });
        }
        Ok(Capture { claim: &self.claim, values, is_list: claim.is_list })
    }

    /// Whether the value is on the list.
    fn includes(&self, value: &ClaimValue<'_>, budget: &Budget) -> Result<bool, MappingError> {
        Ok(value.synonyms.iter().any(|synonym| self.listed.contains(*synonym)) || self.matches(&value.text, budget)?)
    }

    /// Whether the value is on a list of exclusions, also as Keystone would read it. That reading never grants access,
    /// but must still deny it.
    fn excludes(&self, claim: &Claim<'_>, value: &ClaimValue<'_>, budget: &Budget) -> Result<bool, MappingError> {
        // Some providers join their values for Keystone.
        for part in value.text.split(|letter| letter == ';' && !claim.is_list) {
            // Python's `$` also matches before a final newline.
            let part = part.strip_suffix('\n').unwrap_or(part);
            if part.len() < value.text.len() && self.matches(part, budget)? {
                return Ok(true);
            }
        }
        self.includes(value, budget)
    }

    fn matches(&self, text: &str, budget: &Budget) -> Result<bool, MappingError> {
        let Some(patterns) = &self.patterns else { return Ok(self.listed.contains(text)) };
        for pattern in patterns {
            budget.charge(text, pattern.steps_per_byte)?;
            if pattern.regex.is_match(text) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn sample_values(claim: &Claim<'_>) -> Vec<String> {
    sample(claim.values.iter().map(|value| &*value.text))
}
