//! What people say of a volume, and may say anew at any time: its data has no part in it.

use std::collections::BTreeMap;

use crate::error::VolumeError;
use crate::volume::Volume;

/// Items of metadata of one volume.
pub const METADATA_MAX: usize = 128;

/// What is to be changed; `None` leaves it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// Its name.
    pub name: Option<String>,
    /// Its description.
    pub description: Option<Option<String>>,
    /// All of its metadata.
    pub metadata: Option<BTreeMap<String, String>>,
    /// Whether servers may boot from it.
    pub bootable: Option<bool>,
    /// Whether the next server that has it can only read it.
    pub is_read_only: Option<bool>,
    /// All that is said of the system on it.
    pub properties: Option<BTreeMap<String, String>>,
    /// Whether the reason is forgotten for which the last thing that was done to it has failed.
    pub is_well: bool,
}

impl Change {
    /// The volume with the change.
    pub(crate) fn of(self, volume: &Volume) -> Result<Volume, VolumeError> {
        let mut next = volume.clone();
        if let Some(name) = self.name {
            next.name = name;
        }
        if let Some(description) = self.description {
            next.description = description.filter(|text| !text.is_empty());
        }
        if let Some(metadata) = self.metadata {
            check_metadata(&metadata)?;
            next.metadata = metadata;
        }
        if let Some(bootable) = self.bootable {
            next.bootable = bootable;
        }
        next.is_read_only = self.is_read_only.or(next.is_read_only);
        if let Some(properties) = self.properties {
            // An image may have brought more than an owner may add.
            if properties.len() > volume.system().len() {
                check_metadata(&properties)?;
            }
            next.properties = Some(properties);
        }
        if self.is_well {
            next.fault = None;
        }
        Ok(next)
    }
}

pub(crate) fn check_metadata(metadata: &BTreeMap<String, String>) -> Result<(), VolumeError> {
    if metadata.len() > METADATA_MAX {
        return Err(VolumeError::Invalid(format!("A volume has at most {METADATA_MAX} items of metadata.")));
    }
    Ok(())
}
