//! Roles and implied roles.

use store::{Reader, Record, Txn};

use super::{claim, depend_on, depend_on_by_text, rename, set};
use crate::commit::{Decision, require_by_text};
use crate::error::Error;
use crate::index::GRANTS_BY_ROLE;
use crate::record::extra::Members;
use crate::record::{Domain, Epoch, Implication, NameOf, Role};
use crate::service::Identity;
use crate::{check, rights};

pub(crate) const KIND: (NameOf, &str) = (NameOf::Role, "role");

/// Changes to a role; `None` leaves a field unchanged.
#[derive(Clone, Debug, Default)]
pub struct RolePatch {
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// Changes to the extra attributes.
    pub extra: Members,
    /// The `immutable` option; `Some(None)` unsets it.
    pub immutable: Option<Option<bool>>,
}

impl Identity {
    /// A new role.
    pub async fn create_role(&self, role: Role) -> Result<Role, Error> {
        check_role(&role)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            insert_role(reader, &mut txn, &role)?;
            Decision::plain(txn, role.clone())
        })
        .await
    }

    /// Changes a role.
    pub async fn update_role(&self, id: &str, patch: &RolePatch) -> Result<Role, Error> {
        self.change(|reader| {
            let (mut role, revision) = require_by_text::<Role>(reader, "role", id)?;
            let before = role.clone();
            set(&mut role.name, &patch.name);
            set(&mut role.description, &patch.description);
            role.extra.apply(&patch.extra);
            if role != before {
                check::mutable(before.immutable, "role", id)?;
            }
            set(&mut role.immutable, &patch.immutable);
            check_role(&role)?;
            let mut txn = Txn::new();
            rename(reader, &mut txn, KIND, Role::name_scope(role.domain.as_ref()), (&before.name, &role.name), id)?;
            txn.replace(role.key(), revision, role.encode());
            Decision::rights("a role was changed", txn, role)
        })
        .await
    }

    /// Deletes a role with all its assignments.
    pub async fn delete_role(&self, id: &str) -> Result<(), Error> {
        self.remove_role(id, |role| check::mutable(role.immutable, "role", id)).await
    }

    /// Deletes a role if `check_deletable` succeeds.
    pub(crate) async fn remove_role(
        &self,
        id: &str,
        check_deletable: impl Fn(&Role) -> Result<(), Error> + Sync,
    ) -> Result<(), Error> {
        let dependents = |reader: &Reader<'_>, role: &Role| {
            let mut keys: Vec<_> = reader.keys_by(GRANTS_BY_ROLE, role.id.as_str()).cloned().collect();
            for found in reader.all::<Implication>() {
                let (implication, _) = found?;
                if implication.prior == role.id || implication.implied == role.id {
                    keys.push(implication.key());
                }
            }
            Ok(keys)
        };
        let names = |role: &Role| vec![NameOf::Role.key(Role::name_scope(role.domain.as_ref()), &role.name)];
        self.remove::<Role>(id, |_, role| check_deletable(role), dependents, names).await
    }

    /// Makes `prior` imply `implied`. Idempotent. Cycles are rejected.
    pub async fn imply(&self, prior: &str, implied: &str) -> Result<(Role, Role), Error> {
        self.change(|reader| {
            let mut txn = Txn::new();
            let prior = depend_on_by_text::<Role>(reader, &mut txn, prior)?;
            let implied = depend_on_by_text::<Role>(reader, &mut txn, implied)?;
            let implication = Implication { prior: prior.id.clone(), implied: implied.id.clone() };
            if reader.entry(&implication.key()).is_some() {
                return Decision::nothing((prior, implied));
            }
            insert_implication(reader, &mut txn, &prior, &implied)?;
            Decision::rights("a role follows from another", txn, (prior, implied))
        })
        .await
    }

    /// Removes the implication from `prior` to `implied`.
    pub async fn unimply(&self, prior: &str, implied: &str) -> Result<(), Error> {
        self.change(|reader| {
            let (prior, _) = require_by_text::<Role>(reader, "role", prior)?;
            let (implied, _) = require_by_text::<Role>(reader, "role", implied)?;
            let key = Implication { prior: prior.id.clone(), implied: implied.id.clone() }.key();
            let Some(entry) = reader.entry(&key) else {
                return Err(Error::not_found("implied role", implied.id));
            };
            let mut txn = Txn::new();
            txn.remove(key, entry.modified);
            Decision::rights("a role does not follow any more", txn, ())
        })
        .await
    }
}

/// Adds a new role and its name to `txn`.
pub(crate) fn insert_role(reader: &Reader<'_>, txn: &mut Txn, role: &Role) -> Result<(), Error> {
    if let Some(domain) = &role.domain {
        depend_on::<Domain>(reader, txn, domain)?;
    }
    claim(reader, txn, KIND, (Role::name_scope(role.domain.as_ref()), &role.name), role.id.as_str())?;
    txn.create(role.key(), role.encode());
    Ok(())
}

/// Adds a new implication to `txn`, which must advance the rights epoch.
pub(crate) fn insert_implication(
    reader: &Reader<'_>,
    txn: &mut Txn,
    prior: &Role,
    implied: &Role,
) -> Result<(), Error> {
    if implied.domain.is_some() && prior.domain.is_none() {
        return Err(Error::Refused("a global role cannot imply a domain-specific role".to_owned()));
    }
    if rights::closure(reader, [implied.id.clone()].into())?.contains(&prior.id) {
        return Err(Error::Invalid(format!("the role {} is already implied by {}", prior.name, implied.name)));
    }
    // A concurrent implication could form a cycle with this one. Each advances the rights epoch, so one of them
    // conflicts.
    let epoch = Epoch::key_of_rights();
    if let Some(entry) = reader.entry(&epoch) {
        txn.unchanged(epoch, entry.modified);
    }
    let implication = Implication { prior: prior.id.clone(), implied: implied.id.clone() };
    txn.create(implication.key(), implication.encode());
    Ok(())
}

pub(crate) fn check_role(role: &Role) -> Result<(), Error> {
    check::name(&role.name, check::LONG_NAME_CHARS_MAX)?;
    role.extra.check()?;
    check::text("description", &role.description)
}
