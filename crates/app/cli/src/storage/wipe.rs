//! `mainstay storage wipe`: makes a disk of this host empty. No RPC does that.

use anyhow::{Context, bail};
use daemon::ceph::{cluster, conf, disks};
use serde_json::json;
use telemetry::problems::printable;

use super::format_size;
use super::plan::is_named;
use crate::args::Output;
use crate::args::disks::Consent;
use crate::stdout;

pub(super) fn run(name: &str, consent: Consent, output: Output) -> anyhow::Result<()> {
    // The links below /dev/disk name a disk too.
    let resolved = std::fs::canonicalize(name).map(|path| path.display().to_string()).unwrap_or_default();
    let all = disks::list()?;
    let disk = match all.iter().filter(|disk| is_named(disk, name) || disk.path == resolved).collect::<Vec<_>>()[..] {
        [only] => only,
        [] => bail!("this host has no whole disk {name}: `lsblk` lists its disks"),
        [..] => bail!("several disks have the serial number {name}: name the device"),
    };
    let own = conf::read().ok().flatten();
    if let Some((own, uuid)) = own.zip(disks::read_label(&disk.path)) {
        let map = cluster::read_osd_map(&own.node).context("cannot check whether the pool needs this disk")?;
        if let Some(osd) = map.iter().find(|osd| osd.uuid == uuid) {
            bail!("{} is osd.{1} of the pool: run `mainstay storage remove-disk osd.{1}` first", disk.path, osd.osd);
        }
    }
    let description =
        printable(&format!("{} ({} {}, {})", disk.path, disk.model, disk.serial, format_size(disk.bytes)));
    let state = if disk.refusal.is_empty() { "is empty" } else { &disk.refusal };
    let value = json!({ "device": disk.path, "model": disk.model, "serial": disk.serial, "bytes": disk.bytes });
    if !consent.confirm(output, &format!("{description} {state}. All data on it will be lost\n"), &value)? {
        return Ok(());
    }
    disks::wipe(disk)?;
    stdout::print(output, &format!("wiped {description}\n"), &value)
}
