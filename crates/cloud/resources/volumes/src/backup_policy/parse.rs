//! The syntax of a policy: a timetable, then optionally `keep` and retention rules. Any word that is not understood is an
//! error.

use std::str::FromStr;

use super::parse_retention::parse_retention;
use super::parse_timetable::parse_timetable;
use super::retention::Retention;
use super::timetable::Timetable;
use super::words::{PolicyError, Words};

/// When to take backups, and which to retain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// When backups are due.
    pub timetable: Timetable,
    /// Which backups are retained.
    pub retention: Retention,
}

impl FromStr for Policy {
    type Err = PolicyError;

    fn from_str(text: &str) -> Result<Policy, PolicyError> {
        let mut words = Words::split(text);
        let timetable = parse_timetable(&mut words)?;
        let retention = parse_retention(&mut words, &timetable)?;
        Ok(Policy { timetable, retention })
    }
}
