//! Groups and their members.

use auth::{GroupId, UserId};
use store::{DecodeError, Reader, Record, Txn};
use world::Wall;

use super::{claim, depend_on, depend_on_by_text, rename, set};
use crate::authorization::{self, ExpiryCheck};
use crate::commit::{Decision, require_by_text};
use crate::error::Error;
use crate::external::has_directory;
use crate::index::MEMBERS_BY_GROUP;
use crate::operator_access::find_role_key;
use crate::record::extra::Members;
use crate::record::{Actor, Domain, Group, MappedRight, Membership, NameOf, Source, User};
use crate::service::Identity;
use crate::{check, rights};

pub(crate) const KIND: (NameOf, &str) = (NameOf::Group, "group");

/// A group of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserGroup {
    /// The group.
    pub group: Group,
    /// When the membership expires, if a login through an identity provider has created it.
    pub expires: Option<Wall>,
}

impl Identity {
    /// A new group.
    pub async fn create_group(&self, group: Group) -> Result<Group, Error> {
        check_group(&group)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            insert_group(reader, &mut txn, &group)?;
            Decision::plain(txn, group.clone())
        })
        .await
    }

    /// Changes a group.
    pub async fn update_group(
        &self,
        id: &str,
        name: Option<String>,
        description: Option<String>,
        extra: &Members,
    ) -> Result<Group, Error> {
        self.change(|reader| {
            let (mut group, revision) = require_by_text::<Group>(reader, "group", id)?;
            check::writable(group.source, "group")?;
            let old = group.name.clone();
            set(&mut group.name, &name);
            set(&mut group.description, &description);
            group.extra.apply(extra);
            check_group(&group)?;
            let mut txn = Txn::new();
            rename(reader, &mut txn, KIND, group.domain.as_str(), (&old, &group.name), id)?;
            txn.replace(group.key(), revision, group.encode());
            Decision::plain(txn, group)
        })
        .await
    }

    /// Removes a group, with its memberships and assignments.
    pub async fn delete_group(&self, id: &str) -> Result<(), Error> {
        let check_source = |reader: &Reader<'_>, group: &Group| {
            // A group that has left the directory remains without members, and an administrator may delete it.
            let is_maintained =
                reader.count_by(MEMBERS_BY_GROUP, group.id.as_str()) > 0 && has_directory(reader, &group.domain)?;
            if is_maintained { check::writable(group.source, "group") } else { Ok(()) }
        };
        self.remove_group_if(id, check_source).await
    }

    /// As [`Identity::delete_group`], whatever its source.
    pub(crate) async fn remove_group(&self, id: &str) -> Result<(), Error> {
        self.remove_group_if(id, |_, _| Ok(())).await
    }

    async fn remove_group_if(
        &self,
        id: &str,
        check: fn(&Reader<'_>, &Group) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let dependents = |reader: &Reader<'_>, group: &Group| {
            let grants = reader.range(Actor::Group(group.id.clone()).grants());
            let members = reader.keys_by(MEMBERS_BY_GROUP, group.id.as_str());
            let operator_role = find_role_key(reader, &Actor::Group(group.id.clone()));
            Ok(grants.map(|(key, _)| key).chain(members).cloned().chain(operator_role).collect())
        };
        let names = |group: &Group| vec![NameOf::Group.key(group.domain.as_str(), &group.name)];
        self.remove::<Group>(id, check, dependents, names).await
    }

    /// Adds a user to a group. Idempotent.
    pub async fn add_member(&self, group: &str, user: &str) -> Result<(), Error> {
        self.change(|reader| {
            let mut txn = Txn::new();
            let group = depend_on_by_text::<Group>(reader, &mut txn, group)?;
            let user = depend_on_by_text::<User>(reader, &mut txn, user)?.id;
            check::writable(group.source, "group")?;
            let was_mapped =
                authorization::make_permanent(reader, &mut txn, &user, &MappedRight::Group(group.id.clone()))?;
            let membership = Membership { user, group: group.id };
            if reader.entry(&membership.key()).is_none() {
                txn.create(membership.key(), membership.encode());
            } else if was_mapped {
                // Rewritten, so that the audit log has the change.
                txn.put(membership.key(), membership.encode());
            } else {
                return Decision::nothing(());
            }
            Decision::rights("a user was put into a group", txn, ())
        })
        .await
    }

    /// Removes a member from a group.
    pub async fn remove_member(&self, group: &str, user: &str) -> Result<(), Error> {
        self.change(|reader| {
            let (group, _) = require_by_text::<Group>(reader, "group", group)?;
            let (user, _) = require_by_text::<User>(reader, "user", user)?;
            if user.source == Source::Directory {
                check::writable(group.source, "group")?;
            }
            let key = Membership { user: user.id, group: group.id }.key();
            let Some(entry) = reader.entry(&key) else {
                return Err(Error::not_found("user in the group", user.name));
            };
            let mut txn = Txn::new();
            txn.remove(key, entry.modified);
            Decision::rights("a user was taken out of a group", txn, ())
        })
        .await
    }

    /// The users of a group.
    pub async fn members(&self, group: &str) -> Result<Vec<User>, Error> {
        let check = self.expiry_check();
        self.query(|reader| {
            let (group, _) = require_by_text::<Group>(reader, "group", group)?;
            let mut users = Vec::new();
            for found in reader.by::<Membership>(MEMBERS_BY_GROUP, group.id.as_str()) {
                let user = found?.0.user;
                if !has_expired(reader, check, &user, &group.id)? {
                    users.extend(reader.get::<User>(&user)?.map(|(user, _)| user));
                }
            }
            Ok(users)
        })
        .await
    }

    /// Whether a user is in a group.
    pub async fn is_member(&self, group: &str, user: &str) -> Result<bool, Error> {
        let check = self.expiry_check();
        self.query(|reader| {
            let (group, _) = require_by_text::<Group>(reader, "group", group)?;
            let Some((user, _)) = reader.get_by_text::<User>(&user)? else { return Ok(false) };
            Ok(!has_expired(reader, check, &user.id, &group.id)?
                && reader.entry(&Membership { user: user.id, group: group.id }.key()).is_some())
        })
        .await
    }

    /// The groups of a user.
    pub async fn groups_of(&self, user: &str) -> Result<Vec<UserGroup>, Error> {
        let check = self.expiry_check();
        self.query(|reader| {
            let (user, _) = require_by_text::<User>(reader, "user", user)?;
            let lease_end = check.find_lease(reader, &user)?.map(|lease| lease.expires);
            let mut groups = Vec::new();
            for group in rights::groups_of(reader, &user.id)? {
                let is_mapped = authorization::is_mapped(reader, &user.id, &MappedRight::Group(group.clone()))?;
                if !is_mapped || lease_end.is_some() {
                    let expires = lease_end.filter(|_| is_mapped);
                    groups.extend(reader.get::<Group>(&group)?.map(|(group, _)| UserGroup { group, expires }));
                }
            }
            Ok(groups)
        })
        .await
    }
}

/// Whether a membership has ended with its authorization. The record remains, so that the next login need not write it.
fn has_expired(
    reader: &Reader<'_>,
    check: ExpiryCheck<'_>,
    user: &UserId,
    group: &GroupId,
) -> Result<bool, DecodeError> {
    Ok(authorization::is_mapped(reader, user, &MappedRight::Group(group.clone()))? && check.has_lapsed(reader, user)?)
}

/// Adds a new group and its name to `txn`.
pub(crate) fn insert_group(reader: &Reader<'_>, txn: &mut Txn, group: &Group) -> Result<(), Error> {
    depend_on::<Domain>(reader, txn, &group.domain)?;
    claim(reader, txn, KIND, (group.domain.as_str(), &group.name), group.id.as_str())?;
    txn.create(group.key(), group.encode());
    Ok(())
}

pub(crate) fn check_group(group: &Group) -> Result<(), Error> {
    check::name(&group.name, check::NAME_CHARS_MAX)?;
    group.extra.check()?;
    check::text("description", &group.description)
}
