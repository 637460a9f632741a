//! A volume as the node of its server has it.

use std::collections::BTreeMap;

use proto::agent::v1 as message;

use crate::guest::ImageRef;
use crate::message::{Result, Unreadable, bytes, id};

ids::uuid_id! {
    /// A volume, as in the API.
    pub struct VolumeId;
}

/// The fact in which a node says that it can have volumes in pools of Ceph, with the release of Ceph's programs there.
pub const CEPH: &str = "ceph";

/// A disk that outlives the guests that have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Its id. Guests find it by this as the disk's serial number.
    pub id: VolumeId,
    /// Its size in GiB.
    pub gib: u64,
    /// What it starts from; nothing: it is empty at first.
    pub image: Option<ImageRef>,
    /// Whether it has no data yet: the node makes it. One that has data and is not there is never made anew.
    pub fresh: bool,
    /// Whether the guest boots from it. It has no other root disk then.
    pub is_root: bool,
    /// The most that the guest may do with it in a second, by Cinder's names: `read_iops_sec`. What is not named is not limited.
    pub limits: BTreeMap<String, u64>,
    /// The pool that its data is in, which several nodes reach; nothing: it is on the node's own disk.
    pub pool: Option<String>,
    /// With a pool: the number of this attachment, which rises. Who comes with a higher one takes the volume from whoever had it.
    pub turn: u64,
    /// While it is fresh: the volume in the same place whose data it starts with.
    pub copy_of: Option<VolumeId>,
    /// The node that lends it; nothing: its data is in a pool, or on the node's own disk.
    pub lender: Option<Lender>,
    /// How what is on it is encrypted; nothing: it is not.
    pub encryption: Option<Encryption>,
    /// Whether the guest can only read it.
    pub is_read_only: bool,
}

/// How a volume is encrypted. Its key is told with each order, and is in no log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encryption {
    /// Bits of the key for AES in XTS mode: 256 or 512.
    pub bits: u32,
    /// Whether what the volume starts from is not encrypted yet: then the node does it.
    pub seals: bool,
}

/// The fact in which a node says that it can have encrypted volumes.
pub const ENCRYPTION: &str = "volume_encryption";

/// Who lends a volume to a guest of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lender {
    /// The node.
    pub node: String,
    /// The address at which it serves the volume.
    pub host: String,
    /// The port there.
    pub port: u16,
    /// The key that the guest must know, hexadecimal.
    pub key: String,
}

/// A volume of a node's own disk that it lends to a guest of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loan {
    /// The number of the guest's attachment, which rises. What an earlier one had ends.
    pub turn: u64,
    /// The key that the guest knows, hexadecimal; nothing: the loan is over.
    pub key: Option<String>,
    /// The node of the guest.
    pub node: String,
}

/// Which volume, and where its data is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Data {
    /// The volume.
    pub volume: VolumeId,
    /// Its pool; nothing: it is on the node's own disk.
    pub pool: Option<String>,
}

impl Data {
    /// The pool that it is in, as a message says it of what `copy` is made from; nothing: it is in the same place.
    pub fn beside(&self, copy: &Volume) -> Option<String> {
        (self.pool != copy.pool).then(|| self.pool.clone().unwrap_or_default())
    }
}

impl Volume {
    /// What this copy is made from, where a message says where that is.
    pub fn copied_from(&self, volume: VolumeId, elsewhere: Option<String>) -> Data {
        Data { volume, pool: elsewhere.map_or_else(|| self.pool.clone(), pool) }
    }

    /// Where its data is.
    pub fn data(&self) -> Data {
        Data { volume: self.id, pool: self.pool.clone() }
    }

    /// Whether its data is on the disk of the guest's own node.
    pub fn is_here(&self) -> bool {
        self.pool.is_none() && self.lender.is_none()
    }

    /// Whether this is a later attachment of the same volume.
    pub fn follows(&self, other: &Volume) -> bool {
        self.id == other.id && self.turn > other.turn
    }
}

/// The size limit of the file of a backup or an image. Image services refuse a larger upload.
pub const EXPORT_BYTES_MAX: u64 = 64 << 30;

/// The pool that a message names; empty: none.
pub fn pool(named: String) -> Option<String> {
    (!named.is_empty()).then_some(named)
}

impl From<&Volume> for message::Volume {
    fn from(volume: &Volume) -> message::Volume {
        message::Volume {
            id: bytes(volume.id.as_uuid()),
            gib: volume.gib,
            image: volume.image.as_ref().map(Into::into),
            fresh: volume.fresh,
            is_root: volume.is_root,
            limits: volume.limits.clone(),
            pool: volume.pool.clone().unwrap_or_default(),
            turn: volume.turn,
            copy_of: volume.copy_of.map(|source| bytes(source.as_uuid())).unwrap_or_default(),
            lender: volume.lender.as_ref().map(Into::into),
            encryption: volume.encryption.map(|how| message::Encryption { bits: how.bits, seals: how.seals }),
            is_read_only: volume.is_read_only,
        }
    }
}

impl From<&Lender> for message::Lender {
    fn from(lender: &Lender) -> message::Lender {
        let Lender { node, host, port, key } = lender.clone();
        message::Lender { node, host, port: port.into(), key }
    }
}

impl From<&Loan> for message::Loan {
    fn from(loan: &Loan) -> message::Loan {
        message::Loan { turn: loan.turn, key: loan.key.clone().unwrap_or_default(), node: loan.node.clone() }
    }
}

impl From<message::Loan> for Loan {
    fn from(loan: message::Loan) -> Loan {
        Loan { turn: loan.turn, key: (!loan.key.is_empty()).then_some(loan.key), node: loan.node }
    }
}

impl TryFrom<message::Lender> for Lender {
    type Error = Unreadable;
    fn try_from(lender: message::Lender) -> Result<Lender> {
        let port = u16::try_from(lender.port).map_err(|_| Unreadable(format!("a port {}", lender.port)))?;
        Ok(Lender { node: lender.node, host: lender.host, port, key: lender.key })
    }
}

impl TryFrom<message::Volume> for Volume {
    type Error = Unreadable;
    fn try_from(volume: message::Volume) -> Result<Volume> {
        Ok(Volume {
            id: VolumeId::from_uuid(id(&volume.id)?),
            gib: volume.gib,
            image: volume.image.map(ImageRef::try_from).transpose()?,
            fresh: volume.fresh,
            is_root: volume.is_root,
            limits: volume.limits,
            pool: pool(volume.pool),
            turn: volume.turn,
            copy_of: if volume.copy_of.is_empty() { None } else { Some(VolumeId::from_uuid(id(&volume.copy_of)?)) },
            lender: volume.lender.map(Lender::try_from).transpose()?,
            encryption: volume.encryption.map(|how| Encryption { bits: how.bits, seals: how.seals }),
            is_read_only: volume.is_read_only,
        })
    }
}
