//! The state of a volume or snapshot whose import can still be reversed. [`crate::import`] has the transitions.

use node_spec::adoption::{AdoptionId, ForeignImage};
use node_spec::message::{self, bytes, decode_error};
use proto::volume::state::v1 as stored;

/// The progress of an import. Copied data skips the states that concern an RBD image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportState {
    /// Only the record exists.
    Staged,
    /// A node has checked the image, which OpenStack owns.
    Verified,
    /// A node may have adopted the image.
    Adopting,
    /// The cell has the data, and does not use it.
    Adopted,
    /// Servers can use it.
    Active,
    /// A node may have handed the image back.
    Returning,
}

/// An import that has not been committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// Its progress.
    pub state: ImportState,
    /// The image to adopt; `None`: the data is copied.
    pub source: Option<ForeignImage>,
    /// The latest adoption.
    pub adoption: AdoptionId,
    /// Why its last operation failed, for the operator.
    pub failure: Option<String>,
}

impl Import {
    pub(crate) fn to_stored(&self) -> stored::VolumeImport {
        let state = match self.state {
            ImportState::Staged => stored::ImportState::Staged,
            ImportState::Verified => stored::ImportState::Verified,
            ImportState::Adopting => stored::ImportState::Adopting,
            ImportState::Adopted => stored::ImportState::Adopted,
            ImportState::Active => stored::ImportState::Active,
            ImportState::Returning => stored::ImportState::Returning,
        };
        stored::VolumeImport {
            state: state.into(),
            source: self.source.as_ref().map(Into::into),
            adoption: bytes(self.adoption.as_uuid()),
            failure: self.failure.clone().unwrap_or_default(),
        }
    }

    pub(crate) fn from_stored(stored: stored::VolumeImport) -> message::Result<Import> {
        let state = match stored.state() {
            stored::ImportState::Staged => ImportState::Staged,
            stored::ImportState::Verified => ImportState::Verified,
            stored::ImportState::Adopting => ImportState::Adopting,
            stored::ImportState::Adopted => ImportState::Adopted,
            stored::ImportState::Active => ImportState::Active,
            stored::ImportState::Returning => ImportState::Returning,
            stored::ImportState::Unspecified => return Err(decode_error("an import in an unknown state")),
        };
        Ok(Import {
            state,
            source: stored.source.map(Into::into),
            adoption: AdoptionId::from_uuid(message::id(&stored.adoption)?),
            failure: store::fields::non_empty(stored.failure),
        })
    }
}
