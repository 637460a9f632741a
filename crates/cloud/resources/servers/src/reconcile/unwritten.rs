//! Completes the rollbacks whose volumes no node has written. Release 0.3.0 left that to the server's next start.
//!
//! A node writes only the volumes that its log has as fresh. So data that was lost is never replaced by its backup here.

use images::Image;
use proto::agent::v1::GuestState;
use proto::compute::state::v1::ServerOperation;
use proto::release::Format;
use store::{DecodeError, Reader, Record, Txn};
use store_format::mark::has_format;
use telemetry::Cx;
use volumes::VolumeRecord;

use super::{ANSWER_WAIT_MAX, DeferReason, Inventory, Reconciler};
use crate::accept::access::require_attachments_idle;
use crate::backup_manifest::BackupManifest;
use crate::operation::POWER;
use crate::power::PREPARE;
use crate::recovery::is_busy;
use crate::server::{Server, ServerId, Task, VmState};
use crate::step;

impl Reconciler {
    /// Begins the writes. It defers the comparison, whose repetition clears the volumes' faults or tries again.
    pub(super) async fn write_volumes(&self, node: &str, inventory: &Inventory) -> Result<(), DeferReason> {
        let mut result = Ok(());
        for (id, guest) in &inventory.guests {
            if guest.has_unwritten_volumes && guest.state() == GuestState::Stopped {
                let begun = self.commit(|reader, txn| self.begin_write(reader, txn, node, ServerId::from_uuid(*id)));
                result = begun.await.and(Err(DeferReason(format!("server {id} has unwritten volumes"))));
            }
        }
        result
    }

    fn begin_write(&self, reader: &Reader<'_>, txn: &mut Txn, node: &str, id: ServerId) -> Result<(), DeferReason> {
        let Some((mut server, revision)) = reader.get::<Server>(&id)? else { return Ok(()) };
        let is_idle = !is_busy(reader, &server) && !server.is_in_handover();
        if server.node.as_deref() != Some(node) || !is_off(&server) || !is_idle || !has_source(reader, id)? {
            return Ok(());
        }
        require_attachments_idle(reader, &server, txn)?;
        server.task = Some(Task::PoweringOff);
        txn.replace(server.key(), revision, server.encode());
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + ANSWER_WAIT_MAX);
        let input = ServerOperation { action: PREPARE.to_owned(), ..ServerOperation::default() };
        self.servers.new_operation(&cx, reader, &server, POWER, &input)?.begin(&cx, txn);
        Ok(())
    }
}

/// Whether this backup may have the only copy of a volume's data, because its stopped server was rolled back to it.
pub(crate) fn may_need(reader: &Reader<'_>, manifest: &BackupManifest) -> Result<bool, DecodeError> {
    if !reader.get::<Server>(&manifest.server)?.is_some_and(|(server, _)| is_off(&server)) {
        return Ok(false);
    }
    for saved in &manifest.volumes {
        let Some((volume, _)) = reader.get::<VolumeRecord>(&saved.attachment.volume)? else { continue };
        let Some((backup, _)) = reader.get::<VolumeRecord>(&saved.backup)? else { continue };
        let is_source = volume.image.is_some_and(|origin| backup.backing_image() == Some(&origin.image));
        // An upgraded node reports an unwritten volume as missing. One of release 0.3.0 does not.
        if is_source && (volume.fault.is_some() || !has_format(reader, Format::V5)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An unwritten boot volume makes its server look lost.
fn is_off(server: &Server) -> bool {
    server.state.kind() == VmState::Stopped || server.is_lost()
}

/// Whether the backup or the image of any volume of the server still exists.
fn has_source(reader: &Reader<'_>, server: ServerId) -> Result<bool, DecodeError> {
    for (attachment, _) in step::attached(reader, server)? {
        if let Some(origin) = reader.get::<VolumeRecord>(&attachment.volume)?.and_then(|(volume, _)| volume.image)
            && reader.get_by_text::<Image>(&origin.image)?.is_some()
        {
            return Ok(true);
        }
    }
    Ok(false)
}
