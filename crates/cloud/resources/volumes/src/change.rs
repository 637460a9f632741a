//! The editable attributes of a volume. Changing them does not touch its data.

use std::collections::BTreeMap;

use node_spec::{Failure, FailureCode};
use store::Reader;

use crate::error::VolumeError;
use crate::resource::Resource;
use crate::volume::VolumeRecord;

/// Maximum number of metadata items per volume.
pub const METADATA_MAX: usize = 128;

/// The fault that [`FaultChange::Set`] stores.
const SET_BY_ADMINISTRATOR: &str = "an administrator has set its status to error";

/// The attributes to change; `None` leaves one unchanged.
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
    /// Whether the next attachment is read-only.
    pub is_read_only: Option<bool>,
    /// All of its image metadata.
    pub properties: Option<BTreeMap<String, String>>,
    /// Its fault, which makes its status `error`.
    pub fault: Option<FaultChange>,
}

/// An administrator's change of a volume's fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultChange {
    /// Clears the fault of its last operation.
    Clear,
    /// Marks it as faulty, unless it has a fault already.
    Set,
}

impl Change {
    /// The volume with the change.
    pub(crate) fn apply(self, volume: &VolumeRecord) -> Result<VolumeRecord, VolumeError> {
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
        if let Resource::Volume(volume) = &mut next.resource {
            volume.is_read_only = self.is_read_only.or(volume.is_read_only);
        }
        if let Some(properties) = self.properties {
            // An image may have supplied more items than an owner may add.
            if properties.len() > volume.image_metadata().len() {
                check_metadata(&properties)?;
            }
            next.properties = Some(properties);
        }
        match self.fault {
            Some(FaultChange::Clear) => next.fault = None,
            Some(FaultChange::Set) => {
                next.fault =
                    next.fault.or_else(|| Some(Failure::new(FailureCode::SetByAdministrator, SET_BY_ADMINISTRATOR)))
            }
            None => {}
        }
        Ok(next)
    }
}

/// Rejects a volume's new metadata if its backup policy is invalid.
pub(crate) fn check_policy(
    reader: &Reader<'_>,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), VolumeError> {
    crate::backup_policy::check_change(reader, before, after, &[])
        .map_err(|error| VolumeError::Invalid(error.to_string()))
}

pub(crate) fn check_metadata(metadata: &BTreeMap<String, String>) -> Result<(), VolumeError> {
    if metadata.len() > METADATA_MAX {
        return Err(VolumeError::Invalid(format!("A volume can have at most {METADATA_MAX} metadata items.")));
    }
    Ok(())
}
