//! The contents of the entries of servers and attachments.

use std::str::FromStr;
use std::time::Duration;

use networks::{Port, PortId};
use node_spec::security::Security;
use placement::provider::DISK_GB;
use proto::compute::state::v1 as stored;
use recycle_bin::{BinEntry, Deletion, EntryKind, Holding, Location};
use store::{DecodeError, Reader, Record, Txn};
use volumes::{Attachment, VolumeRecord};
use world::{Wall, World};

use crate::action::Action;
use crate::firmware_state::FirmwareStateRecord;
use crate::own_disks;
use crate::server::{DesiredPower, Nic, Server, ServerId, VmState};
use crate::step;
use crate::user_data::UserData;
use store::fields::bytes;

/// The note with the index of each NIC, joined by commas. A detach leaves a gap.
const NIC_INDEXES: &str = "nic_indexes";
/// The note with the time of a stop that has preceded the deletion, in microseconds.
const STOPPED: &str = "stopped_us";
/// The note with the reason why the last restore has failed, worded for tenants.
pub(crate) const FAILURE: &str = "failure";
/// The longest time between a stop and the deletion that it prepares, as with Terraform's `stop_before_destroy`.
const STOP_LEAD_MAX: Duration = Duration::from_secs(300);
/// The most bytes of a server with its user data. Larger user data stays in its table.
const SAVED_BYTES_MAX: usize = 128 * 1024;

/// A NIC with its port.
#[derive(Clone, Debug)]
pub struct SavedNic {
    /// The port.
    pub port: PortId,
    pub(crate) nic: Nic,
    /// Orders the server's NICs.
    pub(crate) index: u32,
}

/// A deleted server.
#[derive(Clone, Debug)]
pub struct SavedServer {
    /// Its record.
    pub server: Server,
    /// Its NICs, in the guest's order.
    pub nics: Vec<SavedNic>,
    /// The attachments of its boot volume and of its own disks.
    pub(crate) disks: Vec<Attachment>,
    stopped: Option<Wall>,
}

impl SavedServer {
    /// Reads the entry of a server.
    pub fn decode(entry: &BinEntry) -> Result<SavedServer, DecodeError> {
        let server: Server = entry.saved()?;
        Ok(SavedServer {
            nics: decode_nics(entry, &server)?,
            disks: entry.saved_all().collect::<Result<_, _>>()?,
            stopped: entry.notes.get(STOPPED).map(|text| parse(text)).transpose()?.map(Wall::from_micros),
            server,
        })
    }

    /// Its boot volume, which has an entry of its own if it was deleted.
    pub fn boot_volume(&self) -> Option<volumes::VolumeId> {
        self.disks.iter().find(|it| !own_disks::is_own(&self.server.content, it)).map(|root| root.volume)
    }

    /// Its state after an undo to the time `since`.
    pub fn choose_state(&self, since: Option<Wall>) -> VmState {
        if self.server.node.is_none() {
            return VmState::Shelved;
        }
        // A server that did not exist at that time may have been meant to be off.
        let has_run_then = since
            .zip(self.stopped)
            .is_some_and(|(since, stopped)| self.server.created.is_before(since) && !stopped.is_before(since));
        match self.server.desired_power() {
            DesiredPower::Running => VmState::Active,
            DesiredPower::Paused => VmState::Paused,
            DesiredPower::Off if has_run_then => VmState::Active,
            DesiredPower::Off => VmState::Stopped,
        }
    }
}

/// A volume or a NIC of a server.
#[derive(Clone, Debug)]
pub enum Device {
    /// A data volume.
    Volume(Attachment),
    /// A NIC.
    Nic(SavedNic),
}

/// An attachment that has ended.
#[derive(Clone, Debug)]
pub struct SavedAttachment {
    /// The server.
    pub server: ServerId,
    /// The volume or the NIC.
    pub device: Device,
}

impl SavedAttachment {
    /// Reads the entry of a volume attachment or a port attachment.
    pub fn decode(entry: &BinEntry) -> Result<SavedAttachment, DecodeError> {
        if entry.id.kind == EntryKind::VolumeAttachment {
            let attachment: Attachment = entry.saved()?;
            return Ok(SavedAttachment { server: attachment.server.into(), device: Device::Volume(attachment) });
        }
        let server: Server = entry.saved()?;
        let nic = decode_nics(entry, &server)?.pop().ok_or_else(|| damaged("it has no NIC".to_owned()))?;
        Ok(SavedAttachment { server: server.id, device: Device::Nic(nic) })
    }

    /// The id of its volume or port, which is the subject of its operations.
    pub fn subject(&self) -> String {
        match &self.device {
            Device::Volume(attachment) => attachment.volume.to_string(),
            Device::Nic(nic) => nic.port.to_string(),
        }
    }
}

/// The reason why the last restore of a server has failed.
pub fn find_restore_failure(entry: &BinEntry) -> Option<&str> {
    entry.notes.get(FAILURE).map(String::as_str)
}

fn damaged(reason: String) -> DecodeError {
    DecodeError::Damaged { table: BinEntry::TABLE, reason }
}

fn parse<T: FromStr>(text: &str) -> Result<T, DecodeError> {
    text.parse().map_err(|_| damaged(format!("{text:?} is not a number")))
}

fn decode_nics(entry: &BinEntry, server: &Server) -> Result<Vec<SavedNic>, DecodeError> {
    let indexes = entry.notes.get(NIC_INDEXES).map_or("", String::as_str).split(',');
    let nics = server.ports.iter().zip(&server.nics).zip(indexes);
    nics.map(|((port, nic), index)| Ok(SavedNic { port: *port, nic: nic.clone(), index: parse(index)? })).collect()
}

/// The node to which the server's data binds it. The store's copy of a TPM may lack the guest's last change.
pub(crate) fn find_data_node(server: &Server) -> Option<&str> {
    let has_disks = server.has_local_root() || !server.flavor.local_disks.is_empty();
    server.node.as_deref().filter(|_| has_disks || Security::of(&server.content.hardware).tpm.is_some())
}

pub(crate) fn describe_server(server: &Server) -> Deletion<'_> {
    let Server { project, id, name, created, .. } = server;
    Deletion { project, kind: EntryKind::Server, resource: id, name, created: *created }
}

/// The space that the server occupies on its node.
pub(crate) fn find_holding(server: &Server) -> Option<Holding> {
    let location = Location::Node(find_data_node(server)?.to_owned());
    let claimed = Holding::from_gib(location, server.resources().get(DISK_GB).copied().unwrap_or_default());
    // A flavor without a disk size claims nothing.
    let least = if server.has_local_root() { server.content.virtual_bytes } else { 0 };
    Some(Holding { amount: claimed.amount.max(least), ..claimed })
}

/// Fills the new entry of a server that still has its ports and volumes.
pub(crate) fn save_server(reader: &Reader<'_>, entry: &mut BinEntry, server: &Server) -> Result<(), DecodeError> {
    save_with_ports(reader, entry, server.clone())?;
    entry.holdings.extend(find_holding(server));
    super::key_pair::add_reference(entry, server);
    let user_data = UserData::key_of(&server.id);
    if let Some(value) = reader.entry(&user_data).and_then(store::Entry::record) {
        let saved: usize = entry.records.iter().map(|record| record.value.len()).sum();
        if saved + value.len() > SAVED_BYTES_MAX {
            entry.owned_keys.push(user_data);
        } else {
            // In its table it would count against the project's limits.
            entry.records.push(recycle_bin::SavedRecord { key: user_data, value: value.clone() });
        }
    }
    entry.owned_keys.extend(Some(FirmwareStateRecord::key_of(&server.id)).filter(|key| reader.entry(key).is_some()));
    for (attachment, _) in
        step::attached(reader, server.id)?.into_iter().filter(|(it, _)| it.is_root || it.own_disk.is_some())
    {
        save_attachment(entry, &attachment);
        if let Some((disk, _)) = reader.get::<VolumeRecord>(&attachment.volume)?.filter(|(it, _)| it.is_server_disk()) {
            volumes::deleted::save(reader, entry, &disk)?;
        }
    }
    if let Some(image) = server.shelved_image {
        images::deleted::pin(reader, entry, &image.to_string())?;
    }
    if let Some(stopped) = find_recent_stop(reader, server, entry.deleted) {
        entry.notes.insert(STOPPED.to_owned(), stopped.as_micros().to_string());
    }
    Ok(())
}

/// Saves `server` in place of an earlier copy, with the ports that it has now.
pub(crate) fn save_with_ports(
    reader: &Reader<'_>,
    entry: &mut BinEntry,
    mut server: Server,
) -> Result<(), DecodeError> {
    let ports = networks::cached_ports_of(reader, server.id.guest()).map_err(|error| damaged(error.to_string()))?;
    // Earlier releases did not record them.
    server.ports = ports.iter().map(|(port, _)| port.id).collect();
    let indexes: Vec<String> = ports.iter().map(|(port, _)| port.nic().to_string()).collect();
    entry.notes.insert(NIC_INDEXES.to_owned(), indexes.join(","));
    entry.records.retain(|record| record.key != server.key());
    entry.save(&server);
    Ok(())
}

/// The time of a requested stop that may have prepared the deletion.
pub(crate) fn find_recent_stop(reader: &Reader<'_>, server: &Server, now: Wall) -> Option<Wall> {
    if server.state.kind() != VmState::Stopped {
        return None;
    }
    let actions = reader.range(Action::of(server.id)).filter_map(|(_, entry)| Action::decode_entry(entry).ok());
    let (stop, _) = actions.filter(|(action, _)| action.action == "stop").max_by_key(|(_, revision)| *revision)?;
    // Without a user, the guest has shut itself down.
    (!stop.user.is_empty() && now.apparent_since(stop.start) <= STOP_LEAD_MAX).then_some(stop.start)
}

fn save_attachment(entry: &mut BinEntry, attachment: &Attachment) {
    entry.save(&Attachment {
        export: None,
        attachment_epoch: 0,
        is_fresh: false,
        is_spared: false,
        delete_on_termination: attachment.delete_on_termination || attachment.is_spared,
        ..attachment.clone()
    });
}

/// The entry for the end of a volume's attachment, if `create` returns one.
pub(crate) fn save_volume_attachment(
    attachment: &Attachment,
    volume: &VolumeRecord,
    create: impl FnOnce(Deletion<'_>) -> Option<BinEntry>,
) -> Option<BinEntry> {
    let name = if volume.name.is_empty() { "volume" } else { &volume.name };
    let mut entry = create(Deletion {
        project: &volume.project,
        kind: EntryKind::VolumeAttachment,
        resource: &format!("{}/{}", attachment.server, volume.id),
        name: &format!("{name} as {}", attachment.device),
        created: attachment.since,
    })?;
    save_attachment(&mut entry, attachment);
    Some(entry)
}

/// Adds the entry for the detach of `port` to `txn`, which accepts it.
pub(crate) fn retain_nic(world: &World, reader: &Reader<'_>, server: &Server, port: &Port, txn: &mut Txn) {
    let Some((_, nic)) = server.ports.iter().zip(&server.nics).find(|(id, _)| **id == port.id) else { return };
    let deletion = Deletion {
        project: &server.project,
        kind: EntryKind::PortAttachment,
        resource: &format!("{}/{}", server.id, port.id),
        name: &format!("NIC {} of {}", port.mac, server.name),
        // The time of an attach is not stored.
        created: server.created.later(port.standard.created),
    };
    let Some(mut entry) = recycle_bin::new_entry(world, reader, deletion) else { return };
    // A tag is a tenant's text, so it needs a record with redaction, and cannot be a note.
    let bare = Server::from_stored(stored::Server {
        id: bytes(server.id.as_uuid()),
        project: server.project.to_string(),
        user: server.user.to_string(),
        state: stored::VmState::Active.into(),
        ..stored::Server::default()
    });
    let bare = bare.expect("its ids are those of a valid record");
    entry.save(&Server { nics: vec![nic.clone()], ports: vec![port.id], ..bare });
    entry.notes.insert(NIC_INDEXES.to_owned(), port.nic().to_string());
    recycle_bin::retain(reader, txn, &entry);
}
