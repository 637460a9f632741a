//! Imports domains, projects, users and groups.

use auth::{DomainId, ProjectId};
use store::{Key, Record};
use world::Wall;

use super::access::is_privileged;
use super::credentials::digest_hash;
use super::draft::{Draft, Importable};
use crate::error::Error;
use crate::merge_fields;
use crate::ops::projects::DisabledParent;
use crate::ops::{domains, federated_ids, groups, projects, rename, users};
use crate::privilege::is_bootstrap_name;
use crate::record::{Actor, DEFAULT_DOMAIN, Domain, Group, Project, Source, User};

impl Importable for Domain {
    type Local = Domain;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<Domain, Error> {
        domains::check_domain(self)?;
        domains::insert_domain(draft.reader, &mut draft.txn, self)?;
        Ok(self.clone())
    }

    fn merge(&self, draft: &mut Draft<'_, '_>, current: &mut Domain, baseline: Domain) -> Result<Domain, Error> {
        domains::check_domain(self)?;
        let old_name = current.name.clone();
        merge_fields!(current, baseline, self; name, description, enabled, tags, extra, immutable);
        if current.name != old_name {
            domains::check_name_unique(draft.reader, &mut draft.txn, current)?;
        }
        rename(draft.reader, &mut draft.txn, domains::KIND, "", (&old_name, &current.name), self.id.as_str())?;
        Ok(self.clone())
    }

    fn is_same_as(&self, existing: &Domain) -> bool {
        // An operator chooses a domain's id to retain the derived ids of its directory's users.
        self.id.as_str() == DEFAULT_DOMAIN || existing.name == self.name
    }
}

/// Imports a project as disabled. After its cutover, the source has only a frozen remainder of it.
pub(super) fn import_project(draft: &mut Draft<'_, '_>, project: &Project) -> Result<(), Error> {
    if draft.find_mark::<Project>()?.is_some_and(|mark| !mark.is_staged) {
        return Ok(());
    }
    projects::check_project(project)?;
    refuse_bootstrap_name("project", &project.domain, &project.name)?;
    Project { enabled: false, ..project.clone() }.import(draft)
}

impl Importable for Project {
    type Local = Project;
    const IS_STAGED: bool = true;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<Project, Error> {
        projects::insert_project(draft.reader, &mut draft.txn, self, DisabledParent::Accepted)?;
        Ok(self.clone())
    }

    fn merge(&self, draft: &mut Draft<'_, '_>, current: &mut Project, baseline: Project) -> Result<Project, Error> {
        let old_name = current.name.clone();
        merge_fields!(current, baseline, self; name, description, tags, extra, immutable);
        let scope = current.domain.as_str();
        rename(draft.reader, &mut draft.txn, projects::KIND, scope, (&old_name, &current.name), self.id.as_str())?;
        Ok(self.clone())
    }

    fn project(&self) -> Option<&ProjectId> {
        Some(&self.id)
    }
}

impl Importable for User {
    type Local = User;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<User, Error> {
        refuse_bootstrap_name("user", &self.domain, &self.name)?;
        users::check_user(self)?;
        let password_hash = self.password_hash.as_deref().map(digest_hash).transpose()?;
        let mut user = self.clone();
        // A deleted user may have had this id, and tokens.
        user.revoke_tokens(draft.identity.world.time().latest());
        users::insert_user(draft.reader, &mut draft.txn, user)?;
        Ok(User { password_hash, ..self.clone() })
    }

    fn merge(&self, draft: &mut Draft<'_, '_>, current: &mut User, baseline: User) -> Result<User, Error> {
        if current.source == Source::Directory || current.deleting {
            return Ok(baseline);
        }
        refuse_bootstrap_name("user", &self.domain, &self.name)?;
        let old = current.clone();
        merge_fields!(current, baseline, self; name, description, email, enabled, default_project, extra, options);
        let digest = self.password_hash.as_deref().map(digest_hash).transpose()?;
        // Every change of the password in this cell records its time. Imports and rehashing do not.
        if current.password_set == Wall::default() && digest.is_some() && digest != baseline.password_hash {
            current.password_hash.clone_from(&self.password_hash);
            // Only with the hash: beside an old export, the expiry of a newer password would prolong the old one.
            current.password_expires = self.password_expires;
            // A user has either a password or an identity provider.
            current.source = Source::Local;
        }
        if current.password_hash.is_none() || self.federated.is_empty() {
            merge_fields!(current, baseline, self; federated);
        }
        let has_new_password = current.password_hash != old.password_hash;
        let has_new_login = has_new_password || current.federated != old.federated || current.options != old.options;
        if has_new_login && is_privileged(draft.reader, &Actor::User(self.id.clone()))? {
            let text = "its login has changed in the source, but it administers this cell. Repeat that change here";
            return Err(Error::Refused(text.to_owned()));
        }
        if has_new_password || (old.enabled && !current.enabled) {
            current.revoke_tokens(draft.identity.world.time().latest());
        }
        users::check_user(current)?;
        let scope = old.domain.as_str();
        rename(draft.reader, &mut draft.txn, users::KIND, scope, (&old.name, &current.name), self.id.as_str())?;
        federated_ids::update(draft.reader, &mut draft.txn, current, &old.federated)?;
        Ok(User { password_hash: digest.or(baseline.password_hash), ..self.clone() })
    }

    /// Both clouds derive the id of an external user in the same way.
    fn is_same_as(&self, existing: &User) -> bool {
        self.source != Source::Local && existing.source == self.source && existing.domain == self.domain
    }
}

impl Importable for Group {
    type Local = Group;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<Group, Error> {
        groups::check_group(self)?;
        groups::insert_group(draft.reader, &mut draft.txn, self)?;
        Ok(self.clone())
    }

    fn merge(&self, draft: &mut Draft<'_, '_>, current: &mut Group, baseline: Group) -> Result<Group, Error> {
        if current.source == Source::Directory {
            return Ok(baseline);
        }
        groups::check_group(self)?;
        let old_name = current.name.clone();
        merge_fields!(current, baseline, self; name, description, extra);
        let scope = current.domain.as_str();
        rename(draft.reader, &mut draft.txn, groups::KIND, scope, (&old_name, &current.name), self.id.as_str())?;
        Ok(self.clone())
    }

    fn is_same_as(&self, existing: &Group) -> bool {
        self.source == Source::Directory && existing.source == self.source && existing.domain == self.domain
    }
}

/// Even if that name is free, the next start would give its holder the cell's administration.
fn refuse_bootstrap_name(kind: &'static str, domain: &DomainId, name: &str) -> Result<(), Error> {
    if is_bootstrap_name(domain, name) { Err(Error::duplicate(kind, name)) } else { Ok(()) }
}
