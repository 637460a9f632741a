//! Sends disk files that do not change: those of a stopped guest, and the lower layers of a running guest's volumes.
//!
//! The [mirror](super::mirror) of a volume then sends its top layer, and so overwrites what the guest has written, zeroed
//! or discarded since. The destination gets flat volumes.

use std::path::Path;

use driver::{GuestSpec, OutgoingMigration};
use node_storage::{IdleDisk, is_overlay};
use qemu::files::write_atomic;
use qemu::{Context, Result, Running, path_not_utf8, refused, tls};
use serde_json::json;

use super::destination::Destination;
use super::incoming::{DISK, NVRAM};
use super::read_back;
use crate::guest::guests::Guests;
use crate::guest::{disk_header, local_disks};

/// The file, in the guest's directory, with the placement epoch of the migration that has begun to send lower layers.
pub(super) const LAYERS_BEGUN: &str = "layers-begun";

/// Refuses to send lower layers twice to one destination. Its disks would not be zero, while the layers may have
/// changed. And the tool of a killed agent may still run, and overwrite what the mirror has sent.
fn begin_once(guest_dir: &Path, placement_epoch: &str) -> Result<()> {
    let file = guest_dir.join(LAYERS_BEGUN);
    if std::fs::read_to_string(&file).is_ok_and(|begun| begun == placement_epoch) {
        return Err(refused!("the transfer of the guest's volumes was interrupted: migrate the server again"));
    }
    write_atomic(&file, placement_epoch.as_bytes()).context("cannot record the migration")
}

/// Copies the lower layers of all transferred volumes. The guest's directory has the migration's key.
pub(super) async fn send_lower_layers(
    guests: &Guests,
    running: &Running,
    spec: &GuestSpec,
    to: &OutgoingMigration,
) -> Result<()> {
    let mut chains = Vec::new();
    for volume in spec.volumes.iter().filter(|volume| volume.is_local() && to.volumes.contains(&volume.id)) {
        // A mirror of decrypted data reads every block, from whichever layer.
        if volume.encryption.is_none() || to.ports.takes_ciphertext {
            chains.extend(guests.storage.layers.settle(volume.id, running).await?.map(|chain| (volume.id, chain)));
        }
    }
    let dir = guests.layout.guest(spec.id);
    // An earlier attempt may have sent layers that are gone by now.
    if !chains.is_empty() || dir.join(LAYERS_BEGUN).exists() {
        begin_once(dir.path(), &to.placement_epoch.to_string())?;
    }
    let total = chains.iter().map(|(_, chain)| chain.used_bytes()).sum();
    guests.outgoing.update(spec.id, |progress| progress.disk_total = total)?;
    let destination = Destination { guests, guest: spec.id, to };
    for (volume, chain) in chains {
        let disk = &IdleDisk::Layers(chain.checked().await?);
        // The mirror flushes the same export afterwards, and reports a failure.
        copy(&destination, DiskCopy { disk, export: &volume.to_string(), is_overlay: false }).await?;
    }
    Ok(())
}

/// Copies the disks of a stopped guest, and verifies the copies.
pub(super) async fn send_stopped(guests: &Guests, spec: &GuestSpec, to: &OutgoingMigration) -> Result<()> {
    tls::write_key(guests.layout.guest(spec.id).path(), &to.key, None)?;
    let disks = disks_of_stopped(guests, spec, to).await?;
    let total = disks.iter().map(|(_, disk)| disk.used_bytes()).sum();
    guests.outgoing.update(spec.id, |progress| progress.disk_total = total)?;
    let destination = Destination { guests, guest: spec.id, to };
    read_back::require_unused_mailbox(&destination).await?;
    for (export, disk) in &disks {
        let is_overlay = export == DISK && !to.includes_base_image && is_overlay(spec);
        copy(&destination, DiskCopy { disk, export, is_overlay }).await?;
    }
    read_back::verify(&destination, &disks).await
}

/// The disks with their export names, in the order of their transfer.
async fn disks_of_stopped(
    guests: &Guests,
    spec: &GuestSpec,
    to: &OutgoingMigration,
) -> Result<Vec<(String, IdleDisk)>> {
    let dir = guests.layout.guest(spec.id);
    let mut disks = Vec::new();
    if spec.has_disk() {
        let is_revert = to.sends_pre_resize_disk && dir.pre_resize_disk().exists();
        let file = if is_revert { dir.pre_resize_disk() } else { dir.disk() };
        let backing = disk_header::check_root(&dir, &file)?;
        disks.push((DISK.to_owned(), IdleDisk::Qcow2 { file, backing }));
    }
    for (name, file) in local_disks::files_to_send(&dir, spec, to) {
        disk_header::check_standalone(&file)?;
        disks.push((name, IdleDisk::Qcow2 { file, backing: None }));
    }
    if dir.nvram().exists() {
        disks.push((NVRAM.to_owned(), IdleDisk::Raw(dir.nvram())));
    }
    // After an evacuation to a volume's host, its export to the former host lasts until the guest starts.
    for volume in spec.volumes.iter().filter(|volume| to.volumes.contains(&volume.id)) {
        guests.storage.exports.reclaim(volume.id, volume.attachment_epoch).await?;
    }
    for volume in &to.volumes {
        let layers = &guests.storage.layers;
        let current = layers.read(*volume).await?;
        let earlier = if to.sends_pre_resize_disk { layers.read_pre_resize(*volume).await? } else { None };
        disks.push((volume.to_string(), IdleDisk::Layers(earlier.unwrap_or(current))));
    }
    Ok(disks)
}

/// The transfer of one disk.
struct DiskCopy<'a> {
    disk: &'a IdleDisk,
    export: &'a str,
    /// Whether only the top file is sent, because the destination has the base image too.
    is_overlay: bool,
}

async fn copy(destination: &Destination<'_>, DiskCopy { disk, export, is_overlay }: DiskCopy<'_>) -> Result<()> {
    let outgoing = &destination.guests.outgoing;
    let rate = outgoing.settings().bytes_per_second();
    let rate_text = rate.map(|bytes| bytes.to_string());
    let limit =
        json!({"qom-type": "throttle-group", "id": "limit", "limits": {"bps-read": rate.unwrap_or(0)}}).to_string();
    let mut source = disk.source().to_str().ok_or_else(path_not_utf8)?.to_owned();
    let mut options = vec!["-n", "-t", "writeback"];
    if is_overlay {
        // `-r` would also count the zeros that hide the base image, so the reads are limited instead.
        source = format!(
            "driver=throttle,throttle-group=limit,file.driver=qcow2,file.file.filename={}",
            source.replace(',', ",,")
        );
        options.extend(["-B", "image", "--object", &limit, "--image-opts"]);
    } else {
        options.extend(["-f", disk.format()]);
        options.extend(rate_text.iter().flat_map(|rate| ["-r", rate.as_str()]));
        // The destination's UEFI variables are a copy of the template.
        options.extend((export != NVRAM).then_some("--target-is-zero"));
    }
    let target = destination.export_options(export);
    options.extend(["--target-image-opts", &source, &target]);
    destination.convert(&options, disk.backing()).await?;
    outgoing.update(destination.guest, |progress| progress.disk_sent += disk.used_bytes()).map(drop)
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_layers_are_sent_once_to_each_destination() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(begin_once(dir.path(), "7"), Ok(()));
        assert!(matches!(begin_once(dir.path(), "7"), Err(driver::DriverError::Refused(_))));
        assert_eq!(begin_once(dir.path(), "8"), Ok(()));
    }
}
