//! Imports roles, their implications and assignments, and group memberships.
//!
//! The roles `admin` and `service` reach every project, and so does any role on the system. An import therefore assigns
//! `manager` instead of `admin`, skips the others, and adds no member to a group that has them.

use auth::{ProjectId, RoleId};
use store::{DecodeError, Key, Reader, Record};

use super::draft::{Draft, Importable};
use crate::commit::require;
use crate::error::Error;
use crate::operator_access::{find_role, find_roles};
use crate::ops::{depend_on, grants, rename, roles};
use crate::privilege::{self, ADMIN, MANAGER, SERVICE};
use crate::record::{Actor, Grant, Group, Implication, ImportMark, Membership, NameOf, Role, Target, User};
use crate::{check, merge_fields, rights};

/// The role that Keystone created before `member`. Here it implies that role.
pub const LEGACY_MEMBER: &str = "_member_";

/// Imports a role, or records the cell's role of that name as its baseline.
pub(super) fn import_role(draft: &mut Draft<'_, '_>, role: &Role) -> Result<(), Error> {
    roles::check_role(role)?;
    let scope = Role::name_scope(role.domain.as_ref());
    if draft.reader.entry(&role.key()).is_none()
        && let Some(existing) = NameOf::Role.find_record::<Role>(draft.reader, scope, &role.name)?
    {
        return Ok(ImportMark::new(draft.provenance, &existing).save(draft.reader, &mut draft.txn)?);
    }
    role.import(draft)
}

impl Importable for Role {
    type Local = Role;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<Role, Error> {
        roles::insert_role(draft.reader, &mut draft.txn, self)?;
        if self.domain.is_none() && self.name == LEGACY_MEMBER {
            let member = require_named(draft.reader, "member")?;
            roles::insert_implication(draft.reader, &mut draft.txn, self, &member)?;
        }
        Ok(self.clone())
    }

    fn merge(&self, draft: &mut Draft<'_, '_>, current: &mut Role, baseline: Role) -> Result<Role, Error> {
        let old_name = current.name.clone();
        merge_fields!(current, baseline, self; name, description, extra, immutable);
        let scope = Role::name_scope(current.domain.as_ref());
        rename(draft.reader, &mut draft.txn, roles::KIND, scope, (&old_name, &current.name), self.id.as_str())?;
        Ok(self.clone())
    }
}

fn require_named(reader: &Reader<'_>, name: &str) -> Result<Role, Error> {
    NameOf::Role.find_record::<Role>(reader, "", name)?.ok_or_else(|| Error::not_found("role", name))
}

/// The cell's role for the one with this id in the source.
fn resolve_role(reader: &Reader<'_>, id: &RoleId) -> Result<RoleId, Error> {
    let mark = ImportMark::find::<Role>(reader, id.as_str())?.ok_or_else(|| Error::not_found("role", id))?;
    Ok(Role::decode(&mark.baseline)?.id)
}

/// The role that an import gives instead of the source's role `id`, if any.
pub(super) fn limit_role(reader: &Reader<'_>, id: &RoleId) -> Result<Option<RoleId>, Error> {
    let (role, _) = require::<Role>(reader, "role", &resolve_role(reader, id)?)?;
    let role = match role.name.as_str() {
        SERVICE if role.domain.is_none() => return Ok(None),
        ADMIN if role.domain.is_none() => require_named(reader, MANAGER)?,
        _ => role,
    };
    Ok(Some(role.id))
}

fn reaches_cell(reader: &Reader<'_>, role: &RoleId) -> Result<bool, DecodeError> {
    Ok(privilege::names(reader, [role.clone()].into())?.iter().any(|name| name == ADMIN || name == SERVICE))
}

/// An administrator may have made a role of the cell imply a privileged one.
pub(super) fn refuse_privileged_role(reader: &Reader<'_>, role: &RoleId) -> Result<(), Error> {
    if reaches_cell(reader, role)? {
        return Err(Error::Refused(format!("here the role {role} implies admin or service. Remove that implication")));
    }
    Ok(())
}

/// The assignments of `actor`, with those of a user's groups.
pub(super) fn list_grants(reader: &Reader<'_>, actor: &Actor) -> Result<Vec<Grant>, DecodeError> {
    match actor {
        Actor::User(user) => rights::grants_of(reader, user),
        Actor::Group(_) => reader.range(actor.grants()).map(|(_, entry)| Ok(Grant::decode_entry(entry)?.0)).collect(),
    }
}

/// Whether `actor` has rights over the whole cell.
pub(super) fn is_privileged(reader: &Reader<'_>, actor: &Actor) -> Result<bool, DecodeError> {
    for grant in list_grants(reader, actor)? {
        if grant.target == Target::System || reaches_cell(reader, &grant.role)? {
            return Ok(true);
        }
    }
    match actor {
        Actor::User(user) => Ok(!find_roles(reader, user)?.is_empty()),
        Actor::Group(_) => Ok(find_role(reader, actor)?.is_some()),
    }
}

pub(super) fn import_implication(draft: &mut Draft<'_, '_>, implication: &Implication) -> Result<(), Error> {
    let prior = resolve_role(draft.reader, &implication.prior)?;
    let Some(implied) = limit_role(draft.reader, &implication.implied)? else { return Ok(()) };
    Implication { prior, implied }.import(draft)
}

impl Importable for Implication {
    type Local = Implication;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<Implication, Error> {
        refuse_privileged_role(draft.reader, &self.implied)?;
        let prior = depend_on::<Role>(draft.reader, &mut draft.txn, &self.prior)?;
        let implied = depend_on::<Role>(draft.reader, &mut draft.txn, &self.implied)?;
        roles::insert_implication(draft.reader, &mut draft.txn, &prior, &implied)?;
        Ok(self.clone())
    }

    fn is_same_as(&self, _: &Implication) -> bool {
        true
    }
}

pub(super) fn import_grant(draft: &mut Draft<'_, '_>, grant: &Grant) -> Result<(), Error> {
    match limit_role(draft.reader, &grant.role)? {
        Some(role) if grant.target != Target::System => Grant { role, ..grant.clone() }.import(draft),
        Some(_) | None => Ok(()),
    }
}

impl Importable for Grant {
    type Local = Grant;
    const IS_RELATION: bool = true;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<Grant, Error> {
        refuse_privileged_role(draft.reader, &self.role)?;
        grants::depend_on_parties(draft.reader, &mut draft.txn, self)?;
        draft.txn.create(self.key(), self.encode());
        Ok(self.clone())
    }

    fn project(&self) -> Option<&ProjectId> {
        if let Target::Project(project) = &self.target { Some(project) } else { None }
    }
}

impl Importable for Membership {
    type Local = Membership;
    const IS_RELATION: bool = true;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<Membership, Error> {
        check::writable(depend_on::<Group>(draft.reader, &mut draft.txn, &self.group)?.source, "group")?;
        depend_on::<User>(draft.reader, &mut draft.txn, &self.user)?;
        if is_privileged(draft.reader, &Actor::Group(self.group.clone()))? {
            let text =
                "the group administers this cell. Add the user with `openstack group add user`, if it should too";
            return Err(Error::Refused(text.to_owned()));
        }
        draft.txn.create(self.key(), self.encode());
        Ok(self.clone())
    }
}
