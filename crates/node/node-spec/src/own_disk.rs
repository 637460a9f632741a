//! The disks that a guest gets from its image and flavor, as far as volumes can hold their data.
//!
//! Such a disk begins as a file of its guest. Once a volume has adopted that file, the guest still sees the same device: its
//! address, serial number and boot order do not depend on where the data is.

use std::fmt::{self, Display};

use crate::message::{DecodeError, Result};
use crate::{GuestSpec, ImageFormat, LocalDisk, Volume};

const ROOT: &str = "root";
const EPHEMERAL: &str = "ephemeral";

/// A disk with lasting data. Swap has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnDisk {
    /// The root disk.
    Root,
    /// The ephemeral disk with this number.
    Ephemeral(u8),
}

impl OwnDisk {
    /// The identity of a local disk; `None` for swap.
    pub fn of(disk: &LocalDisk) -> Option<OwnDisk> {
        (!disk.is_swap()).then_some(OwnDisk::Ephemeral(disk.number))
    }

    /// Its form in a message; empty: none.
    pub fn encode(disk: Option<OwnDisk>) -> String {
        disk.map(|disk| disk.to_string()).unwrap_or_default()
    }

    /// Reverses [`OwnDisk::encode`].
    pub fn decode(name: &str) -> Result<Option<OwnDisk>> {
        if name.is_empty() || name == ROOT {
            return Ok((name == ROOT).then_some(OwnDisk::Root));
        }
        let number = name.strip_prefix(EPHEMERAL).and_then(|number| number.parse().ok());
        let number = number.ok_or_else(|| DecodeError(format!("an unknown disk {name:.32}")))?;
        Ok(Some(OwnDisk::Ephemeral(number)))
    }
}

impl Display for OwnDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OwnDisk::Root => formatter.write_str(ROOT),
            OwnDisk::Ephemeral(number) => write!(formatter, "{EPHEMERAL}{number}"),
        }
    }
}

impl GuestSpec {
    /// The volume that has the data of one of its own disks.
    pub fn find_own_volume(&self, disk: OwnDisk) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.own_disk == Some(disk))
    }

    /// Its ephemeral and swap disks that are files.
    pub fn list_file_disks(&self) -> impl Iterator<Item = &LocalDisk> {
        let is_file = |disk: &&LocalDisk| OwnDisk::of(disk).and_then(|own| self.find_own_volume(own)).is_none();
        self.local_disks.iter().filter(is_file)
    }

    /// Whether its process reads its image: as the base of its root disk, or as a CD beside that.
    pub fn opens_image(&self) -> bool {
        if self.has_disk() {
            return !self.is_flat;
        }
        self.image.format == ImageFormat::Iso && self.find_own_volume(OwnDisk::Root).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for disk in [None, Some(OwnDisk::Root), Some(OwnDisk::Ephemeral(3))] {
            assert_eq!(OwnDisk::decode(&OwnDisk::encode(disk)).unwrap(), disk);
        }
        assert!(OwnDisk::decode("swap").is_err());
    }
}
