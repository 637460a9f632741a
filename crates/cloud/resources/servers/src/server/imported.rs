//! The parts of a server's record that only an import sets.

use proto::compute::state::v1 as stored;

/// The stage of an import that is not committed. Only the importer and its operations change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportStage {
    /// No guest runs, and none can be started.
    Staged,
    /// The importer places or starts it, or has failed to.
    Activating,
    /// It is in service, and refuses the changes that a rollback could not reverse.
    Reversible,
    /// Its node has not confirmed yet that the guest is off.
    Deactivating,
}

impl ImportStage {
    pub(super) fn to_stored(self) -> stored::ImportStage {
        match self {
            ImportStage::Staged => stored::ImportStage::Staged,
            ImportStage::Activating => stored::ImportStage::Activating,
            ImportStage::Reversible => stored::ImportStage::Reversible,
            ImportStage::Deactivating => stored::ImportStage::Deactivating,
        }
    }

    pub(super) fn from_stored(number: i32) -> Result<Option<ImportStage>, prost::UnknownEnumValue> {
        Ok(match stored::ImportStage::try_from(number)? {
            stored::ImportStage::Unspecified => None,
            stored::ImportStage::Staged => Some(ImportStage::Staged),
            stored::ImportStage::Activating => Some(ImportStage::Activating),
            stored::ImportStage::Reversible => Some(ImportStage::Reversible),
            stored::ImportStage::Deactivating => Some(ImportStage::Deactivating),
        })
    }
}

/// The names by which a guest knew itself under Nova. Such a guest also retains the positions that libvirt gave its
/// NICs and its config drive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NovaIdentity {
    /// The number in its EC2 instance id, if that is known.
    pub ec2_number: Option<u32>,
    /// The domain that follows its host name in the metadata. It may be empty.
    pub domain: String,
}

impl NovaIdentity {
    pub(super) fn to_stored(&self) -> stored::NovaIdentity {
        stored::NovaIdentity { ec2_number: self.ec2_number, domain: self.domain.clone() }
    }

    pub(super) fn from_stored(stored: stored::NovaIdentity) -> NovaIdentity {
        NovaIdentity { ec2_number: stored.ec2_number, domain: stored.domain }
    }
}
