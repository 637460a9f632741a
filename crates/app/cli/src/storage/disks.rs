//! Adds, replaces and removes the disks of the pool. A disk leaves only when Ceph no longer needs its replicas.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::ceph::cluster::{self, MappedOsd, Osd};
use daemon::ceph::health::{self, Redundancy};
use daemon::ceph::{POOL, REPLICAS, conf};
use daemon::home::Home;
use proto::operator::v1::{CreateOsdRequest, StopOsdRequest};
use serde_json::json;
use world::ids::uuid::Uuid;

use super::hosts::Hosts;
use super::plan::{Candidate, Plan};
use super::{POLL_INTERVAL, START_TIMEOUT, require_monitor};
use crate::args::Output;
use crate::args::disks::{Consent, DiskName};
use crate::host::local::report;
use crate::stdout;

/// Ceph's advice, counting all replicas.
const GROUPS_PER_OSD: usize = 100;
const PEERING_TIMEOUT: Duration = Duration::from_secs(60);
const COPY_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// A power of two, since other numbers give groups of two sizes.
pub(super) fn choose_pg_count(osds: usize) -> usize {
    1 << (osds * GROUPS_PER_OSD / REPLICAS).clamp(32, 8192).ilog2()
}

fn read_map() -> anyhow::Result<Vec<MappedOsd>> {
    let own = conf::read()?.context("this host is not part of the Ceph cluster")?;
    cluster::grant_access(&own.node, false).and_then(|access| conf::write(&own.node, &access))?;
    Ok(cluster::read_osd_map(&own.node)?)
}

/// The OSD map, and the OSDs that have run.
pub(super) fn read_cluster() -> anyhow::Result<(Vec<MappedOsd>, Vec<Osd>)> {
    let map = read_map()?;
    // The list needs a manager, which a new cluster lacks.
    let osds = if map.iter().any(|osd| osd.up_from > 0) { cluster::list_osds()? } else { Vec::new() };
    Ok((map, osds))
}

/// The same disk gets the same UUID again, so a repeated command finds the entry of an interrupted one.
fn derive_uuid(fsid: &str, disk: &Candidate<'_>) -> String {
    let hash = ring::digest::digest(
        &ring::digest::SHA256,
        format!("{fsid}/{}/{}", disk.host.name(), disk.disk.serial).as_bytes(),
    );
    Uuid::from_slice(&hash.as_ref()[..16]).expect("it has 16 bytes").to_string()
}

/// Creates the OSDs, and waits until they run.
pub(super) fn create_osds(hosts: &Hosts, added: &[Candidate<'_>]) -> anyhow::Result<()> {
    let fsid = conf::read()?.context("this host is not part of the Ceph cluster")?.fsid;
    let map = read_map()?;
    // A host that has returned after its removal still has these, and their numbers may be used again.
    for host in &hosts.connected {
        for uuid in host.state.osds.iter().filter(|uuid| !map.iter().any(|osd| osd.uuid == **uuid)) {
            host.call(async |mut client| client.stop_osd(StopOsdRequest { uuid: uuid.clone() }).await)?;
        }
    }
    let mut uuids = Vec::new();
    for candidate in added {
        let name = format!("{} of {}", candidate.describe(), candidate.host.name());
        report(&format!("adding {name}"));
        let uuid = derive_uuid(&fsid, candidate);
        if let Some(earlier) =
            map.iter().find(|osd| osd.uuid == uuid && osd.up_from > 0 && candidate.disk.osd.is_empty())
        {
            bail!(
                "the disk {name} was osd.{0}, and has lost its data: run `mainstay storage replace-disk osd.{0}`",
                earlier.osd
            );
        }
        let id: u32 =
            cluster::run(&["osd", "new", &uuid])?.parse().context("Ceph has returned no number for the new OSD")?;
        let rights = ["mon", "allow profile osd", "mgr", "allow profile osd", "osd", "allow *"];
        let key = cluster::run(&[&["auth", "get-or-create-key", &format!("osd.{id}")], &rights[..]].concat())?;
        cluster::describe_disk(id, &candidate.describe())?;
        let request = CreateOsdRequest { disk: Some(candidate.disk.clone()), id, uuid: uuid.clone(), key };
        candidate.host.call(async |mut client| client.create_osd(request).await)?;
        uuids.push(uuid);
    }
    // These belong to disks that were refused after an interrupted plan.
    let is_planned = |osd: &MappedOsd| {
        uuids.contains(&osd.uuid) || hosts.connected.iter().any(|it| it.state.osds.contains(&osd.uuid))
    };
    for unused in map.iter().filter(|osd| osd.up_from == 0 && !is_planned(osd)) {
        purge(unused.osd)?;
    }
    steps::wait_for("the new disks to start", START_TIMEOUT, || {
        let waiting = read_map()?.into_iter().find(|osd| uuids.contains(&osd.uuid) && osd.up_from == 0);
        let describe = |osd: MappedOsd| format!("see `journalctl -u mainstay-ceph-osd@{}` on its host", osd.osd);
        Ok(waiting.map(describe).map_or(Ok(()), Err).inspect_err(|_| steps::pause(POLL_INTERVAL)))
    })
}

fn grow_pool() -> anyhow::Result<()> {
    let wanted = choose_pg_count(cluster::read_status()?.osdmap.num_osds);
    let present: serde_json::Value = cluster::query(&["osd", "pool", "get", POOL, "pg_num"])?;
    if present["pg_num"].as_u64().is_some_and(|present| present < wanted as u64) {
        cluster::run(&["osd", "pool", "set", POOL, "pg_num", &wanted.to_string()])?;
    }
    Ok(())
}

fn add_planned(hosts: &Hosts, plan: &Plan<'_>) -> anyhow::Result<()> {
    for candidate in plan.added.iter().filter(|it| it.host.state.fsid.is_empty()) {
        candidate.host.configure(false)?;
    }
    create_osds(hosts, &plan.added)
}

pub(super) fn add(home: &Home, named: &[DiskName], consent: Consent, output: Output) -> anyhow::Result<()> {
    require_monitor()?;
    let hosts = Hosts::inspect(home)?;
    let (map, osds) = read_cluster()?;
    let plan = Plan::new(&hosts, named, &map, &osds)?;
    plan.added.iter().try_for_each(|it| plan.check_host(it.host))?;
    if !consent.confirm(output, &plan.describe(&hosts), &plan.to_json())? {
        return Ok(());
    }
    add_planned(&hosts, &plan)?;
    grow_pool()?;
    hosts.refresh()?;
    let text = format!("disks added: {}. `mainstay storage status` shows when the data has spread\n", plan.added.len());
    stdout::print(output, &text, &plan.to_json())
}

fn find_osd<'a>(osds: &'a [Osd], name: &str) -> anyhow::Result<&'a Osd> {
    let name = name.trim().to_lowercase();
    let is_meant = |osd: &&Osd| {
        name.trim_start_matches("osd.") == osd.id.to_string() || osd.disk.to_lowercase().ends_with(&format!(" {name}"))
    };
    match osds.iter().filter(is_meant).collect::<Vec<_>>()[..] {
        [only] => Ok(only),
        [] => bail!("the pool has no disk {name}: `mainstay storage status` lists its disks"),
        [..] => bail!("several disks match {name}: write osd.N, as `mainstay storage status` lists it"),
    }
}

fn describe_removal(osd: &Osd) -> String {
    let when = if osd.is_up { "once its data is on other disks" } else { "which is down" };
    format!("remove osd.{}, the disk {} of {}, {when}\n", osd.id, osd.disk, osd.host)
}

pub(super) fn replace(
    home: &Home,
    old: &str,
    new: Option<&DiskName>,
    consent: Consent,
    output: Output,
) -> anyhow::Result<()> {
    require_monitor()?;
    let hosts = Hosts::inspect(home)?;
    let (map, osds) = read_cluster()?;
    let old = find_osd(&osds, old)?;
    let host = &old.host;
    let mut named = Vec::from_iter(new.cloned());
    if new.is_none() {
        let all = Plan::new(&hosts, &[], &map, &osds)?;
        let own = all.added.iter().filter(|it| it.host.name() == host);
        named.extend(own.map(|it| DiskName { host: host.clone(), disk: it.disk.serial.clone() }));
        ensure!(named.len() < 2, "{host} has several empty disks: choose one with --with {host}:DEVICE");
        // After an interruption, the new disk is a member already.
        ensure!(
            named.len() == 1 || check_removal(&osds, &[old]).is_ok_and(|()| old.is_up && !old.is_in),
            "{host} has no empty disk, or is not connected. Insert one, or run `mainstay storage remove-disk osd.{}`",
            old.id
        );
    }
    let mut plan = Plan::new(&hosts, &named, &map, &osds)?;
    plan.added.retain(|_| !named.is_empty());
    plan.added.iter().try_for_each(|it| it.host.check_packages(true))?;
    if !old.is_up {
        check_removal(&osds, &[old])?;
    }
    if !consent.confirm(output, &(plan.describe(&hosts) + &describe_removal(old)), &plan.to_json())? {
        return Ok(());
    }
    // A dead disk leaves first, since its successor may have the same slot instead of a serial number.
    if !old.is_up {
        remove_osds(&hosts, &[old])?;
    }
    add_planned(&hosts, &plan)?;
    if old.is_up {
        // The placement groups that move to the new disk serve nothing while they peer.
        steps::wait_for("the pool to accept the new disk", PEERING_TIMEOUT, || {
            let checked = check_removal(&cluster::list_osds()?, &[old]);
            Ok(checked.map_err(|error| format!("{error:#}")).inspect_err(|_| steps::pause(POLL_INTERVAL)))
        })?;
        remove_osds(&hosts, &[old])?;
    }
    hosts.refresh()?;
    let text = format!("replaced osd.{}. `mainstay storage status` shows when all data has three replicas\n", old.id);
    stdout::print(output, &text, &plan.to_json())
}

pub(super) fn remove(home: &Home, name: &str, consent: Consent, output: Output) -> anyhow::Result<()> {
    require_monitor()?;
    let osds = cluster::list_osds()?;
    let osd = find_osd(&osds, name)?;
    check_removal(&osds, &[osd])?;
    let value = json!({ "osd": osd.id, "host": osd.host, "disk": osd.disk });
    if !consent.confirm(output, &describe_removal(osd), &value)? {
        return Ok(());
    }
    let hosts = Hosts::inspect(home)?;
    remove_osds(&hosts, &[osd])?;
    hosts.refresh()?;
    stdout::print(
        output,
        &format!("removed osd.{}. Its disk retains tenants' data until it is overwritten\n", osd.id),
        &value,
    )
}

/// Fails if the pool needs a replica on one of the `leaving` disks.
pub(super) fn check_removal(osds: &[Osd], leaving: &[&Osd]) -> anyhow::Result<()> {
    if leaving.is_empty() {
        return Ok(());
    }
    judge_removal(Redundancy::of(&cluster::read_status()?), osds, leaving)
}

fn judge_removal(redundancy: Redundancy, osds: &[Osd], leaving: &[&Osd]) -> anyhow::Result<()> {
    let is_leaving = |osd: &Osd| leaving.iter().any(|other| other.id == osd.id);
    ensure!(
        matches!(redundancy, Redundancy::Full | Redundancy::Reduced),
        "no disk can be removed now, because {}. See `mainstay storage status`",
        redundancy.describe()
    );
    // The state of the placement groups lags behind a failure. Ceph marks a disk out only ten minutes after it.
    if let Some(other) =
        osds.iter().find(|osd| !osd.is_up && osd.is_in && !leaving.iter().any(|it| it.host == osd.host))
    {
        bail!(
            "osd.{} of {} is down too, so the pool may need this disk. Bring one back, or wait for the recovery",
            other.id,
            other.host
        );
    }
    if leaving.iter().all(|osd| !osd.is_up) {
        return Ok(());
    }
    match health::fits_without(osds, is_leaving) {
        Some(true) => Ok(()),
        Some(false) => bail!("the data would not fit on the other disks: run `mainstay storage add-disk` first"),
        None => bail!(
            "the third replica would have no host: add a disk or a host first, or use `mainstay storage replace-disk`"
        ),
    }
}

/// Moves the data off the running ones among these OSDs, and removes all.
pub(super) fn remove_osds(hosts: &Hosts, leaving: &[&Osd]) -> anyhow::Result<()> {
    for osd in leaving {
        cluster::run(&["osd", "out", &osd.id.to_string()])?;
    }
    let map = read_map()?;
    for osd in leaving {
        if osd.is_up {
            report(&format!("copying the data of osd.{} to other disks; Ceph continues if you interrupt this", osd.id));
            while cluster::run(&["osd", "safe-to-destroy", &osd.id.to_string()]).is_err() {
                steps::pause(COPY_POLL_INTERVAL);
            }
        }
        report(&format!("removing osd.{}", osd.id));
        let uuid = map.iter().find(|it| it.osd == osd.id).map(|it| it.uuid.clone()).unwrap_or_default();
        if let Some(host) = hosts.find(&osd.host) {
            host.call(async |mut client| client.stop_osd(StopOsdRequest { uuid }).await)?;
        }
        purge(osd.id)?;
    }
    Ok(())
}

fn purge(id: u32) -> anyhow::Result<()> {
    let id = id.to_string();
    cluster::run(&["osd", "down", &id])?;
    // Ceph's own check refuses a dead disk until the recovery is complete, which three hosts never reach without its successor.
    cluster::run(&["osd", "purge", &id, "--yes-i-really-mean-it"])?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_replica_is_never_removed() {
        let osd = |id, host: &str, is_up| Osd {
            id,
            host: host.into(),
            is_up,
            is_in: true,
            bytes: 1000,
            used_bytes: 100,
            ..Osd::default()
        };
        let refusal =
            |redundancy, osds: &[Osd]| judge_removal(redundancy, osds, &[&osds[0]]).err().map(|it| it.to_string());
        let healthy = [osd(0, "a", true), osd(1, "b", true), osd(2, "c", true), osd(3, "a", true)];
        assert_eq!(refusal(Redundancy::Full, &healthy), None);
        assert!(refusal(Redundancy::Full, &healthy[..3]).unwrap().contains("third replica"));
        let one_dead = [osd(0, "a", false), osd(1, "b", true), osd(2, "c", true)];
        assert_eq!(refusal(Redundancy::Reduced, &one_dead), None);
        assert!(
            refusal(Redundancy::Unknown, &one_dead).is_some() && refusal(Redundancy::Unavailable, &one_dead).is_some()
        );
        let two_dead = [osd(0, "a", false), osd(1, "b", false), osd(2, "c", true)];
        assert!(refusal(Redundancy::Reduced, &two_dead).unwrap().contains("osd.1 of b is down too"));
    }

    #[test]
    fn groups_grow_with_the_disks() {
        assert_eq!([0, 3, 4, 12, 1000].map(choose_pg_count), [32, 64, 128, 256, 8192]);
    }
}
