//! Verifies a cold migration: the destination reads its copies back from stable storage, and the source compares checksums.
//!
//! This is a part of the send, because the destination may take the guest as soon as that has ended. The agents exchange
//! their messages through the *mailbox*, a small file that the receiving QEMU exports beside the disks. So the exchange is
//! authenticated by the migration's key, and survives a restart of the destination's agent.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::GuestId;
use node_storage::{IdleDisk, checksum, sync_and_evict};
use qemu::commands::{AddFd, BlockdevAdd};
use qemu::{Context, ExportCache, Result, Running, files, path_not_utf8, refused};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::connection::{STALL_TIMEOUT, StallDetector};
use super::destination::Destination;
use crate::guest::disk_header;
use crate::guest::guests::Guests;
use crate::layout::GuestDir;

/// The name of the mailbox as a file, a block node and an export.
const MAILBOX: &str = "read-back";
/// The source's copy of it.
const LOCAL_COPY: &str = "read-back.copy";
/// The destination's list of the received files, by export name.
const FILES: &str = "read-back.json";
/// Enough for the checksums of 500 disks.
const MAILBOX_BYTES: usize = 64 << 10;
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long the destination may report no progress. It reports none while it syncs or maps a disk.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(600);
const CANNOT: &str = "cannot verify the guest's disks";

/// The content of the mailbox, as JSON that is padded with spaces.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Message {
    Receiving,
    /// The source has sent everything. The destination increases the number while it reads.
    Reading(u64),
    /// The checksums of the copies, by export name.
    Checksums(BTreeMap<String, String>),
    Failed(String),
}

impl Message {
    /// `None` also if the read has overlapped a write.
    fn read(path: &Path) -> Option<Message> {
        serde_json::from_slice(&std::fs::read(path).ok()?).ok()
    }

    /// Overwrites the file in place, because QEMU has it open.
    fn write(&self, path: &Path) -> Result<File> {
        let mut content = json!(self).to_string().into_bytes();
        content.resize(MAILBOX_BYTES, b' ');
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path).context(CANNOT)?;
        file.write_all_at(&content, 0).context(CANNOT)?;
        Ok(file)
    }
}

/// On the destination: exports the mailbox for these received files.
pub(super) async fn offer(dir: &GuestDir, running: &Running, received: &BTreeMap<String, PathBuf>) -> Result<()> {
    files::write(&dir.join(FILES), received).context(CANNOT)?;
    let mailbox = Message::Receiving.write(&dir.join(MAILBOX))?;
    let set = running.pass(AddFd { opaque: MAILBOX }, mailbox).await.context(CANNOT)?.fdset_id;
    let node = json!({"driver": "file", "node-name": MAILBOX, "filename": format!("/dev/fdset/{set}")});
    running.execute(BlockdevAdd(node)).await.context(CANNOT)?;
    running.add_nbd_export(MAILBOX, MAILBOX, MAILBOX, ExportCache::Writeback).await.context(CANNOT)
}

/// Removes the mailbox.
pub(super) fn withdraw(dir: &GuestDir) -> Result<()> {
    [MAILBOX, FILES].into_iter().try_for_each(|name| files::remove_if_exists(&dir.join(name))).context(CANNOT)
}

/// Answers the source's request in the background, if this process has a mailbox.
pub(crate) fn serve(guests: &Arc<Guests>, guest: GuestId, running: &Arc<Running>) {
    if guests.layout.guest(guest).join(MAILBOX).exists() {
        guests.world.spawn("read-back of disks", answer(Arc::downgrade(guests), guest, Arc::downgrade(running)));
    }
}

async fn answer(guests: Weak<Guests>, guest: GuestId, running: Weak<Running>) {
    let is_receiving = || running.upgrade().is_some_and(|running| !running.is_over());
    while let Some(guests) = guests.upgrade().filter(|_| is_receiving()) {
        let mailbox = guests.layout.guest(guest).join(MAILBOX);
        if let Some(Message::Reading(mut count)) = Message::read(&mailbox) {
            let mut reported = guests.world.now();
            let report_progress = || {
                if !is_receiving() {
                    return Err(refused!("the migration has ended"));
                }
                if guests.world.now().since(reported) >= POLL_INTERVAL_MAX {
                    reported = guests.world.now();
                    count = count.wrapping_add(1);
                    Message::Reading(count).write(&mailbox)?;
                }
                Ok(())
            };
            let checksums = read_copies(&guests, guest, report_progress).await;
            let message = checksums.map_or_else(|error| Message::Failed(error.to_string()), Message::Checksums);
            // Otherwise the mailbox may belong to a later migration.
            if is_receiving()
                && let Err(error) = message.write(&mailbox)
            {
                tracing::warn!(%guest, %error, "cannot send the checksums of the received disks");
            }
            return;
        }
        guests.world.sleep(POLL_INTERVAL_MIN).await;
    }
}

async fn read_copies(
    guests: &Guests,
    guest: GuestId,
    mut on_progress: impl FnMut() -> Result<()>,
) -> Result<BTreeMap<String, String>> {
    let dir = guests.layout.guest(guest);
    let received: BTreeMap<String, PathBuf> = files::read(&dir.join(FILES))?.unwrap_or_default();
    let mut checksums = BTreeMap::new();
    for (export, file) in received {
        sync_and_evict(&file).await?;
        let disk = if file == dir.nvram() {
            IdleDisk::Raw(file)
        } else {
            IdleDisk::Qcow2 { backing: disk_header::check_root(&dir, &file)?, file }
        };
        checksums.insert(export, checksum(&guests.storage, &disk, &mut on_progress).await?);
    }
    Ok(checksums)
}

/// On the source: fails if an earlier attempt has requested the destination's checksums.
pub(super) async fn require_unused_mailbox(destination: &Destination<'_>) -> Result<()> {
    match fetch(destination).await? {
        Some(Message::Receiving) => Ok(()),
        // Its checksums would not cover the writes of this attempt.
        _ => Err(refused!(TransferFailed, "the agent of the source host was restarted during the migration")),
    }
}

/// Fails unless the destination has the content of these disks on stable storage.
pub(super) async fn verify(destination: &Destination<'_>, disks: &[(String, IdleDisk)]) -> Result<()> {
    let request = local_copy(destination)?;
    Message::Reading(0).write(Path::new(&request))?;
    let mailbox = destination.export_options(MAILBOX);
    transfer(destination, &["-n", "-f", "raw", "--target-image-opts", &request, &mailbox]).await?;
    let mut originals = Vec::new();
    for (export, disk) in disks {
        originals.push((export, checksum(&destination.guests.storage, disk, || destination.check_abort()).await?));
    }
    let copies = await_checksums(destination).await?;
    match originals.iter().find(|(export, original)| copies.get(*export) != Some(original)) {
        Some((export, _)) => Err(refused!(
            TransferFailed,
            "the copy of {export} on {} differs from the original: check the disk of that host",
            destination.to.node
        )),
        None => Ok(()),
    }
}

async fn await_checksums(destination: &Destination<'_>) -> Result<BTreeMap<String, String>> {
    let world = &destination.guests.world;
    let mut detector = StallDetector::new(world.now());
    let mut interval = POLL_INTERVAL_MIN;
    let mut progress = 0;
    loop {
        match fetch(destination).await? {
            Some(Message::Checksums(checksums)) => return Ok(checksums),
            Some(Message::Failed(reason)) => {
                return Err(refused!(TransferFailed, "{CANNOT} on the destination: {reason:.500}"));
            }
            Some(Message::Reading(count)) => progress = count,
            Some(Message::Receiving) | None => {}
        }
        detector.check(progress, world.now(), PROGRESS_TIMEOUT)?;
        destination.check_abort()?;
        world.sleep(interval).await;
        interval = (interval * 2).min(POLL_INTERVAL_MAX);
    }
}

async fn fetch(destination: &Destination<'_>) -> Result<Option<Message>> {
    let copy = local_copy(destination)?;
    // The destination decides the size of the export, so a window bounds it.
    let export = destination.export_options(MAILBOX).replace(',', ",file.");
    let window = format!("driver=raw,size={MAILBOX_BYTES},file.{export}");
    transfer(destination, &["-O", "raw", "--image-opts", &window, &copy]).await?;
    Ok(Message::read(Path::new(&copy)))
}

async fn transfer(destination: &Destination<'_>, arguments: &[&str]) -> Result<()> {
    let transferred = destination.guests.world.timeout(STALL_TIMEOUT, destination.convert(arguments, None)).await;
    transferred.map_err(|_| refused!(TransferFailed, "{CANNOT}: the destination does not answer"))?
}

fn local_copy(destination: &Destination<'_>) -> Result<String> {
    let path = destination.guests.layout.guest(destination.guest).join(LOCAL_COPY);
    path.to_str().map(str::to_owned).ok_or_else(path_not_utf8)
}
