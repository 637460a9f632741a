//! The interface of a resource that an import or an undo creates with a given id.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
use store::Reader;
use telemetry::Cx;

use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::key::Key;
use crate::restore::Effects;
use crate::services::Services;

/// The position of an item among the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Relations {
    /// It cannot exist without these. An undo adds them from the bin, and skips the item if one of them fails.
    pub needs: Vec<Key>,
    /// These precede it if the undo has them, whether or not they succeed.
    pub follows: Vec<Key>,
    /// It precedes the items that follow one of these keys, except for those that lead the same key.
    pub leads: Vec<Key>,
    /// The resources that it connects or is a part of. Restoring one of them by id includes the item, if both were
    /// removed at about the same time.
    pub part_of: Vec<Key>,
    /// Restoring the item includes these, but it can exist without them. They have no order unless `follows` has them.
    pub includes: Vec<Key>,
    /// Further keys by which other items refer to it.
    pub aliases: Vec<Key>,
    /// The values that only one item can have, as phrases: "address 10.0.0.5 of subnet ID". Of the items that share a
    /// key or a claim, an undo restores one.
    pub claims: Vec<String>,
    /// Whether its removal was probably a part of setting something up, as with the default rules of a new security
    /// group. It is restored only by its own id, or if it existed at the time to which the undo returns.
    pub is_transient: bool,
}

/// An item of any kind.
pub type Item = Arc<dyn ManifestItem>;

/// A resource or a connection, built from another cloud's documents or from an entry of the recycle bin.
#[async_trait]
pub trait ManifestItem: Debug + Send + Sync {
    /// Its name in a manifest.
    fn key(&self) -> Key;

    /// Its position among the other items.
    fn relations(&self) -> Relations;

    /// Compares it with the cell's records. `planned` has the keys and aliases of an undo's items: a need that neither
    /// exists nor is planned is a conflict. `Present` means that nothing is left to do, so a restore that has begun is
    /// still `Absent`.
    fn check(&self, services: &Services, reader: &Reader<'_>, planned: &BTreeSet<Key>)
    -> Result<Presence, ImportError>;

    /// Describes the effects of restoring it, for an undo's plan.
    fn describe(&self, _services: &Services, _reader: &Reader<'_>) -> Result<Effects, ImportError> {
        Ok(Effects::default())
    }

    /// Performs `action`, and waits for its confirmation. It may be cancelled, repeated and run twice at once.
    ///
    /// An item without a stage that awaits a commit implements only [`Self::create`] and [`Self::activate`].
    async fn apply(&self, services: &Services, cx: &Cx, action: Action) -> Result<(), ImportError> {
        match action {
            Action::Create => self.create(services, cx).await,
            Action::Activate => self.activate(services, cx).await,
            Action::Verify | Action::Adopt | Action::Commit => Ok(()),
            Action::Deactivate | Action::ReturnDisks | Action::Withdraw => {
                Err(ImportError::Refused("its restore cannot be reversed. Delete it instead".to_owned()))
            }
        }
    }

    /// Restores its records, and verifies rights, quota and the entry's state in that commit. `Unavailable` is retried; after
    /// any other error the entry is retained again.
    async fn create(&self, _services: &Services, _cx: &Cx) -> Result<(), ImportError> {
        Ok(())
    }

    /// Makes it live, after all items have been created. The rules of `create` apply.
    async fn activate(&self, _services: &Services, _cx: &Cx) -> Result<(), ImportError> {
        Ok(())
    }
}
