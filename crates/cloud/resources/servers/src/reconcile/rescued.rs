//! Records the rescues whose responses were lost.
//!
//! A node starts a guest with the specification that it has received last. If the record omitted the rescue, the tenant
//! would mistake the rescue disk for the server's own, and the next reconfiguration would erase its writes.

use images::DiskFormat;
use node_spec::{ImageFormat, ImageRef};
use proto::agent::v1::GuestState;

use super::placed::PlacedServer;
use super::{DeferReason, Inventory, Reconciler};
use crate::server::{Content, Server, State};
use crate::step;

impl Reconciler {
    /// `placed` was read before `inventory`.
    pub(super) async fn record_rescues(
        &self,
        placed: &[PlacedServer],
        inventory: &Inventory,
    ) -> Result<(), DeferReason> {
        let mut result = Ok(());
        for found in placed {
            let server = &found.server;
            let Some(guest) = inventory.guests.get(server.id.as_uuid()) else { continue };
            let Some(rescue) = guest.rescue.clone() else { continue };
            if server.state.rescue_image().is_some() {
                continue;
            }
            // For a server that is shown as up, the report that its guest has ended must still begin an outage.
            let is_off = !matches!(server.state, State::Active(_) | State::Paused(_));
            let missed = State::Rescued { image: Box::new(describe_content(rescue.try_into()?)), is_off };
            // A rescue has discarded the saved memory.
            let recorded = if server.state == State::Suspended { &State::Stopped } else { &server.state };
            let Some(state) = recorded.with_missed(missed) else {
                // A resize holds claims until its confirmation, after which the comparison succeeds.
                result =
                    Err(DeferReason(format!("server {} has a rescue disk, and is {}", server.id, server.vm_state())));
                continue;
            };
            let mut next = Server { state, updated: self.ring.world().wall(), ..server.clone() };
            if guest.state() != GuestState::Stopped && !next.is_lost() {
                step::apply_guest_state(&mut next, guest.state, guest.run);
            }
            result = result.and(self.commit(|reader, txn| found.replace(reader, &next, txn)).await);
        }
        result
    }
}

/// A node knows an image by its hash, so the content has no image id.
fn describe_content(image: ImageRef) -> Content {
    let format = match image.format {
        ImageFormat::Raw | ImageFormat::Backup => DiskFormat::Raw,
        ImageFormat::Qcow2 => DiskFormat::Qcow2,
        ImageFormat::Vmdk => DiskFormat::Vmdk,
        ImageFormat::Vhd => DiskFormat::Vhd,
        ImageFormat::Vhdx => DiskFormat::Vhdx,
        ImageFormat::Vdi => DiskFormat::Vdi,
        ImageFormat::Iso => DiskFormat::Iso,
    };
    Content {
        format,
        packed: image.packed,
        is_streamed: image.is_streamed_backup(),
        size_bytes: image.size_bytes,
        virtual_bytes: image.virtual_size_bytes,
        sha256: image.sha256,
        ..Content::of_volume()
    }
}
