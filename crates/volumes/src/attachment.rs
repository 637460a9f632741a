//! Which server has a volume, and how far that is.

use ::bytes::Bytes;
use node_spec::{GuestId, VolumeId};
use proto::volume::state::v1 as stored;
use store::{About, Key, Record, WrittenBy};
use world::Wall;

use crate::fields::{bytes, given, uuid};

ids::uuid_id! {
    /// An attachment.
    pub struct AttachmentId;
}

/// Finds attachments by the server's id.
pub const BY_SERVER: &str = "attachment by server";

/// How far an attachment is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The server does not have the volume yet.
    Coming,
    /// It has it.
    There,
    /// It is asked to let go of it.
    Leaving,
}

/// The one server that may write to a volume. Its key is the volume's: a second one cannot be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The volume.
    pub volume: VolumeId,
    /// Its own id.
    pub id: AttachmentId,
    /// The server.
    pub server: GuestId,
    /// How far it is.
    pub phase: Phase,
    /// Whether the volume goes with the server.
    pub goes_with_server: bool,
    /// By which the guest finds it.
    pub tag: Option<String>,
    /// What the API shows as its device: `/dev/vdb`.
    pub device: String,
    /// Whether the server boots from it.
    pub is_root: bool,
    /// Since when.
    pub since: Wall,
    /// Whether the volume was made by the request for the server.
    pub is_new: bool,
    /// Whether the volume got its place for this server, which does not have it yet: it has no data from before.
    pub is_fresh: bool,
    /// By what the server has a volume that is on the disk of another node.
    pub loan: Option<Borrowed>,
    /// Its number, if its server has started on another node since it was made; else 0, and the revision that made it is.
    pub turn: u64,
}

/// A volume is lent to the node of its server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Borrowed {
    /// That node.
    pub by: String,
    /// The key that it has, hexadecimal. Whoever lends the volume lets nobody else write.
    pub key: String,
}

impl Record for Attachment {
    const TABLE: &'static str = "vol/attachment/";
    const ABOUT: About<Attachment> = About::new("attachment of a volume", WrittenBy::Both);
    type Stored = stored::Attachment;

    fn id(&self) -> String {
        self.volume.to_string()
    }

    fn to_stored(&self) -> stored::Attachment {
        let mut stored = stored::Attachment {
            volume: bytes(self.volume.as_uuid()),
            id: bytes(self.id.as_uuid()),
            server: bytes(self.server.as_uuid()),
            goes_with_server: self.goes_with_server,
            tag: self.tag.clone().unwrap_or_default(),
            device: self.device.clone(),
            is_root: self.is_root,
            since_us: self.since.as_micros(),
            is_new: self.is_new,
            is_fresh: self.is_fresh,
            turn: self.turn,
            borrower: self.loan.as_ref().map(|loan| loan.by.clone()).unwrap_or_default(),
            key: self.loan.as_ref().map(|loan| loan.key.clone()).unwrap_or_default(),
            ..stored::Attachment::default()
        };
        stored.set_phase(match self.phase {
            Phase::Coming => stored::Phase::Coming,
            Phase::There => stored::Phase::There,
            Phase::Leaving => stored::Phase::Leaving,
        });
        stored
    }

    fn from_stored(stored: stored::Attachment) -> Result<Attachment, String> {
        let phase = match stored.phase() {
            stored::Phase::Coming => Phase::Coming,
            stored::Phase::There => Phase::There,
            stored::Phase::Leaving => Phase::Leaving,
            stored::Phase::Unspecified => return Err("an attachment that does not say how far it is".to_owned()),
        };
        Ok(Attachment {
            volume: VolumeId::from_uuid(uuid(&stored.volume)?),
            id: AttachmentId::from_uuid(uuid(&stored.id)?),
            server: GuestId::from_uuid(uuid(&stored.server)?),
            phase,
            goes_with_server: stored.goes_with_server,
            tag: given(stored.tag),
            device: stored.device,
            is_root: stored.is_root,
            since: Wall::from_micros(stored.since_us),
            is_new: stored.is_new,
            is_fresh: stored.is_fresh,
            turn: stored.turn,
            loan: given(stored.borrower).map(|by| Borrowed { by, key: stored.key }),
        })
    }
}

pub(crate) fn servers(_: &Key, bytes: &Bytes) -> Vec<String> {
    Attachment::decode(bytes).map_or_else(|_| Vec::new(), |attachment| vec![attachment.server.to_string()])
}
