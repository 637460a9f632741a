//! Repeats the placement of a server that a repair or a rollback has left without a host.
//!
//! An attempt writes several records, so one begins only if the scheduler proposes a host. Asking it writes nothing.

use dispatch::OperationRequest;
use images::Image;
use placement::Node;
use proto::compute::state::v1::MigrateOperation;
use proto::scheduler::v1::SelectRequest;
use store::{DecodeError, Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::{VolumeRecord, allocation};

use super::rules::is_busy;
use crate::accept::Servers;
use crate::accept::error::AcceptError;
use crate::action::Action;
use crate::migration::MigrationType;
use crate::operation::PLACE;
use crate::server::{DesiredPower, Server, Task};
use crate::step;
use store::fields::bytes;

/// A placement that the cell itself requests.
pub(super) struct PlacementRequest<'a> {
    /// The record, with its updated outage.
    pub(super) server: Server,
    /// The revision that it was derived from.
    pub(super) revision: Revision,
    pub(super) is_connected: &'a (dyn Fn(&str) -> bool + Sync),
}

impl PlacementRequest<'_> {
    /// Begins it, unless it cannot succeed now, or the server has changed.
    pub(super) async fn submit(&self, cx: &Cx, servers: &Servers) -> Result<(), AcceptError> {
        let Some(request) = servers.view().read(|reader| self.describe(reader)).await?? else { return Ok(()) };
        if servers.proposals(cx, request).await?.hosts.is_empty() {
            return Ok(());
        }
        servers.decide(cx, |reader, txn| self.begin(cx, servers, reader, txn)).await
    }

    /// The request to the scheduler; `None` if the data of a disk is unavailable.
    fn describe(&self, reader: &Reader<'_>) -> Result<Option<SelectRequest>, DecodeError> {
        let server = &self.server;
        if let Some(image) = server.shelved_image
            && reader.get::<Image>(&image)?.is_none_or(|(image, _)| images::verify::is_lost(reader, &image))
        {
            return Ok(None);
        }
        let mut attached = Vec::new();
        for (attachment, _) in step::attached(reader, server.id)? {
            attached.extend(reader.get::<VolumeRecord>(&attachment.volume)?.map(|(volume, _)| volume));
        }
        let is_available = |volume: &VolumeRecord| {
            volumes::content::loss(reader, volume).is_none() && volume.host().is_none_or(self.is_connected)
        };
        if !attached.iter().all(is_available) {
            return Ok(None);
        }
        // The scheduler does not know these requirements of the claim.
        let is_usable = |node: &Node| {
            (self.is_connected)(&node.name)
                && crate::cpu::obstacle(&server.content.hardware, &server.flavor, node).is_none()
                && attached.iter().all(|volume| allocation::check_node(reader, node, volume).is_ok())
        };
        let unusable = reader.all::<Node>().flatten().filter(|(node, _)| !is_usable(node));
        // The host that a server was created on does not bind an unshelve.
        let mut request = SelectRequest { limit: 1, host: String::new(), ..server.request(reader) };
        request.excluded.extend(unusable.map(|(node, _)| node.name));
        request.excluded.extend(crate::host_capabilities::list_mismatched_nodes(reader, &server.flavor));
        Ok(Some(request))
    }

    fn begin(&self, cx: &Cx, servers: &Servers, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), AcceptError> {
        let is_unchanged = reader.entry(&self.server.key()).is_some_and(|entry| entry.modified == self.revision);
        if !is_unchanged || is_busy(reader, &self.server) {
            return Ok(());
        }
        let server = Server { task: Some(Task::Rebuilding), updated: cx.world().wall(), ..self.server.clone() };
        txn.replace(server.key(), self.revision, server.encode());
        let stays_off = server.desired_power() == DesiredPower::Off;
        let input = MigrateOperation { server: bytes(server.id.as_uuid()), stays_off, ..MigrateOperation::default() };
        // The server must stay free to become the subject of the unshelve.
        let subject = world::ids::random_uuid(cx.world());
        OperationRequest::new(PLACE, subject, &input).assign(cx, reader, &servers.owners)?.begin(cx, txn);
        let action = Action::begun(cx, &server, MigrationType::Unshelve.action());
        txn.put(action.key(), action.encode());
        Ok(())
    }
}
