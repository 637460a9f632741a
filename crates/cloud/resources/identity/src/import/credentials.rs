//! Imports application credentials and stored credentials.

use std::fmt;
use std::time::Duration;

use auth::ProjectId;
use secrets::Subject;
use store::{Key, Record};

use super::access::{is_privileged, limit_role, refuse_privileged_role};
use super::draft::{Draft, Importable};
use crate::check;
use crate::error::Error;
use crate::ops::access_rules::{self, RuleRequest};
use crate::ops::user_credentials::{self, NewUserCredential};
use crate::ops::{claim, credentials, depend_on};
use crate::password::keystone::KeystoneHash;
use crate::record::limit::sha256;
use crate::record::{Actor, ApplicationCredential, Project, User, UserCredential};

/// Validates an imported hash, and returns its stand-in for a mark. That hides the salt, so it allows no guessing.
pub(super) fn digest_hash(hash: &str) -> Result<String, Error> {
    hash.parse::<KeystoneHash>().map_err(|error| Error::Invalid(error.to_string()))?;
    Ok(hex::encode(sha256(hash)))
}

impl Importable for ApplicationCredential {
    type Local = ApplicationCredential;

    fn local_key(&self) -> Key {
        self.key()
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<ApplicationCredential, Error> {
        let reader = draft.reader;
        let txn = &mut draft.txn;
        check::name(&self.name, check::LONG_NAME_CHARS_MAX)?;
        check::text("description", &self.description)?;
        depend_on::<User>(reader, txn, &self.user)?;
        depend_on::<Project>(reader, txn, &self.project)?;
        claim(reader, txn, credentials::KIND, (self.user.as_str(), &self.name), &self.id)?;
        // A token gets only those of the roles that the user still has.
        let mut roles = Vec::new();
        for id in &self.roles {
            if let Some(role) = limit_role(reader, id)?.filter(|role| !roles.contains(role)) {
                refuse_privileged_role(reader, &role)?;
                roles.push(role);
            }
        }
        let requests: Vec<_> = self.access_rules.iter().map(RuleRequest::existing).collect();
        let rule_ids: Vec<_> = self.access_rules.iter().map(|rule| rule.id.clone()).collect();
        let access_rules = access_rules::resolve(reader, txn, &self.user, &requests, &rule_ids)?;
        txn.create(self.key(), ApplicationCredential { roles, access_rules, ..self.clone() }.encode());
        let secret_hash = if self.secret_hash.is_empty() { String::new() } else { digest_hash(&self.secret_hash)? };
        Ok(ApplicationCredential { secret_hash, ..self.clone() })
    }

    /// An application credential never changes, but its hash may be exported later.
    fn merge(
        &self,
        _: &mut Draft<'_, '_>,
        current: &mut ApplicationCredential,
        mut baseline: ApplicationCredential,
    ) -> Result<ApplicationCredential, Error> {
        if !self.secret_hash.is_empty() {
            let digest = digest_hash(&self.secret_hash)?;
            if digest != baseline.secret_hash {
                current.secret_hash.clone_from(&self.secret_hash);
                baseline.secret_hash = digest;
            }
        }
        Ok(baseline)
    }

    fn project(&self) -> Option<&ProjectId> {
        Some(&self.project)
    }
}

/// An EC2 key pair, a TOTP secret or another stored credential.
#[derive(Clone)]
pub struct ImportedCredential {
    /// Its id.
    pub id: String,
    /// Its owner and its secret.
    pub request: NewUserCredential,
}

impl fmt::Debug for ImportedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ImportedCredential({})", self.id)
    }
}

impl ImportedCredential {
    fn check(&self, draft: &Draft<'_, '_>, record: &UserCredential) -> Result<(), Error> {
        if is_privileged(draft.reader, &Actor::User(record.user.clone()))? {
            let text = "its user administers this cell. Delete it in the source, and create it here";
            return Err(Error::Refused(text.to_owned()));
        }
        user_credentials::check(record, &self.request.blob)
    }
}

impl Importable for ImportedCredential {
    type Local = UserCredential;

    fn local_key(&self) -> Key {
        UserCredential::key_of(&self.id)
    }

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<UserCredential, Error> {
        let record = self.request.to_record(self.id.clone(), draft.identity.world.time().latest());
        self.check(draft, &record)?;
        user_credentials::insert(draft.identity, draft.reader, &mut draft.txn, &record, &self.request.blob)?;
        Ok(record)
    }

    fn merge(
        &self,
        draft: &mut Draft<'_, '_>,
        current: &mut UserCredential,
        baseline: UserCredential,
    ) -> Result<UserCredential, Error> {
        let identity = draft.identity;
        let blob = &self.request.blob;
        // Every change in this cell raises that time.
        let is_changed_here = current.valid_from != baseline.valid_from;
        if is_changed_here || identity.vault.decrypt(&self.id, &current.encrypted)? == *blob {
            return Ok(baseline);
        }
        self.check(draft, current)?;
        let subject = Subject::Credential(&self.id);
        current.encrypted = identity.vault.encrypt(&identity.world, (draft.reader, &mut draft.txn), subject, blob)?;
        current.valid_from = identity.world.time().latest().later(current.valid_from + Duration::from_micros(1));
        Ok(UserCredential { valid_from: current.valid_from, ..baseline })
    }

    fn project(&self) -> Option<&ProjectId> {
        self.request.project.as_ref()
    }
}
