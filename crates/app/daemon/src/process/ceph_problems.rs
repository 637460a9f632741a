//! Adds the problems of the managed Ceph cluster to the health report of an agent whose host has a monitor.
//!
//! Only the host of the leading monitor queries the cluster, so each problem is reported once.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use telemetry::problems::ProblemKind;

use crate::ceph::cluster::{self, Osd};
use crate::ceph::{CephError, health, monitor};

const INTERVAL: Duration = Duration::from_secs(5);
/// Each query starts a Python program, so a healthy cluster is queried in every third round, and its disks more rarely.
const ROUNDS_PER_STATUS: u64 = 3;
const ROUNDS_PER_DISK_LIST: u64 = 60;

type Problems = Vec<(ProblemKind, String)>;

pub(super) fn report(health: &rpc::Health, node: &str) -> std::io::Result<()> {
    let shared = Arc::new(Mutex::new(Problems::new()));
    let reported = Arc::clone(&shared);
    health.add_mixed_problem_source(move || reported.lock().clone());
    let node = node.to_owned();
    let watch = move || {
        let mut osds = Vec::new();
        let mut lacked_quorum = false;
        for round in 0..=u64::MAX {
            let is_healthy = shared.lock().is_empty();
            let monitors = monitor::read_status(&node);
            let lacks_quorum = !monitors.as_ref().is_ok_and(monitor::MonitorStatus::is_in_quorum);
            let problems = match monitors {
                Ok(monitors) if monitors.is_leader() => {
                    let is_due = !is_healthy || round % ROUNDS_PER_STATUS == 0 || !monitors.list_missing().is_empty();
                    let refreshes_disks = !is_healthy || round % ROUNDS_PER_DISK_LIST == 0;
                    is_due.then(|| {
                        query(&monitors, &mut osds, refreshes_disks).unwrap_or_else(|error| describe_silence(&error))
                    })
                }
                // An election takes a few seconds.
                _ if lacks_quorum && lacked_quorum => {
                    let text = "its Ceph monitor is not in a quorum. Unless most others are, servers in the pool wait and lose their \
                                networks. Check the control hosts, and `systemctl status mainstay-ceph-mon` on them";
                    Some(vec![(ProblemKind::StorageMonitorDown, text.to_owned())])
                }
                Ok(_) | Err(_) => Some(Problems::new()),
            };
            lacked_quorum = lacks_quorum;
            if let Some(problems) = problems {
                *shared.lock() = problems;
            }
            steps::pause(INTERVAL);
        }
    };
    std::thread::Builder::new().name("ceph health".into()).spawn(watch).map(drop)
}

fn query(monitors: &monitor::MonitorStatus, osds: &mut Vec<Osd>, refreshes_disks: bool) -> Result<Problems, CephError> {
    let status = cluster::read_status()?;
    // The list comes from the manager.
    if status.mgrmap.available && (refreshes_disks || osds.is_empty() || !health::is_settled(&status)) {
        *osds = cluster::list_osds()?;
    }
    Ok(health::assess(monitors, &status, osds))
}

fn describe_silence(error: &CephError) -> Problems {
    vec![(ProblemKind::StorageDegraded, format!("the state of the Ceph cluster is unknown: {error}"))]
}
