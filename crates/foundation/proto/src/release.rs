//! The version of this release, and the format levels that it supports.
//!
//! A [`Format`] versions all data that is sent between processes or persisted: records, journals, agent logs, backups
//! and RPC. A cell has one level. A release runs a cell of its own or the previous level, and writes that level until
//! the operator finishes the upgrade. Older levels only label old data, which the binary converts once.
//!
//! The commit of a build is known only to the binary, so that a commit does not rebuild every crate.

use std::fmt;

/// The version of this release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The version of peers that do not state a format level.
pub const VERSION_WITHOUT_FORMAT: &str = "0.1.0";

/// A format level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Format(u32);

impl Format {
    /// The level of release 0.1.0. It is also that of every store, log and peer that states none.
    pub const V2: Format = Format(2);
    /// The level of release 0.2.0, and the first that stores, logs and peers state.
    pub const V3: Format = Format(3);
    /// The level of release 0.3.0.
    pub const V4: Format = Format(4);
    /// The level of release 0.4.0.
    pub const V5: Format = Format(5);

    /// The level of the release that can run beside this one. It changes with releases, so it must not gate a feature.
    pub const PREVIOUS: Format = Format::V4;
    /// The newest level that this release supports. It changes with releases, so it must not gate a feature.
    pub const CURRENT: Format = Format::V5;

    /// The level that a message states. Older releases leave the number out or send a lower one.
    pub const fn new(number: u32) -> Format {
        if number < Format::V2.0 { Format::V2 } else { Format(number) }
    }

    /// The level that a header or a fact states, if there is one.
    pub fn from_text(text: Option<&str>) -> Format {
        text.and_then(|text| text.parse().ok()).map_or(Format::V2, Format::new)
    }

    /// Its number.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The number for a protobuf field. It is 0 for format 2, whose messages must not contain the field.
    pub fn to_field(self) -> u32 {
        if self >= Format::V3 { self.0 } else { 0 }
    }
}

impl Default for Format {
    fn default() -> Format {
        Format::V2
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_level_is_format_2() {
        for text in [None, Some(""), Some("0"), Some("1"), Some("three")] {
            assert_eq!(Format::from_text(text), Format::V2, "{text:?}");
        }
        assert!(Format::from_text(Some("99")) > Format::CURRENT);
        for format in [Format::V2, Format::V3, Format::V4, Format::V5] {
            assert_eq!(Format::new(format.to_field()), format);
        }
    }
}
