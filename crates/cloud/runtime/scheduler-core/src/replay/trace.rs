//! A trace: server arrivals and lifetimes, as CSV.
//!
//! A header names the columns, in any order: `arrival_s`, `lifetime_s`, `vcpus`, `memory_mib` and `disk_gib` are
//! required; `project` and `image` are optional. Times are in seconds, with an optional fraction; a server without a
//! lifetime is never deleted. Public traces have this form, with other column names.

mod number;
mod parse;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

/// A server's resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size {
    /// vCPUs.
    pub vcpus: u64,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Disk in GiB.
    pub disk_gib: u64,
}

/// The arrival of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Arrival {
    /// When, in milliseconds from the beginning.
    pub at_ms: u64,
    /// Its lifetime; `None`: until the end.
    pub lifetime_ms: Option<u64>,
    /// Its size.
    pub size: Size,
    /// Its project: an index into [`Trace::names`].
    pub project: u32,
    /// Its image: another index.
    pub image: u32,
}

/// All arrivals, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// The servers.
    pub arrivals: Vec<Arrival>,
    /// The names of projects and images.
    pub names: Vec<String>,
}

/// A trace parse error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct BadTrace {
    /// The line, from 1.
    pub line: usize,
    /// The problem.
    pub reason: String,
}

const COLUMNS: [&str; 7] = ["arrival_s", "lifetime_s", "vcpus", "memory_mib", "disk_gib", "project", "image"];

impl Trace {
    /// Writes it, so that [`Trace::parse`] reads the same.
    pub fn write(&self) -> String {
        let mut writer = csv::Writer::from_writer(Vec::new());
        let rows = self.arrivals.iter().map(|Arrival { at_ms, lifetime_ms, size, project, image }| {
            [
                seconds(*at_ms),
                lifetime_ms.map(seconds).unwrap_or_default(),
                size.vcpus.to_string(),
                size.memory_mib.to_string(),
                size.disk_gib.to_string(),
                as_text(&self.names[*project as usize]),
                as_text(&self.names[*image as usize]),
            ]
        });
        for row in std::iter::once(COLUMNS.map(str::to_owned)).chain(rows) {
            writer.write_record(row).expect("the rows have equal lengths, and memory accepts every write");
        }
        let bytes = writer.into_inner().expect("memory accepts every write");
        String::from_utf8(bytes).expect("all fields are text")
    }

    /// From the first arrival to the last, or to the last end if that is known to be earlier.
    pub fn span_ms(&self) -> u64 {
        self.arrivals.last().map_or(0, |last| last.at_ms)
    }

    /// How many servers of each size there are, the smallest first.
    pub fn sizes(&self) -> BTreeMap<Size, u64> {
        let mut sizes = BTreeMap::new();
        self.arrivals.iter().for_each(|arrival| *sizes.entry(arrival.size).or_default() += 1);
        sizes
    }
}

/// Whether a spreadsheet would evaluate the name, apart from leading apostrophes.
fn is_formula(name: &str) -> bool {
    name.trim_start_matches('\'').starts_with(['=', '+', '-', '@'])
}

/// A leading apostrophe makes spreadsheets treat a field as text.
fn as_text(name: &str) -> String {
    if is_formula(name) { format!("'{name}") } else { name.to_owned() }
}

fn seconds(millis: u64) -> String {
    let text = format!("{}.{:03}", millis / 1000, millis % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
