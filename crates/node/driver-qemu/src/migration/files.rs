//! Sends disk files that do not change: those of a stopped guest, and the lower layers of a running guest's volumes.
//!
//! The [mirror](super::mirror) of a volume then sends its top layer, and so overwrites what the guest has written, zeroed
//! or discarded since. The destination gets flat volumes.

use std::path::Path;

use driver::{FailureCode, GuestSpec, OutgoingMigration};
use qemu::files::write_atomic;
use qemu::{Context, Result, Running, path_not_utf8, refused, tls};

use super::outgoing::{CREDENTIALS, POLL_INTERVAL};
use crate::guest::guests::Guests;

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
    for (volume, chain) in chains {
        let chain = chain.checked().await?;
        copy(guests, (spec, to), (&chain.source(), None), &["-f", "qcow2", "--target-is-zero"], &volume.to_string())
            .await?;
        guests.outgoing.update(spec.id, |progress| progress.disk_sent += chain.used_bytes())?;
    }
    Ok(())
}

/// Copies a disk, which may have a backing file, to one of the destination's NBD exports, unless the migration is aborted meanwhile.
pub(super) async fn copy(
    guests: &Guests,
    (spec, to): (&GuestSpec, &OutgoingMigration),
    (file, backing): (&Path, Option<&Path>),
    options: &[&str],
    export: &str,
) -> Result<()> {
    let dir = guests.layout.guest(spec.id);
    let keys = tls::credentials_in(CREDENTIALS, dir.path().to_str().ok_or_else(path_not_utf8)?);
    let rate = guests.outgoing.settings().bytes_per_second().map(|bytes| bytes.to_string());
    let mut words = vec!["convert", "-q", "-n", "-t", "writeback", "--object", &keys, "--target-image-opts"];
    words.extend(options);
    words.extend(rate.iter().flat_map(|rate| ["-r", rate.as_str()]));
    let (host, port) = (&to.host, to.ports.disks);
    let target = format!(
        "driver=nbd,server.type=inet,server.host={host},server.port={port},server.keep-alive=on,export={export},tls-creds={CREDENTIALS}"
    );
    let paths = [file, Path::new(&target)];
    let img = guests.storage.img.reading(backing.map(Path::to_owned));
    let mut copy = std::pin::pin!(img.image_tool("cannot send the guest's disks", &words, &paths));
    loop {
        match guests.world.timeout(POLL_INTERVAL, copy.as_mut()).await {
            Ok(copied) => return copied.map(drop).map_err(|error| error.with_code(FailureCode::TransferFailed)),
            Err(_) => drop(guests.outgoing.update(spec.id, |_| {})?),
        }
    }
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
