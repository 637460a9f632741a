//! A trace: server arrivals and lifetimes, as CSV.
//!
//! The first line names the columns, in any order: `arrival_s`, `lifetime_s`, `vcpus`, `memory_mib` and `disk_gib` are
//! required; `project` and `image` are optional. Times are in seconds, with an optional fraction; a server without a
//! lifetime is never deleted. Public traces have this form, with other column names.

use std::collections::BTreeMap;
use std::fmt::Write;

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
/// The required columns come first.
const REQUIRED_COLUMNS: usize = 5;

impl Trace {
    /// Parses a trace.
    ///
    /// # Errors
    /// Names the first invalid line.
    pub fn parse(text: &str) -> Result<Trace, BadTrace> {
        let bad = |line: usize, reason: String| BadTrace { line: line + 1, reason };
        let mut lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
        let (first, head) = lines.next().ok_or_else(|| bad(0, "it is empty".into()))?;
        let mut positions = [None; COLUMNS.len()];
        for (position, name) in head.split(',').map(str::trim).enumerate() {
            let column = COLUMNS.iter().position(|column| *column == name);
            let column = column.ok_or_else(|| {
                bad(first, format!("there is no column {name:?}; the first line names some of {}", COLUMNS.join(", ")))
            })?;
            positions[column] = Some(position);
        }
        if let Some(missing) = (0..REQUIRED_COLUMNS).find(|column| positions[*column].is_none()) {
            return Err(bad(first, format!("the column {} is missing", COLUMNS[missing])));
        }
        let (mut trace, mut numbers) = (Trace::default(), BTreeMap::new());
        for (number, line) in lines {
            let fields: Vec<&str> = line.split(',').map(str::trim).collect();
            let field = |column: usize| {
                positions[column].and_then(|position| fields.get(position)).copied().unwrap_or_default()
            };
            let wrong = |column: usize| bad(number, format!("{:?} is no {}", field(column), COLUMNS[column]));
            let time = |column: usize| millis(field(column)).ok_or_else(|| wrong(column));
            let amount = |column: usize| field(column).parse::<u64>().map_err(|_| wrong(column));
            let size = Size { vcpus: amount(2)?, memory_mib: amount(3)?, disk_gib: amount(4)? };
            let lifetime_ms = if field(1).is_empty() { None } else { Some(time(1)?) };
            let mut named = |name: &str| {
                *numbers.entry(name.to_owned()).or_insert_with(|| {
                    trace.names.push(name.to_owned());
                    u32::try_from(trace.names.len() - 1).expect("a trace has fewer names than a u32 can count")
                })
            };
            let (project, image) = (named(field(5)), named(field(6)));
            trace.arrivals.push(Arrival { at_ms: time(0)?, lifetime_ms, size, project, image });
        }
        // A stable sort: simultaneous arrivals keep their order.
        trace.arrivals.sort_by_key(|arrival| arrival.at_ms);
        Ok(trace)
    }

    /// Writes it, so that [`Trace::parse`] reads the same.
    pub fn write(&self) -> String {
        let mut out = COLUMNS.join(",") + "\n";
        for arrival in &self.arrivals {
            let Arrival { at_ms, lifetime_ms, size, project, image } = arrival;
            let lifetime = lifetime_ms.map(seconds).unwrap_or_default();
            let (project, image) = (&self.names[*project as usize], &self.names[*image as usize]);
            let Size { vcpus, memory_mib, disk_gib } = size;
            let at = seconds(*at_ms);
            let _infallible = writeln!(out, "{at},{lifetime},{vcpus},{memory_mib},{disk_gib},{project},{image}");
        }
        out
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

/// `12.5` seconds as milliseconds.
fn millis(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !digits(whole) || !digits(fraction) {
        return None;
    }
    // Digits finer than a millisecond are truncated.
    let fraction = format!("{fraction:0<3}");
    whole.parse::<u64>().ok()?.checked_mul(1000)?.checked_add(fraction.get(..3)?.parse().ok()?)
}

fn seconds(millis: u64) -> String {
    let text = format!("{}.{:03}", millis / 1000, millis % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_round_trips_and_errors_name_the_line() {
        let text = "vcpus,memory_mib,disk_gib,arrival_s,lifetime_s,project\n\
                    # a remark\n\
                    4,8192,40,3.25,,p2\n\
                    1,1024,10,0,60.0009,p1\n";
        let trace = Trace::parse(text).unwrap();
        assert_eq!(trace.arrivals.len(), 2);
        let first = trace.arrivals[0];
        assert_eq!((first.at_ms, first.lifetime_ms, first.size.vcpus), (0, Some(60_000), 1));
        assert_eq!((trace.arrivals[1].at_ms, trace.arrivals[1].lifetime_ms), (3250, None));
        let again = Trace::parse(&trace.write()).unwrap();
        assert_eq!(again.write(), trace.write());
        assert_eq!(
            again.arrivals.iter().map(|one| one.size).collect::<Vec<_>>(),
            trace.sizes().into_keys().collect::<Vec<_>>()
        );
        for (text, line, part) in [
            ("", 1, "empty"),
            ("arrival_s,colour\n", 1, "colour"),
            ("arrival_s,lifetime_s,vcpus,memory_mib\n", 1, "disk_gib is missing"),
            ("arrival_s,lifetime_s,vcpus,memory_mib,disk_gib\n1,2,3,4,5\n1,-2,3,4,5\n", 3, "\"-2\" is no lifetime_s"),
            ("arrival_s,lifetime_s,vcpus,memory_mib,disk_gib\n1,2,many,4,5\n", 2, "\"many\" is no vcpus"),
        ] {
            let error = Trace::parse(text).unwrap_err();
            assert!(error.line == line && error.reason.contains(part), "{text:?}: {error}");
        }
    }
}
