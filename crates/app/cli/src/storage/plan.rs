//! Chooses the disks to add, and checks that their hosts can run them.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use daemon::ceph::cluster::{MappedOsd, Osd};
use daemon::ceph::{self, REPLICAS, health};
use proto::operator::v1::HostDisk;
use serde_json::{Value, json};
use telemetry::problems::printable;

use super::format_size;
use super::hosts::{Host, Hosts};
use crate::args::disks::DiskName;
use crate::table::tabulate;

/// The least memory that must remain for guests.
const GUEST_MEMORY_MIB_MIN: u64 = 1024;

#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) host: &'a Host,
    pub(super) disk: &'a HostDisk,
}

pub(super) struct Plan<'a> {
    pub(super) added: Vec<Candidate<'a>>,
    refused: Vec<Candidate<'a>>,
    /// The size of each host's disks afterwards.
    sizes: BTreeMap<String, u64>,
}

/// Whether an operator means `disk` by `name`.
pub(super) fn is_named(disk: &HostDisk, name: &str) -> bool {
    disk.path == name || disk.path.strip_prefix("/dev/") == Some(name) || disk.serial.eq_ignore_ascii_case(name)
}

impl Candidate<'_> {
    /// Whether it has an OSD that has run. An interrupted command may have left one that has not.
    fn is_member(&self, map: &[MappedOsd]) -> bool {
        map.iter().any(|osd| osd.uuid == self.disk.osd && osd.up_from > 0)
    }

    fn is_usable(&self, map: &[MappedOsd]) -> bool {
        self.disk.refusal.is_empty() || map.iter().any(|osd| osd.uuid == self.disk.osd && osd.up_from == 0)
    }

    fn describe_refusal(&self) -> &str {
        if self.disk.osd.is_empty() { &self.disk.refusal } else { "was removed from the pool" }
    }

    /// Its model and serial number.
    pub(super) fn describe(&self) -> String {
        printable(&format!("{} {}", self.disk.model, self.disk.serial))
    }

    fn to_json(self) -> Value {
        let HostDisk { path, model, serial, bytes, refusal, .. } = self.disk;
        json!({ "host": self.host.name(), "device": path, "model": model, "serial": serial, "bytes": bytes, "refusal": refusal })
    }
}

fn list_disks(host: &Host) -> impl Iterator<Item = Candidate<'_>> {
    host.state.disks.iter().map(move |disk| Candidate { host, disk })
}

impl<'a> Plan<'a> {
    /// Plans the `named` disks, or else all empty ones. `map` and `osds` describe the present cluster.
    pub(super) fn new(
        hosts: &'a Hosts,
        named: &[DiskName],
        map: &[MappedOsd],
        osds: &[Osd],
    ) -> anyhow::Result<Plan<'a>> {
        let mut candidates = Vec::new();
        for DiskName { host, disk } in named {
            let found =
                hosts.find(host).with_context(|| format!("no node {host} is connected: see `mainstay node list`"))?;
            let missing =
                || format!("{host} has no whole disk {disk}: `mainstay storage add-disk --plan` lists its disks");
            let candidate = list_disks(found).find(|it| is_named(it.disk, disk)).with_context(missing)?;
            if !candidate.is_usable(map) && !candidate.is_member(map) {
                bail!(
                    "the disk {} of {host} {}. To erase it, run `mainstay storage wipe {}` on {host}",
                    candidate.describe(),
                    candidate.describe_refusal(),
                    candidate.disk.path
                );
            }
            if !candidates.iter().any(|other: &Candidate<'_>| std::ptr::eq(other.disk, candidate.disk)) {
                candidates.push(candidate);
            }
        }
        if named.is_empty() {
            candidates.extend(hosts.connected.iter().flat_map(list_disks));
        }
        candidates.retain(|candidate| !candidate.is_member(map));
        let (added, refused): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|candidate| candidate.is_usable(map));
        let present = health::sum_by_host(osds.iter().filter(|osd| osd.is_up && osd.is_in));
        let mut sizes: BTreeMap<String, u64> =
            present.into_iter().map(|(host, bytes)| (host.to_owned(), bytes)).collect();
        for Candidate { host, disk } in &added {
            *sizes.entry(host.name().to_owned()).or_default() += disk.bytes;
        }
        Ok(Plan { added, refused, sizes })
    }

    fn count_new_osds(&self, host: &Host) -> usize {
        self.added.iter().filter(|it| it.host.name() == host.name() && it.disk.osd.is_empty()).count()
    }

    fn estimate_memory_mib(&self, host: &Host) -> u64 {
        let with_disks = host.state.disks.iter().filter(|disk| !disk.osd.is_empty()).count();
        ceph::estimate_memory_mib(with_disks + self.count_new_osds(host), host.is_control)
    }

    pub(super) fn check_host(&self, host: &Host) -> anyhow::Result<()> {
        host.check_packages(self.added.iter().any(|it| it.host.name() == host.name()))?;
        let needed = self.estimate_memory_mib(host);
        ensure!(
            self.count_new_osds(host) == 0 || needed + GUEST_MEMORY_MIB_MIN <= host.state.memory_mib,
            "{} has {} of memory for guests, and Ceph would need {}: add memory, or name fewer disks",
            host.name(),
            format_size(host.state.memory_mib << 20),
            format_size(needed << 20)
        );
        Ok(())
    }

    pub(super) fn check_three_hosts(&self) -> anyhow::Result<()> {
        if self.sizes.len() < REPLICAS {
            crate::host::local::report(self.list_disks().trim_end());
            bail!(
                "three replicas need empty disks on three hosts, and {} have one. `mainstay storage wipe DISK` on a host erases a disk",
                self.sizes.len()
            );
        }
        Ok(())
    }

    fn list_disks(&self) -> String {
        let describe = |it: &Candidate<'_>, plan: String| {
            let HostDisk { path, model, serial, bytes, .. } = it.disk;
            [it.host.name(), path, model, serial, &format_size(*bytes), &plan].map(printable).to_vec()
        };
        let added = self.added.iter().map(|it| describe(it, "add".to_owned()));
        let refused = self.refused.iter().map(|it| describe(it, format!("skip: it {}", it.describe_refusal())));
        tabulate(&["HOST", "DEVICE", "MODEL", "SERIAL", "SIZE", "PLAN"], added.chain(refused))
    }

    fn compute_usable_bytes(&self) -> u64 {
        health::compute_usable_bytes(self.sizes.values().copied().collect())
    }

    pub(super) fn describe(&self, hosts: &Hosts) -> String {
        let reserving = hosts
            .connected
            .iter()
            .map(|host| (host.name(), self.estimate_memory_mib(host)))
            .filter(|(_, mib)| *mib > 0);
        let memory: Vec<String> =
            reserving.map(|(name, mib)| format!("{} on {name}", format_size(mib << 20))).collect();
        format!(
            "{}usable capacity, with three replicas: {}\nmemory reserved for Ceph: {}\n",
            self.list_disks(),
            format_size(self.compute_usable_bytes()),
            memory.join(", ")
        )
    }

    pub(super) fn to_json(&self) -> Value {
        let list = |all: &[Candidate<'_>]| all.iter().map(|it| it.to_json()).collect::<Value>();
        json!({ "added": list(&self.added), "skipped": list(&self.refused), "usable_bytes": self.compute_usable_bytes() })
    }
}
