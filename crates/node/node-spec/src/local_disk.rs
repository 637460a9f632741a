//! A guest's ephemeral and swap disks. They are on its node's disk, and are deleted with it.

use proto::agent::v1 as message;

use crate::hardware::Bus;
use crate::message::{DecodeError, Result, decode_error};

/// The format that a new local disk gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// ext2.
    Ext2,
    /// ext3.
    Ext3,
    /// ext4.
    Ext4,
    /// XFS.
    Xfs,
    /// FAT.
    Vfat,
    /// NTFS.
    Ntfs,
    /// A Linux swap area.
    Swap,
}

impl FileSystem {
    const ALL: [FileSystem; 7] = [
        FileSystem::Ext2,
        FileSystem::Ext3,
        FileSystem::Ext4,
        FileSystem::Xfs,
        FileSystem::Vfat,
        FileSystem::Ntfs,
        FileSystem::Swap,
    ];

    /// Its name as a `guest_format`.
    pub const fn name(self) -> &'static str {
        match self {
            FileSystem::Ext2 => "ext2",
            FileSystem::Ext3 => "ext3",
            FileSystem::Ext4 => "ext4",
            FileSystem::Xfs => "xfs",
            FileSystem::Vfat => "vfat",
            FileSystem::Ntfs => "ntfs",
            FileSystem::Swap => "swap",
        }
    }

    /// Parses a name, ignoring case and surrounding whitespace.
    ///
    /// # Errors
    /// A sentence that lists the allowed values.
    pub fn parse(value: &str) -> std::result::Result<FileSystem, String> {
        let found = FileSystem::ALL.into_iter().find(|format| value.trim().eq_ignore_ascii_case(format.name()));
        found.ok_or_else(|| format!("The format must be one of {}", FileSystem::ALL.map(FileSystem::name).join(", ")))
    }
}

/// An ephemeral or swap disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalDisk {
    /// Its number among the guest's ephemeral disks; 0 for the swap disk.
    pub number: u8,
    /// Its size in MiB.
    pub mib: u64,
    /// The format that it is created with.
    pub file_system: FileSystem,
    /// Its bus.
    pub bus: Bus,
}

impl LocalDisk {
    /// Whether it is the swap disk.
    pub fn is_swap(&self) -> bool {
        self.file_system == FileSystem::Swap
    }

    /// Nova's name for it, such as `ephemeral0` or `swap`. It is also the disk's label and serial number.
    pub fn name(&self) -> String {
        if self.is_swap() { "swap".to_owned() } else { format!("ephemeral{}", self.number) }
    }

    /// Whether `name` is that of a local disk.
    pub fn is_name(name: &str) -> bool {
        name == "swap" || name.strip_prefix("ephemeral").is_some_and(|number| number.parse::<u8>().is_ok())
    }

    /// Its size in bytes.
    pub fn bytes(&self) -> u64 {
        self.mib.saturating_mul(1 << 20)
    }
}

impl From<&LocalDisk> for message::LocalDisk {
    fn from(disk: &LocalDisk) -> message::LocalDisk {
        message::LocalDisk {
            number: disk.number.into(),
            mib: disk.mib,
            file_system: disk.file_system.name().to_owned(),
            bus: disk.bus.encode(),
        }
    }
}

impl TryFrom<message::LocalDisk> for LocalDisk {
    type Error = DecodeError;
    fn try_from(disk: message::LocalDisk) -> Result<LocalDisk> {
        Ok(LocalDisk {
            number: u8::try_from(disk.number).map_err(|_| decode_error("a local disk with an invalid number"))?,
            mib: disk.mib,
            file_system: FileSystem::parse(&disk.file_system).map_err(DecodeError)?,
            bus: Bus::decode(&disk.bus).map_err(DecodeError)?,
        })
    }
}
