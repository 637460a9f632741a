//! The state of the cluster in the operator's terms. It is judged by placement groups and OSDs: Ceph's own health also counts
//! modules of the manager that do not load on Debian 13.

use std::collections::BTreeMap;

use telemetry::problems::ProblemKind;

use super::REPLICAS;
use super::cluster::{Osd, Status};
use super::monitor::MonitorStatus;

/// Ceph stops a recovery when a disk is this full.
const RECOVERY_PERCENT_MAX: u64 = 90;
/// Ceph stops writes when a disk is this full.
const FULL_PERCENT: u64 = 95;

/// The state of the data with the fewest replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redundancy {
    /// It has all three.
    Full,
    /// It has two, and is served.
    Reduced,
    /// It is not served.
    Unavailable,
    /// No manager reports it.
    Unknown,
}

fn count_groups(status: &Status, matches: impl Fn(&[&str]) -> bool) -> u64 {
    let states = status.pgmap.pgs_by_state.iter();
    states.filter(|it| matches(&it.state_name.split('+').collect::<Vec<_>>())).map(|it| it.count).sum()
}

fn has_flag(status: &Status, wanted: &[&str]) -> bool {
    count_groups(status, |flags| flags.iter().any(|flag| wanted.contains(flag))) > 0
}

impl Redundancy {
    pub fn of(status: &Status) -> Redundancy {
        let is_waiting = |flags: &[&str]| {
            !flags.contains(&"active") || flags.iter().any(|it| *it == "stale" || it.ends_with("unfound"))
        };
        if !status.mgrmap.available {
            Redundancy::Unknown
        } else if count_groups(status, is_waiting) > 0 {
            Redundancy::Unavailable
        } else if has_flag(status, &["undersized", "degraded"]) {
            Redundancy::Reduced
        } else {
            Redundancy::Full
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Redundancy::Full => "all data has three replicas: it is served after one failure, and survives two",
            Redundancy::Reduced => {
                "some data has only two replicas: it survives one more failure, but servers would then wait"
            }
            Redundancy::Unavailable => "some data is not served, so servers wait, and one more failure may lose it",
            Redundancy::Unknown => "no manager of Ceph runs, so the number of replicas is unknown",
        }
    }
}

/// Whether every daemon's loss would be the first failure.
pub fn is_settled(status: &Status) -> bool {
    let has_groups = !status.pgmap.pgs_by_state.is_empty();
    has_groups && Redundancy::of(status) == Redundancy::Full && status.osdmap.num_up_osds == status.osdmap.num_osds
}

/// The bytes of data that fit on hosts of these sizes, with each replica on another host.
pub fn compute_usable_bytes(mut hosts: Vec<u64>) -> u64 {
    if hosts.len() < REPLICAS {
        return 0;
    }
    hosts.sort_unstable();
    // A host that is larger than its share holds one whole replica, and the others share the rest.
    let without_largest = |count: usize| hosts[..hosts.len() - count].iter().sum::<u64>() / (REPLICAS - count) as u64;
    (0..REPLICAS).map(without_largest).min().unwrap_or_default() / 100 * FULL_PERCENT
}

/// The total size of each host's disks.
pub fn sum_by_host<'a>(osds: impl IntoIterator<Item = &'a Osd>) -> BTreeMap<&'a str, u64> {
    let mut hosts = BTreeMap::new();
    for osd in osds {
        *hosts.entry(osd.host.as_str()).or_default() += osd.bytes;
    }
    hosts
}

/// Whether all replicas fit on the running disks that are not `lost`. `None`: those are on fewer than three hosts.
pub fn fits_without(osds: &[Osd], lost: impl Fn(&Osd) -> bool) -> Option<bool> {
    let running = || osds.iter().filter(|osd| osd.is_up && osd.is_in);
    // The usage of a disk that is down is unknown, and with three hosts each has a whole replica.
    let mut used: BTreeMap<&str, u64> = BTreeMap::new();
    osds.iter().filter(|osd| osd.is_up).for_each(|osd| *used.entry(&osd.host).or_default() += osd.used_bytes);
    let data = (used.values().sum::<u64>() / REPLICAS as u64).max(used.values().copied().max().unwrap_or_default());
    let remaining: Vec<u64> = sum_by_host(running().filter(|osd| !lost(osd))).into_values().collect();
    (remaining.len() >= REPLICAS).then(|| data <= compute_usable_bytes(remaining) / FULL_PERCENT * RECOVERY_PERCENT_MAX)
}

/// The first failure after which the missing replicas would not fit.
pub fn find_unfit_failure(osds: &[Osd]) -> Option<String> {
    let is_unfit = |lost: &dyn Fn(&Osd) -> bool| fits_without(osds, lost) == Some(false);
    let disk = osds.iter().find(|osd| is_unfit(&|other| other.id == osd.id));
    let host = || {
        osds.iter().find(|osd| is_unfit(&|other| other.host == osd.host)).map(|osd| format!("the host {}", osd.host))
    };
    disk.map(|osd| format!("a disk of {}", osd.host)).or_else(host)
}

fn describe_recovery(status: &Status, osds: &[Osd]) -> &'static str {
    match fits_without(osds, |_| false) {
        None => "The third replica needs a disk on a third host",
        Some(false) => "A recovery does not fit: run `mainstay storage add-disk`, or delete data",
        Some(true) if has_flag(status, &["recovering", "recovery_wait", "backfilling", "backfill_wait"]) => {
            "A recovery is running"
        }
        Some(true) => "A recovery fits, and begins ten minutes after the failure",
    }
}

/// The problems of a cluster whose monitors have a quorum.
pub fn assess(monitors: &MonitorStatus, status: &Status, osds: &[Osd]) -> Vec<(ProblemKind, String)> {
    let mut problems = Vec::new();
    let redundancy = Redundancy::of(status);
    let state = redundancy.describe();
    match redundancy {
        Redundancy::Full => {}
        Redundancy::Reduced => {
            problems.push((ProblemKind::StorageDegraded, format!("{state}. {}", describe_recovery(status, osds))))
        }
        Redundancy::Unavailable if status.osdmap.num_up_osds == status.osdmap.num_osds => {
            let text = "some data is not served, so servers wait, although all disks are up. After a change of the disks, \
                        that ends within seconds. Otherwise check the network between the hosts, and `ceph health detail`";
            problems.push((ProblemKind::StorageUnavailable, text.to_owned()))
        }
        Redundancy::Unavailable => {
            problems.push((
                ProblemKind::StorageUnavailable,
                format!("{state}. Bring back the hosts and disks that are down"),
            ));
        }
        Redundancy::Unknown => {
            problems.push((ProblemKind::StorageDegraded, format!("{state}. See `systemctl status mainstay-ceph-mgr`")));
        }
    }
    if has_flag(status, &["inconsistent"]) {
        let text = "a scrub has found replicas that differ. `ceph health detail` names the groups for `ceph pg repair`";
        problems.push((ProblemKind::StorageDegraded, text.to_owned()));
    }
    let missing = monitors.list_missing();
    for name in &missing {
        let text =
            format!("the monitor on {name} is down. If {name} runs, see `systemctl status mainstay-ceph-mon` there");
        problems.push((ProblemKind::StorageMonitorDown, text));
    }
    for Osd { id, host, disk, .. } in osds.iter().filter(|osd| !osd.is_up) {
        let text = if missing.contains(&host.as_str()) {
            format!("osd.{id} is down, as is the monitor on its host {host}. Check that host")
        } else {
            format!(
                "the disk {disk} of {host} is down. If it has failed, insert another, and run `mainstay storage replace-disk osd.{id}`"
            )
        };
        problems.push((ProblemKind::StorageDiskDown, text));
    }
    if let Some(failure) = find_unfit_failure(osds).filter(|_| redundancy == Redundancy::Full) {
        let text =
            format!("after the loss of {failure}, the missing replicas would not fit. Run `mainstay storage add-disk`");
        problems.push((ProblemKind::StorageRecoveryUnfit, text));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ceph::cluster::{Managers, PgCounts, PgState};

    fn describe(states: &[&str]) -> Status {
        let pgs_by_state = states.iter().map(|state| PgState { state_name: (*state).to_owned(), count: 1 }).collect();
        Status { pgmap: PgCounts { pgs_by_state }, mgrmap: Managers { available: true }, ..Status::default() }
    }

    fn fill(hosts: &[&str], used_bytes: u64) -> Vec<Osd> {
        let osd = |(id, host): (u32, &&str)| Osd {
            id,
            host: (*host).to_owned(),
            disk: format!("D{id}"),
            is_up: true,
            is_in: true,
            bytes: 1000,
            used_bytes,
        };
        (0..).zip(hosts).map(osd).collect()
    }

    #[test]
    fn worst_placement_group_decides() {
        for (states, expected) in [
            (&["active+clean", "active+remapped+backfilling"][..], Redundancy::Full),
            (&["active+clean", "active+undersized+degraded"], Redundancy::Reduced),
            (&["active+clean", "undersized+degraded+peered"], Redundancy::Unavailable),
            (&["stale+active+clean"], Redundancy::Unavailable),
            (&["active+recovery_unfound+degraded"], Redundancy::Unavailable),
        ] {
            assert_eq!(Redundancy::of(&describe(states)), expected, "{states:?}");
        }
        assert_eq!(Redundancy::of(&Status::default()), Redundancy::Unknown);
    }

    #[test]
    fn smallest_of_three_hosts_limits_the_capacity() {
        let cases = [vec![1000; 2], vec![1000, 4000, 9000], vec![1000, 1000, 1000, 9000], vec![3000; 4]];
        assert_eq!(cases.map(compute_usable_bytes), [0, 950, 1425, 3800]);
    }

    #[test]
    fn recovery_needs_space_on_the_remaining_disks() {
        let pairs = ["a", "a", "b", "b", "c", "c"];
        assert_eq!(find_unfit_failure(&fill(&pairs, 400)), None);
        assert_eq!(find_unfit_failure(&fill(&pairs, 500)).as_deref(), Some("a disk of a"));
        assert_eq!(
            find_unfit_failure(&fill(&["a", "a", "b", "b", "c", "c", "d", "d"], 700)).as_deref(),
            Some("the host a")
        );
        assert_eq!(find_unfit_failure(&fill(&["a", "b", "c"], 800)), None, "these never recover without a new disk");
    }

    #[test]
    fn failed_disk_is_named_with_its_command() {
        let mut osds = fill(&["a", "b", "c"], 100);
        osds[1].is_up = false;
        let problems = assess(&MonitorStatus::default(), &describe(&["active+undersized"]), &osds);
        let [(ProblemKind::StorageDegraded, degraded), (ProblemKind::StorageDiskDown, disk)] = &problems[..] else {
            panic!("{problems:?}")
        };
        assert!(degraded.contains("one more failure") && degraded.contains("third host"), "{degraded}");
        assert!(disk.contains("D1 of b") && disk.contains("replace-disk osd.1"), "{disk}");
    }
}
