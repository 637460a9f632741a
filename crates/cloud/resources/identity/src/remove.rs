//! Cascading deletion of a record and its dependents, in crash-safe steps.
//!
//! First the record is marked as deleting. It then has no effect, and gains no new dependents, because creating one
//! requires the record to be unchanged. Then the dependents are deleted in bounded transactions, and the record and its
//! name last. An interrupted deletion is resumed by deleting again.

use std::collections::BTreeSet;

use store::{Key, Reader, Record, Txn};

use crate::commit::{CHANGE_OPERATIONS_MAX, Decision, require_by_text};
use crate::error::Error;
use crate::ops::require_no_link;
use crate::record::{Domain, Group, IdentityProvider, Project, Role, Trust, User};
use crate::service::Identity;

/// Maximum dependents per step, leaving space in the transaction for the precondition, the record and its name.
pub(crate) const STEP_KEYS_MAX: usize = CHANGE_OPERATIONS_MAX - 8;

/// A record that is deleted in steps.
pub(crate) trait CascadeDelete: Record {
    const KIND: &'static str;
    /// Whether references can block its deletion.
    const CHECKS_LINKS: bool = false;
    fn deleting(&self) -> bool;
    fn mark_deleting(&mut self);
}

macro_rules! cascade_delete {
    ($type:ty, $kind:literal $(, $member:ident = $value:literal)?) => {
        impl CascadeDelete for $type {
            const KIND: &'static str = $kind;
            $(const $member: bool = $value;)?
            fn deleting(&self) -> bool {
                self.deleting
            }
            fn mark_deleting(&mut self) {
                self.deleting = true;
            }
        }
    };
}
cascade_delete!(Domain, "domain");
cascade_delete!(Project, "project", CHECKS_LINKS = true);
cascade_delete!(User, "user");
cascade_delete!(Group, "group");
cascade_delete!(Role, "role");
cascade_delete!(Trust, "trust");
cascade_delete!(IdentityProvider, "identity provider");

impl Identity {
    /// Deletes the record `id`. `check` may reject before any change; `dependents` lists the keys that depend on it;
    /// `names` lists those deleted together with it.
    pub(crate) async fn remove<R: CascadeDelete>(
        &self,
        id: &str,
        check: impl Fn(&Reader<'_>, &R) -> Result<(), Error> + Sync,
        dependents: impl Fn(&Reader<'_>, &R) -> Result<Vec<Key>, Error> + Sync,
        names: impl Fn(&R) -> Vec<Key> + Sync,
    ) -> Result<(), Error> {
        self.begin_deletion(id, check).await?;
        self.finish_deletion(id, dependents, names).await
    }

    /// The first step: marks the record as deleting.
    pub(crate) async fn begin_deletion<R: CascadeDelete>(
        &self,
        id: &str,
        check: impl Fn(&Reader<'_>, &R) -> Result<(), Error> + Sync,
    ) -> Result<(), Error> {
        self.begin_deletion_with(id, |reader, record, _| check(reader, record)).await
    }

    /// The same with a check that can add to the transaction.
    pub(crate) async fn begin_deletion_with<R: CascadeDelete>(
        &self,
        id: &str,
        prepare: impl Fn(&Reader<'_>, &R, &mut Txn) -> Result<(), Error> + Sync,
    ) -> Result<(), Error> {
        self.change(|reader| {
            let (mut record, revision) = require_by_text::<R>(reader, R::KIND, id)?;
            if record.deleting() {
                return Decision::nothing(());
            }
            let mut txn = Txn::new();
            prepare(reader, &record, &mut txn)?;
            record.mark_deleting();
            if R::CHECKS_LINKS {
                require_no_link(reader, &mut txn);
            }
            txn.replace(record.key(), revision, record.encode());
            Decision::rights("something is being removed", txn, ())
        })
        .await
    }

    /// The remaining steps.
    pub(crate) async fn finish_deletion<R: CascadeDelete>(
        &self,
        id: &str,
        dependents: impl Fn(&Reader<'_>, &R) -> Result<Vec<Key>, Error> + Sync,
        names: impl Fn(&R) -> Vec<Key> + Sync,
    ) -> Result<(), Error> {
        while !self.change(|reader| remove_step(reader, id, &dependents, &names)).await? {}
        Ok(())
    }
}

/// Runs one transaction of a deletion and returns whether it was the last.
fn remove_step<R: CascadeDelete>(
    reader: &Reader<'_>,
    id: &str,
    dependents: impl Fn(&Reader<'_>, &R) -> Result<Vec<Key>, Error>,
    names: impl Fn(&R) -> Vec<Key>,
) -> Result<Decision<bool>, Error> {
    // A derived id can be created again after a concurrent request has finished the deletion.
    let found = reader.get_by_text::<R>(&id)?.filter(|(record, _)| record.deleting());
    let Some((record, revision)) = found else { return Decision::nothing(true) };
    let mut txn = Txn::new();
    let mut keys: Vec<Key> = dependents(reader, &record)?.into_iter().collect::<BTreeSet<_>>().into_iter().collect();
    let last = keys.len() <= STEP_KEYS_MAX;
    keys.truncate(STEP_KEYS_MAX);
    if last {
        txn.remove(record.key(), revision);
        keys.extend(names(&record));
    } else if let Some(first) = keys.first() {
        txn.exists(first.clone());
    }
    for key in keys {
        txn.delete(key);
    }
    Decision::rights("something is being removed", txn, last)
}
