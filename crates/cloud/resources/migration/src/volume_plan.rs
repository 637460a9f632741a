//! Plans the volumes and snapshots on the local disk of a draining node. Pure, like the plan for its servers.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use coordinator::Operation;
use coordinator::record::running;
use placement::claim::Manifest;
use placement::provider::{DISK_GB, used_key};
use placement::{Node, Provider};
use prost::Message;
use proto::volume::state::v1::VolumeMigration;
use servers::ServerRecords;
use servers::migration::{BY_STALE_COPY, Migration};
use servers::server::Server;
use store::{DecodeError, Reader, Revision};
use volumes::operation::VOLUME_MIGRATE;
use volumes::volume::{BY_HOST, BY_ORIGINAL};
use volumes::workflow::relocate::{Host, Obstacle};
use volumes::{Attachment, Phase, VolumeRecord, claim, content};

/// The plan for one volume or snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumePlan {
    /// It migrates by itself.
    Migrates,
    /// It migrates if this server on the same node does.
    WithServer(String),
    /// This operation has to end first.
    Busy(String),
    /// It stays. The text gives the cause and the fix.
    Stays(String),
}

/// The volumes and snapshots on `node`, volumes first. A migration that failed after the revision `since` is not repeated.
pub fn plan(
    reader: &Reader<'_>,
    node: &str,
    since: u64,
) -> Result<Vec<(VolumeRecord, Revision, VolumePlan)>, DecodeError> {
    let mut volumes = reader.by::<VolumeRecord>(BY_HOST, node).collect::<Result<Vec<_>, _>>()?;
    volumes.sort_by_key(|(volume, _)| (volume.snapshot_of().is_some(), volume.created.sort_key()));
    let others = if volumes.is_empty() { Vec::new() } else { candidates(reader, node)? };
    let planned = volumes.into_iter().map(|(volume, revision)| {
        let plan = plan_for(reader, &volume, &others, since)?;
        Ok((volume, revision, plan))
    });
    planned.collect()
}

fn plan_for(
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    others: &[Node],
    since: u64,
) -> Result<VolumePlan, DecodeError> {
    if let Some((operation, _)) = running(reader, &volume.id.to_string()) {
        return Ok(VolumePlan::Busy(operation.kind));
    }
    if let Some((attachment, _)) = reader.get::<Attachment>(&volume.id)? {
        return attached(reader, volume, &attachment, since);
    }
    let stays = |why: &str| Ok(VolumePlan::Stays(why.to_owned()));
    if let Some(why) = content::loss(reader, volume) {
        return stays(&format!("{why}: delete it"));
    }
    if let Some(failed) = volume.failed_migration.as_ref().filter(|failed| failed.revision >= since) {
        return stays(&failed.reason);
    }
    // A snapshot follows its volume, because a revert needs both on one host.
    if let Some(original) = volume.snapshot_of() {
        let server = reader.get::<Attachment>(&original)?.map(|(it, _)| it.server.to_string());
        let mut subjects = [original.to_string()].into_iter().chain(server);
        if let Some((operation, _)) = subjects.find_map(|subject| running(reader, &subject)) {
            return Ok(VolumePlan::Busy(format!("{} of {}", operation.kind, operation.subject)));
        }
    }
    let manifest = Manifest::new(reader);
    if others.iter().any(|node| claim::claim(&manifest, volume, node).is_ok()) {
        return Ok(VolumePlan::Migrates);
    }
    stays(&format!("no other enabled node has {} GiB of free disk", volume.gib))
}

fn attached(
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    attachment: &Attachment,
    since: u64,
) -> Result<VolumePlan, DecodeError> {
    let Some((server, _)) = reader.get::<Server>(&attachment.server.into())? else {
        return Ok(VolumePlan::Stays(
            "the deletion of its server waits for a node: see `mainstay operation list`".into(),
        ));
    };
    let (id, host) = (server.id, volume.node.as_deref().unwrap_or_default());
    let detach = || format!("run `openstack server remove volume {id} {}`, and drain again", volume.id);
    Ok(match (&server.node, attachment.is_root) {
        _ if let Some(task) = server.task => VolumePlan::Busy(format!("its server is {}", task.as_str())),
        (Some(node), _) if node == host && attachment.phase == Phase::Attached => {
            VolumePlan::WithServer(id.to_string())
        }
        (None, true) => VolumePlan::Stays(format!(
            "it is the root volume of the shelved server {id}: undrain {host}, unshelve the server there, and drain again"
        )),
        (Some(node), is_root) => match export_obstacle(reader, volume, attachment, since)? {
            None => VolumePlan::Migrates,
            Some(Obstacle::Busy(operation)) => VolumePlan::Busy(operation),
            Some(Obstacle::Refused(why)) if is_root => VolumePlan::Stays(format!(
                "it is the root volume of server {id} on {node}, and cannot migrate there ({why}): undrain {host}, run \
                 `openstack server migrate --host {host} {id}`, confirm that, and drain again"
            )),
            Some(Obstacle::Refused(why)) => {
                VolumePlan::Stays(format!("it cannot migrate to its server's host {node} ({why}): {}", detach()))
            }
        },
        (None, false) => VolumePlan::Stays(format!("it is attached to a shelved server: {}", detach())),
    })
}

/// Why an exported volume cannot migrate to the host of its server.
fn export_obstacle(
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    attachment: &Attachment,
    since: u64,
) -> Result<Option<Obstacle>, DecodeError> {
    let node = match Host::of(reader, &ServerRecords, (volume, attachment))? {
        Ok(host) => host.node,
        Err(obstacle) => return Ok(Some(obstacle)),
    };
    let why = if let Some(failed) = volume.failed_migration.as_ref().filter(|failed| failed.revision >= since) {
        failed.reason.clone()
    } else if attachment.export.is_none() || node.exclusion().is_some() {
        "that host accepts no volumes".to_owned()
    } else if claim::claim(&Manifest::new(reader), volume, &node).is_err() {
        format!("that host lacks {} GiB of free disk", volume.gib)
    } else {
        let is_pending = has_pending_cleanup(reader, &node, volume);
        return Ok(is_pending.then(|| Obstacle::Busy(format!("the clean-up of a migration on {}", node.name))));
    };
    Ok(Some(Obstacle::Refused(why)))
}

/// Whether the clean-up of an earlier migration would erase a new copy of `volume` on `node`.
fn has_pending_cleanup(reader: &Reader<'_>, node: &Node, volume: &VolumeRecord) -> bool {
    let mut left = reader.by::<Migration>(BY_STALE_COPY, &node.name).flatten().filter_map(|(it, _)| it.stale_copy);
    left.any(|remains| remains.volumes.contains(&volume.id))
}

/// The nodes that may receive volumes from `source`.
fn candidates(reader: &Reader<'_>, source: &str) -> Result<Vec<Node>, DecodeError> {
    let mut nodes = reader.all::<Node>().map(|found| Ok(found?.0)).collect::<Result<Vec<_>, DecodeError>>()?;
    nodes.retain(|node| node.name != source && node.exclusion().is_none() && !node.is_retired());
    Ok(nodes)
}

/// The volumes that are migrating, each with its destination.
pub fn in_flight(reader: &Reader<'_>) -> Vec<(VolumeRecord, String)> {
    let operations = reader.all::<Operation>().flatten().filter(|(operation, _)| operation.kind == VOLUME_MIGRATE);
    let migration = |(operation, _): (Operation, Revision)| {
        let (volume, _) = reader.get_by_text::<VolumeRecord>(&operation.subject).ok()??;
        Some((volume, VolumeMigration::decode(operation.input).ok()?.destination))
    };
    operations.filter_map(migration).collect()
}

/// The best destination for `volume`. `None`: there is none until other operations have ended.
///
/// In this order, it prefers a connected node, one with the volume's snapshots or the snapshot's volume, one in the same zone,
/// and the one with most free disk.
pub(crate) fn destination(
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    is_connected: impl Fn(&str) -> bool,
) -> Result<Option<String>, DecodeError> {
    let source = volume.node.as_deref().unwrap_or_default();
    let mut nodes = candidates(reader, source)?;
    let mut manifest = Manifest::new(reader);
    for (other, to) in in_flight(reader).iter().filter(|(other, to)| other.node.as_ref() != Some(to)) {
        if let Some(node) = nodes.iter().find(|node| node.name == *to) {
            let _may_no_longer_fit = claim::take(&mut manifest, other, node);
        }
    }
    nodes.retain(|node| claim::claim(&manifest, volume, node).is_ok() && !has_pending_cleanup(reader, node, volume));
    let related = related_hosts(reader, volume)?;
    let zone = reader.get::<Node>(source)?.map(|(node, _)| node.zone);
    let rank = |node: &Node| {
        let is_near = Some(&node.zone) == zone.as_ref();
        (!is_connected(&node.name), !related.contains(&node.name), !is_near, Reverse(free_gib(reader, node)))
    };
    Ok(nodes.into_iter().min_by_key(rank).map(|node| node.name))
}

/// The host of a snapshot's volume, or the hosts of a volume's snapshots.
fn related_hosts(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<BTreeSet<String>, DecodeError> {
    let related = match volume.snapshot_of() {
        Some(original) => reader.get::<VolumeRecord>(&original)?.into_iter().collect(),
        None => reader.by::<VolumeRecord>(BY_ORIGINAL, &volume.id.to_string()).collect::<Result<Vec<_>, _>>()?,
    };
    Ok(related.iter().filter_map(|(it, _)| it.host().map(str::to_owned)).collect())
}

fn free_gib(reader: &Reader<'_>, node: &Node) -> u64 {
    let Ok(Some((provider, _))) = reader.get::<Provider>(&node.provider) else { return 0 };
    let capacity = provider.inventories.get(DISK_GB).map_or(0, placement::Inventory::capacity);
    capacity.saturating_sub(reader.counter(&used_key(provider.id, DISK_GB)))
}
