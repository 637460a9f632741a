//! Shared pools: their ids, and a node's report about each, which is one of its facts. A similar fact reports a lack of
//! space on the node's own disk.

mod kind;

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

pub use kind::{Capabilities, Fencing, PoolKind, capabilities};
use kind::{NFS_PREFIX, OPENSTACK_PREFIX};

use crate::health::one_line;
use crate::known_bugs::Version;

/// The fact of a node with disks in the Ceph cluster that Mainstay manages: their number.
pub const MANAGED_DISKS: &str = "ceph_disks";
/// The fact of a node whose pools are simulated. It reaches them without a report.
pub const SIMULATED: &str = "simulated_pools";

/// The prefix of a report's fact, followed by the pool's id.
const FACT_PREFIX: &str = "pool.";
const MARKER_BYTES_MAX: usize = 64;
/// The free space below which a pool is full: this share of it, and at most this many bytes.
const FULL_PERCENT: u64 = 2;
const FULL_BYTES_MAX: u64 = 100 << 30;
const NEARLY_FULL_PERCENT: u64 = 15;
const DISK_SHORTFALL_FACT: &str = "disk_shortfall";

/// The id of the NFS pool with this name.
pub fn nfs_id(name: &str) -> String {
    format!("{NFS_PREFIX}:{name}")
}

/// The id of the Ceph pool with this name that OpenStack uses too.
pub fn openstack_id(name: &str) -> String {
    format!("{OPENSTACK_PREFIX}:{name}")
}

/// Whether OpenStack has images in the pool with this id.
pub fn is_shared_with_openstack(pool: &str) -> bool {
    pool.split_once(':').is_some_and(|(prefix, _)| prefix == OPENSTACK_PREFIX)
}

/// The name that operators have given a pool.
pub fn display_name(pool: &str) -> &str {
    pool.split_once(':').map_or(pool, |(_, name)| name)
}

/// A pool's `storage_protocol`.
pub fn protocol(pool: &str) -> &'static str {
    capabilities(pool).protocol
}

/// Whether `text` can be the marker of a share. Markers are ordered by their creation time.
pub fn is_marker(text: &str) -> bool {
    (1..=MARKER_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

/// The capacity of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolSpace {
    /// Its size.
    pub total_bytes: u64,
    /// The bytes that can still be written.
    pub free_bytes: u64,
}

impl PoolSpace {
    /// Whether new volumes are refused. The remaining space is for the existing ones.
    pub fn is_full(self) -> bool {
        self.free_bytes <= self.reserve_bytes()
    }

    /// The free space at which it is full.
    pub fn reserve_bytes(self) -> u64 {
        (self.total_bytes / 100 * FULL_PERCENT).min(FULL_BYTES_MAX)
    }

    /// The bytes that the recycle bin should release. Reports lag, so this begins well before the pool is full.
    pub fn shortfall_bytes(self) -> u64 {
        (3 * self.reserve_bytes()).saturating_sub(self.free_bytes)
    }

    /// Whether an operator should add space.
    pub fn is_nearly_full(self) -> bool {
        self.free_bytes <= self.total_bytes / 100 * NEARLY_FULL_PERCENT
    }

    /// Whether this measurement is worth a write to the store: it differs by a percent, or has crossed a threshold.
    pub fn differs_from(self, reported: PoolSpace) -> bool {
        let change = self.free_bytes.abs_diff(reported.free_bytes).max(self.total_bytes.abs_diff(reported.total_bytes));
        change > reported.total_bytes / 100
            || (self.is_full(), self.is_nearly_full()) != (reported.is_full(), reported.is_nearly_full())
            || (self.shortfall_bytes() == 0) != (reported.shortfall_bytes() == 0)
    }
}

impl fmt::Display for PoolSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shift, unit) = if self.total_bytes >> 30 < 100 { (20, "MiB") } else { (30, "GiB") };
        write!(f, "{} of {} {unit} free", self.free_bytes >> shift, self.total_bytes >> shift)
    }
}

/// A node's report about a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolReport {
    /// The wall time of the measurement, in microseconds.
    pub measured_us: u64,
    /// The capacity; `None` with an error.
    pub space: Option<PoolSpace>,
    /// The oldest marker that the node has found on the share of an NFS pool. It is retained during an error.
    pub marker: Option<String>,
    /// Why the node cannot use the pool.
    pub error: Option<String>,
    /// A version with a known bug that an OSD of a Ceph pool runs.
    pub bad_version: Option<Version>,
    /// The free space that a refused call on the node waits for; 0: none waits. Format 4.
    pub demand_bytes: u64,
}

impl PoolReport {
    /// The bytes that the recycle bin should release, for the pool's reserve or for a waiting call.
    pub fn shortfall_bytes(&self) -> u64 {
        self.space.map_or(0, |space| space.shortfall_bytes().max(self.demand_bytes.saturating_sub(space.free_bytes)))
    }

    /// The report about `pool` in a node's facts.
    pub fn of(facts: &BTreeMap<String, String>, pool: &str) -> Option<PoolReport> {
        facts.get(&format!("{FACT_PREFIX}{pool}")).map(|text| PoolReport::parse(text))
    }

    /// All reports in a node's facts, each with its pool.
    pub fn all(facts: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, PoolReport)> {
        facts.iter().filter_map(|(name, text)| Some((name.strip_prefix(FACT_PREFIX)?, PoolReport::parse(text))))
    }

    /// Its fact.
    pub fn to_fact(&self, pool: &str) -> (String, String) {
        let mut text = format!("at={}", self.measured_us);
        if let Some(PoolSpace { total_bytes, free_bytes }) = self.space {
            write!(text, " total={total_bytes} free={free_bytes}").expect("writing to a String does not fail");
        }
        if self.demand_bytes > 0 {
            write!(text, " demand={}", self.demand_bytes).expect("writing to a String does not fail");
        }
        let bad_version = self.bad_version.map(|version| version.to_string());
        for (name, value) in [(" marker=", &self.marker), (" bad_version=", &bad_version), (" error=", &self.error)] {
            if let Some(value) = value {
                text.extend([name, one_line(value).as_str()]);
            }
        }
        (format!("{FACT_PREFIX}{pool}"), text)
    }

    /// Facts are untrusted.
    fn parse(text: &str) -> PoolReport {
        let (fields, error) = text.split_once(" error=").map_or((text, None), |(fields, error)| (fields, Some(error)));
        let field = |name: &str| fields.split(' ').find_map(|field| field.strip_prefix(name));
        let number = |name: &str| field(name)?.parse::<u64>().ok();
        let space = number("total=").zip(number("free="));
        PoolReport {
            measured_us: number("at=").unwrap_or(0),
            space: space.map(|(total_bytes, free_bytes)| PoolSpace { total_bytes, free_bytes }),
            marker: field("marker=").filter(|marker| is_marker(marker)).map(str::to_owned),
            error: error.map(one_line),
            bad_version: field("bad_version=").and_then(Version::find_in),
            demand_bytes: number("demand=").unwrap_or(0),
        }
    }
}

/// A node's report that its own disk is short of free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskShortfall {
    /// The wall time of the measurement, in microseconds. It only distinguishes reports.
    pub measured_us: u64,
    /// The bytes that the recycle bin should release.
    pub bytes: u64,
}

impl DiskShortfall {
    /// The report in a node's facts; `None`: the node has enough space.
    pub fn of(facts: &BTreeMap<String, String>) -> Option<DiskShortfall> {
        let (measured, bytes) = facts.get(DISK_SHORTFALL_FACT)?.strip_prefix("at=")?.split_once(" bytes=")?;
        Some(DiskShortfall { measured_us: measured.parse().ok()?, bytes: bytes.parse().ok()? })
    }

    /// Its fact.
    pub fn to_fact(self) -> (String, String) {
        (DISK_SHORTFALL_FACT.to_owned(), format!("at={} bytes={}", self.measured_us, self.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(total_gib: u64, free_mib: u64) -> PoolSpace {
        PoolSpace { total_bytes: total_gib << 30, free_bytes: free_mib << 20 }
    }

    #[test]
    fn report_survives_its_fact() {
        let measured = PoolReport {
            measured_us: 7,
            space: Some(space(1, 2)),
            marker: Some("1-a".into()),
            error: None,
            bad_version: Some(Version(18, 2, 6)),
            demand_bytes: 9,
        };
        let failed = PoolReport { space: None, error: Some("no total=1 free=1 error=x".into()), ..measured.clone() };
        for report in [measured, failed] {
            let facts = BTreeMap::from([report.to_fact("nfs:a"), ("other".to_owned(), String::new())]);
            assert_eq!(PoolReport::all(&facts).collect::<Vec<_>>(), [("nfs:a", report)]);
        }
        assert_eq!(PoolReport::parse("total=x free=1 marker=a/b"), PoolReport::default());
    }

    #[test]
    fn only_significant_changes_are_reported() {
        assert!(!space(100, 50_000).differs_from(space(100, 50_900)));
        assert!(space(100, 50_000).differs_from(space(100, 51_100)));
        assert!(space(200, 50_000).differs_from(space(100, 50_000)));
        assert!(space(100, 2_040).differs_from(space(100, 2_060)), "it has become full");
    }

    #[test]
    fn shortfall_is_reported_before_a_pool_is_full() {
        assert_eq!(space(100, 6_200).shortfall_bytes(), 0);
        assert_eq!(space(100, 6_100).shortfall_bytes(), 44 << 20);
        assert!(space(100, 6_100).differs_from(space(100, 6_200)) && !space(100, 6_100).is_full());
        let report = DiskShortfall { measured_us: 7, bytes: 9 };
        assert_eq!(DiskShortfall::of(&[report.to_fact()].into()), Some(report));
    }

    #[test]
    fn large_pool_is_full_only_below_100_gib() {
        assert!(space(1 << 20, 99 << 10).is_full() && !space(1 << 20, 101 << 10).is_full());
        assert!(space(0, 0).is_full());
    }
}
