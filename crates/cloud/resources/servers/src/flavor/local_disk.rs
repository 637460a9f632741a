//! An ephemeral or swap disk, as stored in a server's copy of its flavor.

use node_spec::hardware::Bus;
use node_spec::local_disk::FileSystem;
use proto::compute::state::v1 as stored;

use crate::device_names::device_name;
use store::fields::non_empty;

/// An ephemeral or swap disk of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalDisk {
    /// Its size in MiB.
    pub mib: u64,
    /// Its format; `None` for the default of the guest OS.
    pub file_system: Option<FileSystem>,
    /// Its bus; `None` for that of the root disk.
    pub bus: Option<Bus>,
    /// The index of its device name: 1 for `/dev/vdb`.
    pub device_index: u8,
    /// The device tag by which the guest identifies the disk.
    pub tag: Option<String>,
}

impl LocalDisk {
    /// Whether it is the swap disk.
    pub fn is_swap(&self) -> bool {
        self.file_system == Some(FileSystem::Swap)
    }

    /// Its device name, if the root disk is on the bus `root`.
    pub(crate) fn device(&self, root: Bus) -> String {
        device_name(self.bus.unwrap_or(root), self.device_index.into())
    }

    pub(crate) fn to_stored(&self) -> stored::LocalDisk {
        stored::LocalDisk {
            mib: self.mib,
            file_system: self.file_system.map(|format| format.name().to_owned()).unwrap_or_default(),
            bus: self.bus.map(|bus| bus.word().to_owned()).unwrap_or_default(),
            device_index: self.device_index.into(),
            tag: self.tag.clone().unwrap_or_default(),
        }
    }

    pub(crate) fn from_stored(stored: stored::LocalDisk) -> Result<LocalDisk, String> {
        Ok(LocalDisk {
            mib: stored.mib,
            file_system: non_empty(stored.file_system).map(|name| FileSystem::parse(&name)).transpose()?,
            bus: non_empty(stored.bus).map(|name| Bus::decode(&name)).transpose()?,
            device_index: u8::try_from(stored.device_index).map_err(|error| error.to_string())?,
            tag: non_empty(stored.tag),
        })
    }
}
