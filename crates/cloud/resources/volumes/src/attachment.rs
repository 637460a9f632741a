//! Attachments of volumes to servers.

use ::bytes::Bytes;
use node_spec::OwnDisk;
use node_spec::hardware::Bus;
use node_spec::{GuestId, VolumeId};
use planted::Bug;
use proto::volume::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Key, Reader, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;

use store::fields::{bytes, non_empty, uuid};

world::uuid_id! {
    /// An attachment.
    pub struct AttachmentId;
}

/// Finds attachments by the server's id.
pub const BY_SERVER: &str = "attachment by server";
/// Finds an attachment by its own id.
pub const BY_ID: &str = "attachment by id";

/// The state of an attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The volume is being attached.
    Attaching,
    /// The volume is attached.
    Attached,
    /// The volume is being detached.
    Detaching,
}

/// The one server that may write to a volume. It is keyed by the volume, so there cannot be a second one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The volume.
    pub volume: VolumeId,
    /// Its own id.
    pub id: AttachmentId,
    /// The server.
    pub server: GuestId,
    /// Its state.
    pub phase: Phase,
    /// Whether the volume is deleted with the server.
    pub delete_on_termination: bool,
    /// The device tag by which the guest identifies the volume.
    pub tag: Option<String>,
    /// The device name that the API shows, such as `/dev/vdb`.
    pub device: String,
    /// The bus of the guest's disk, fixed until the volume is detached.
    pub bus: Bus,
    /// Whether the server boots from it.
    pub is_root: bool,
    /// Whether the guest has it as a CD-ROM.
    pub is_cdrom: bool,
    /// The root or ephemeral disk whose device it has, because the volume has adopted that disk's data.
    pub own_disk: Option<OwnDisk>,
    /// Its position in the boot order, from 0; `None`: a root volume is first, and any other is not tried.
    pub boot_index: Option<u16>,
    /// When it was created.
    pub since: Wall,
    /// Whether the volume was created by the server's create request.
    pub is_new: bool,
    /// Whether the volume was allocated for this attachment, which is not complete yet: it has no earlier data.
    pub is_fresh: bool,
    /// Whether its server's deletion has cleared `delete_on_termination`, because the volume has snapshots.
    pub is_spared: bool,
    /// The export through which the server uses a volume on another node's disk.
    pub export: Option<VolumeExport>,
    /// The attachment epoch, if the server has started on another node since the attachment was created. If 0, the
    /// epoch is the record's creation revision.
    pub attachment_epoch: u64,
}

/// The NBD export of a volume to its server's node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeExport {
    /// The server's node.
    pub importer: String,
    /// The export's key, hexadecimal. The exporter accepts writes only with this key.
    pub key: String,
}

impl Record for Attachment {
    const TABLE: &'static str = "vol/attachment/";
    const ABOUT: About<Attachment> =
        About::<Self>::new("attachment of a volume", WrittenBy::Both, RecordLimit::Parent("one per volume"))
            .with_redaction(Redaction::Included)
            .audited(AuditRank(520), |stored| {
                AuditSummary::default()
                    .with_id(audit::uuid(&stored.id))
                    .and(crate::volume::VolumeRecord::TABLE, audit::uuid(&stored.volume))
                    .and(audit::SERVERS, audit::uuid(&stored.server))
            });
    type Stored = stored::Attachment;
    type Id = VolumeId;

    fn id(&self) -> String {
        self.volume.to_string()
    }

    fn to_stored(&self) -> stored::Attachment {
        let mut stored = stored::Attachment {
            volume: bytes(self.volume.as_uuid()),
            id: bytes(self.id.as_uuid()),
            server: bytes(self.server.as_uuid()),
            delete_on_termination: self.delete_on_termination,
            tag: self.tag.clone().unwrap_or_default(),
            device: self.device.clone(),
            bus: self.bus.encode(),
            is_root: self.is_root,
            is_cdrom: self.is_cdrom,
            own_disk: OwnDisk::encode(self.own_disk),
            boot_index: self.boot_index.map(Into::into),
            since_us: self.since.as_micros(),
            is_new: self.is_new,
            is_fresh: self.is_fresh,
            is_spared: self.is_spared,
            attachment_epoch: self.attachment_epoch,
            importer: self.export.as_ref().map(|export| export.importer.clone()).unwrap_or_default(),
            key: self.export.as_ref().map(|export| export.key.clone()).unwrap_or_default(),
            ..stored::Attachment::default()
        };
        stored.set_phase(match self.phase {
            Phase::Attaching => stored::Phase::Attaching,
            Phase::Attached => stored::Phase::Attached,
            Phase::Detaching => stored::Phase::Detaching,
        });
        stored
    }

    fn from_stored(stored: stored::Attachment) -> Result<Attachment, String> {
        let phase = match stored.phase() {
            stored::Phase::Attaching => Phase::Attaching,
            stored::Phase::Attached => Phase::Attached,
            stored::Phase::Detaching => Phase::Detaching,
            stored::Phase::Unspecified => return Err("an attachment without a phase".to_owned()),
        };
        Ok(Attachment {
            volume: VolumeId::from_uuid(uuid(&stored.volume)?),
            id: AttachmentId::from_uuid(uuid(&stored.id)?),
            server: GuestId::from_uuid(uuid(&stored.server)?),
            phase,
            delete_on_termination: stored.delete_on_termination,
            tag: non_empty(stored.tag),
            device: stored.device,
            bus: Bus::decode(&stored.bus)?,
            is_root: stored.is_root,
            is_cdrom: stored.is_cdrom,
            own_disk: OwnDisk::decode(&stored.own_disk).map_err(|error| error.to_string())?,
            boot_index: stored.boot_index.map(u16::try_from).transpose().map_err(|error| error.to_string())?,
            since: Wall::from_micros(stored.since_us),
            is_new: stored.is_new,
            is_fresh: stored.is_fresh,
            is_spared: stored.is_spared,
            attachment_epoch: stored.attachment_epoch,
            export: non_empty(stored.importer).map(|importer| VolumeExport { importer, key: stored.key }),
        })
    }
}

pub(crate) fn servers(_: &Key, bytes: &Bytes) -> Vec<String> {
    Attachment::decode(bytes).map_or_else(|_| Vec::new(), |attachment| vec![attachment.server.to_string()])
}

/// A volume's attachment epoch, which increases with each attachment: the revision at which the attachment record was
/// created, or at which its server was last evacuated.
pub fn epoch(reader: &Reader<'_>, volume: VolumeId) -> u64 {
    if planted::is(Bug::ReusesAttachmentEpoch) {
        return 1;
    }
    let raised = |entry| Attachment::decode_entry(entry).map_or(0, |(attachment, _)| attachment.attachment_epoch);
    reader.entry(&Attachment::key_of(&volume)).map_or(0, |entry| entry.created.as_u64().max(raised(entry)))
}
