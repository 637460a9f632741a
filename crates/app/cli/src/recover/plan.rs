//! The texts of a recovery: its plan, its pause, and its result.

use std::path::Path;

use anyhow::ensure;
use cell_backup::recovery::{Choice, Plan, PlannedServer};
use cell_backup::text::{count, size, time};
use telemetry::problems::printable;
use world::World;

use super::Source;
use super::records::SiteMap;
use super::servers::Outcome;
use crate::table::columns;

/// The memory of this host for guests, and its free space in `dir`.
pub(super) struct Capacity {
    pub(super) ram_mib: u64,
    pub(super) free_bytes: u64,
}

impl Capacity {
    pub(super) fn measure(dir: &Path) -> anyhow::Result<Capacity> {
        let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("/"));
        let space = rustix::fs::statvfs(existing)?;
        let memory = std::fs::read_to_string("/proc/meminfo")?;
        let available = memory
            .lines()
            .find_map(|line| line.strip_prefix("MemAvailable:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        Ok(Capacity { ram_mib: available.unwrap_or_default() >> 10, free_bytes: space.f_bavail * space.f_frsize })
    }
}

fn describe_data(backup: Option<&Choice>, now_us: u64) -> [String; 2] {
    let Some(backup) = backup else { return ["none".to_owned(), "it has no backup, and does not return".to_owned()] };
    let minutes = now_us.saturating_sub(backup.taken_us) / 60_000_000;
    let note = if backup.is_fallback { "a newer backup is incomplete or damaged" } else { "-" };
    [format!("{}, {} h {} min old", time(backup.taken_us), minutes / 60, minutes % 60), note.to_owned()]
}

/// Fails if this host lacks the space for the snapshot.
pub(super) fn describe(world: &World, source: &Source, map: &SiteMap, home: &Path) -> anyhow::Result<String> {
    let plan = &source.plan;
    let manifest = &source.list.select(Some(&source.snapshot))?.manifest;
    let capacity = Capacity::measure(home)?;
    let now_us = world.wall().as_micros();
    let describe_server = |server: &PlannedServer| {
        let [mut data, mut note] = describe_data(server.backup.as_ref(), now_us);
        if server.backup.is_none() && server.has_boot_volume {
            data = "that of its volumes".to_owned();
            note = "-".to_owned();
        }
        if server.has_data() && server.ram_mib > capacity.ram_mib {
            note = format!("it does not fit a host like this one: it needs {} of memory", size(server.ram_mib << 20));
        }
        vec!["server".to_owned(), server.id.clone(), printable(&server.name), data, note]
    };
    let volumes = plan.volumes.iter().filter(|volume| volume.is_listed).map(|volume| {
        let [data, note] = describe_data(volume.backup.as_ref(), now_us);
        vec!["volume".to_owned(), volume.id.clone(), printable(&volume.name), data, note]
    });
    let rows: Vec<Vec<String>> = plan.servers.iter().map(describe_server).chain(volumes).collect();
    let mut text = format!(
        "the cell {} returns with its records of {}, from snapshot {}\n\n{}\n",
        source.opened.repository.cell_name(),
        time(manifest.created_us),
        source.snapshot,
        columns(&["KIND", "ID", "NAME", "DATA", "NOTE"], &rows)
    );
    let returning = || plan.servers.iter().filter(|server| server.has_data());
    text += &format!(
        "the servers need {}, {} of memory and up to {} of disks. The lost site had {}\n",
        count(returning().map(|server| u64::from(server.vcpus)).sum(), "vCPU"),
        size(returning().map(|server| server.ram_mib << 20).sum()),
        size(returning().map(|server| server.disk_gib << 30).sum()),
        count(plan.nodes as u64, "node")
    );
    if plan.lost_snapshots > 0 {
        text += &format!("lost: {}, which backups do not include\n", count(plan.lost_snapshots as u64, "snapshot"));
    }
    for pool in plan.list_pools() {
        text += &match map.pools.get(pool) {
            Some(Some(new)) => format!("the volumes of the pool {pool} go to a new, empty pool {new}\n"),
            Some(None) => format!("the volumes of the pool {pool} go to the hosts' disks\n"),
            None => format!("the pool {pool} needs a successor: --pool {pool}=NEW\n"),
        };
    }
    let needed = manifest.size_bytes();
    ensure!(
        needed <= capacity.free_bytes,
        "{text}{} has {} free, and the images and backups need {}: add space",
        home.display(),
        size(capacity.free_bytes),
        size(needed)
    );
    Ok(text)
}

pub(super) fn describe_pause(plan: &Plan, map: &SiteMap) -> String {
    let mut text = format!(
        "The cell runs on this host, and its servers wait. The lost site had {}. To add hosts:\n    mainstay host add NAME...\n",
        count(plan.nodes as u64, "node")
    );
    if map.pools.values().flatten().any(|pool| pool == daemon::ceph::POOL) {
        text += "To create the pool:\n    mainstay storage setup\n";
    }
    text + "Then, to restore the servers:\n    mainstay recover\n"
}

pub(super) fn describe_outcomes(plan: &Plan, outcomes: &[Outcome]) -> String {
    let mut text = String::new();
    for outcome in outcomes {
        if let Some(problem) = &outcome.problem {
            text += &format!("{}\n", printable(&format!("{:?} ({}): {problem}", outcome.name, outcome.id)));
        }
    }
    for server in &plan.servers {
        let name = printable(&format!("{:?} ({})", server.name, server.id));
        match &server.backup {
            Some(backup) if backup.is_fallback => {
                text += &format!("{name} has its earlier backup of {}\n", time(backup.taken_us))
            }
            None if !server.has_data() => text += &format!("{name} has no backup: rebuild or delete it\n"),
            Some(_) | None => {}
        }
    }
    let failed = outcomes.iter().filter(|outcome| outcome.problem.is_some()).count();
    let restored = plan.servers.iter().filter(|server| server.has_data()).count() - failed;
    let again = if failed > 0 { ". Fix the causes, and run `mainstay recover` again" } else { "" };
    text + &format!("{restored} of {} are restored{again}\n", count(plan.servers.len() as u64, "server"))
}
