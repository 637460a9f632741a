//! Corrects the host of servers and volumes that migrated after the backup from which the cell was restored.
//!
//! The commit that changes a server's host comes last. After a crash before it, the next comparison finds the same difference.

use std::collections::BTreeMap;

use coordinator::STEP_OPS_MAX;
use coordinator::record::busy_key;
use placement::Node;
use proto::agent::v1::InventoryGuest;
use store::{Reader, Record, Revision, Txn};
use volumes::content::NOT_ON_HOST;
use volumes::{Attachment, VolumeExport, VolumeRecord, attachment};
use world::ids::uuid::Uuid;

use super::{DeferReason, Reconciler, claims, record_of, require_idle};
use crate::migration::{BY_STALE_COPY, Migration};
use crate::server::{GuestPower, Server, State};

/// The transaction operations of a commit besides those for ports.
const OVERHEAD_OPS: usize = 4;

/// The servers and volumes that a node has, and whose records name one other node.
#[derive(Default)]
struct MisplacedResources {
    servers: Vec<(Server, Revision)>,
    volumes: Vec<(VolumeRecord, Revision)>,
}

impl Reconciler {
    /// Updates the records of the servers and volumes on `node` to name it, if their recorded host lacks them.
    pub(super) async fn follow(&self, node: &str) -> Result<(), DeferReason> {
        let first = self.inventory(node).await?;
        let with_parts: Vec<Uuid> =
            first.guests.iter().filter(|(_, guest)| !guest.parts.is_empty()).map(|(id, _)| *id).collect();
        let (guests, volumes): (Vec<_>, Vec<_>) =
            (first.guests.into_keys().collect(), first.volumes.into_iter().collect());
        let (found, is_pending) =
            self.view.read_skipping_unreadable(|reader| misplaced(reader, node, &guests, &volumes)).await?;
        let mut result = if is_pending { Err(DeferReason("a migration has not ended".into())) } else { Ok(()) };
        for (recorded, misplaced) in found {
            result = result.and(self.follow_from(&recorded, node, misplaced).await);
        }
        result = result.and(self.correct_claims(node, &with_parts).await);
        let is_here =
            |server: Option<(Server, Revision)>| server.is_some_and(|(it, _)| it.node.as_deref() == Some(node));
        let unknown = self.sessions.unknown_guests(node).into_iter().map(|it| it.guest);
        let known: Vec<String> =
            unknown.filter(|id| self.view.peek(|reader| reader.get_by_text(id).is_ok_and(is_here))).collect();
        self.sessions.recognize(node, |guest| known.iter().any(|id| id == guest));
        result
    }

    async fn follow_from(&self, recorded: &str, node: &str, misplaced: MisplacedResources) -> Result<(), DeferReason> {
        let (there, here) = (self.inventory(recorded).await?, self.inventory(node).await?);
        let mut result = Ok(());
        for (volume, revision) in misplaced.volumes {
            if here.volumes.contains(volume.id.as_uuid()) && !there.volumes.contains(volume.id.as_uuid()) {
                let found =
                    VolumeRecord { fault: volume.fault.clone().filter(|fault| &**fault != NOT_ON_HOST), ..volume };
                let commit = self.commit(|reader, txn| {
                    require_idle(reader, (&found, revision), txn)?;
                    Ok(volumes::claim::relocate(reader, (found.clone(), revision), &record_of(reader, node)?, txn)?)
                });
                result = result.and(commit.await);
            }
        }
        for (server, revision) in misplaced.servers {
            let id = server.id.as_uuid();
            if let Some(guest) = here.guests.get(id).filter(|_| !there.guests.contains_key(id)) {
                result = result.and(self.follow_server((&server, revision), node, guest).await);
            }
        }
        result
    }

    async fn follow_server(
        &self,
        (server, revision): (&Server, Revision),
        node: &str,
        guest: &InventoryGuest,
    ) -> Result<(), DeferReason> {
        let busy = busy_key(&server.id.to_string());
        loop {
            let part = self.view.decide(|reader, txn| {
                let is_unchanged = reader.entry(&server.key()).is_some_and(|entry| entry.modified == revision);
                if !is_unchanged || reader.entry(&busy).is_some() {
                    return Err(DeferReason(format!("server {} is busy", server.id)));
                }
                let (node, now) = (record_of(reader, node)?, self.ring.world().wall());
                let host = (Some(node.name.as_str()), node.zone.as_str());
                let mut part =
                    networks::bind_ports(reader, server.id.guest(), host, (STEP_OPS_MAX - OVERHEAD_OPS, now))?;
                if part.operations() == 0 {
                    next_attachment(reader, server, &node, &mut part)?;
                }
                let is_last = part.operations() == 0;
                txn.merge(part).absent(busy.clone());
                if is_last {
                    claims::relocate(reader, server, &node, guest, txn)?;
                    let found = Server { node: Some(node.name), updated: now, ..with_reported_state(server, guest) };
                    txn.replace(server.key(), revision, found.encode());
                } else {
                    txn.unchanged(server.key(), revision);
                }
                Ok(is_last)
            });
            if part.await?.value {
                tracing::warn!(server = %server.id, node, "the record follows a server that migrated after the backup");
                return Ok(());
            }
        }
    }
}

/// The misplaced resources by recorded node. Also returns whether one was omitted because its migration has not ended
/// or been cleaned up.
fn misplaced(
    reader: &Reader<'_>,
    node: &str,
    guests: &[Uuid],
    volumes: &[Uuid],
) -> (BTreeMap<String, MisplacedResources>, bool) {
    let known: Vec<Migration> = reader.by::<Migration>(BY_STALE_COPY, node).flatten().map(|(it, _)| it).collect();
    let (mut found, mut is_pending) = (BTreeMap::<String, MisplacedResources>::new(), false);
    for (server, revision) in
        guests.iter().filter_map(|id| reader.get::<Server>(&crate::ServerId::from_uuid(*id)).ok().flatten())
    {
        let Some(recorded) = server.node.clone().filter(|recorded| recorded != node) else { continue };
        if matches!(Migration::open(reader, server.id), Ok(None)) && known.iter().all(|it| it.server != server.id) {
            found.entry(recorded).or_default().servers.push((server, revision));
        } else {
            is_pending = true;
        }
    }
    for (volume, revision) in
        volumes.iter().filter_map(|id| reader.get::<VolumeRecord>(&node_spec::VolumeId::from_uuid(*id)).ok().flatten())
    {
        let Some(recorded) = volume.host().filter(|recorded| *recorded != node).map(str::to_owned) else { continue };
        if known.iter().filter_map(|it| it.stale_copy.as_ref()).any(|it| it.volumes.contains(&volume.id)) {
            is_pending = true;
        } else {
            found.entry(recorded).or_default().volumes.push((volume, revision));
        }
    }
    (found, is_pending)
}

/// Corrects the first attachment of `server` that does not match its new host.
fn next_attachment(reader: &Reader<'_>, server: &Server, node: &Node, txn: &mut Txn) -> Result<(), DeferReason> {
    for found in reader.by::<Attachment>(attachment::BY_SERVER, &server.id.to_string()) {
        let (attachment, revision) = found?;
        let Some((volume, volume_revision)) = reader.get::<VolumeRecord>(&attachment.volume)? else { continue };
        let is_here = volume.node.as_ref() == Some(&node.name);
        if volume.pool.is_some() && !is_here {
            txn.replace(
                volume.key(),
                volume_revision,
                VolumeRecord { node: Some(node.name.clone()), ..volume }.encode(),
            );
            break;
        }
        let export =
            attachment.export.clone().filter(|_| !is_here).map(|it| VolumeExport { importer: node.name.clone(), ..it });
        if export != attachment.export {
            txn.replace(attachment.key(), revision, Attachment { export, ..attachment }.encode());
            break;
        }
    }
    Ok(())
}

/// The server with the power state of its guest. Run numbers are per node.
fn with_reported_state(server: &Server, guest: &InventoryGuest) -> Server {
    let state = State::Stopped.with_power(GuestPower::of(guest.state()).unwrap_or(GuestPower::Off));
    Server { state, run: guest.run, outage: None, ..server.clone() }
}
