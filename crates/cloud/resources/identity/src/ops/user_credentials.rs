//! Stored user credentials: EC2 key pairs, TOTP secrets and certificates.
//!
//! A credential created with an application credential belongs to that parent: it has no more rights, and is deleted
//! with it.

use std::time::Duration;

use auth::{ProjectId, UserId};
use secrets::Subject;
use serde_json::{Value, json};
use store::{Reader, Record, Txn};
use world::Wall;

use super::{depend_on, set};
use crate::commit::{Decision, require};
use crate::error::Error;
use crate::index::SECRETS_BY_USER;
use crate::operator_guard::Requester;
use crate::record::credential::{EC2, TOTP, ec2_id, ec2_text};
use crate::record::extra::Members;
use crate::record::{ApplicationCredential, Extra, Project, User, UserCredential};
use crate::service::Identity;
use crate::{check, totp};

const KIND: &str = "credential";
/// The members with which Keystone records an EC2 credential's dependencies in its blob.
const DEPENDENCY_FIELDS: [&str; 3] = ["trust_id", "app_cred_id", "access_token_id"];

/// A credential to create.
#[derive(Clone)]
pub struct NewUserCredential {
    /// The owning user.
    pub user: UserId,
    /// The project that it will be for.
    pub project: Option<ProjectId>,
    /// The credential type.
    pub kind: String,
    /// The secret.
    pub blob: String,
    /// Extra attributes.
    pub extra: Members,
    /// The application credential used to create it.
    pub parent: Option<String>,
}

impl NewUserCredential {
    /// Its record, still without the secret.
    pub(crate) fn to_record(&self, id: String, valid_from: Wall) -> UserCredential {
        UserCredential {
            project: self.project.clone(),
            extra: Extra::new(self.extra.clone()),
            parent: self.parent.clone(),
            ..UserCredential::minimal(id, self.user.clone(), self.kind.clone(), valid_from)
        }
    }
}

/// Changes to a credential; `None` leaves a field unchanged.
#[derive(Clone, Default)]
pub struct UserCredentialPatch {
    /// The owning user.
    pub user: Option<UserId>,
    /// The project that it is for.
    pub project: Option<Option<ProjectId>>,
    /// The credential type.
    pub kind: Option<String>,
    /// The secret.
    pub blob: Option<String>,
    /// Changes to the extra attributes.
    pub extra: Members,
}

impl Identity {
    /// A new credential.
    pub async fn create_user_credential(&self, new: NewUserCredential) -> Result<UserCredential, Error> {
        let id = match ec2_text(&new.blob, "access") {
            Some(access) if new.kind.eq_ignore_ascii_case(EC2) => ec2_id(&access),
            Some(_) | None => world::ids::random_uuid(&self.world).simple().to_string(),
        };
        // An access key can be created again, and must not revive the tokens of its predecessor.
        let credential = new.to_record(id, self.world.time().latest());
        check(&credential, &new.blob)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            let credential = insert(self, reader, &mut txn, &credential, &new.blob)?;
            Decision::plain(txn, credential)
        })
        .await
    }

    /// A new EC2 key pair, as [`NewUserCredential::blob`].
    pub fn new_ec2_pair(&self) -> String {
        let random = self.world.random::<32>();
        let (access, secret) = (hex::encode(&random[..16]), hex::encode(&random[16..]));
        json!({ "access": access, "secret": secret }).to_string()
    }

    /// Updates a credential. Tokens obtained with it are invalidated if anything that they depend on changes.
    pub async fn update_user_credential(&self, id: &str, patch: &UserCredentialPatch) -> Result<UserCredential, Error> {
        let now = self.world.time().latest();
        self.change(|reader| {
            let (mut credential, revision) = require::<UserCredential>(reader, KIND, id)?;
            if credential.is_enrolled {
                let text =
                    format!("Credential {id} is an enrolled second factor. Its user replaces it in the console.");
                return Err(Error::Refused(text));
            }
            let mut txn = Txn::new();
            if let Some(user) = patch.user.as_ref().filter(|user| **user != credential.user) {
                depend_on::<User>(reader, &mut txn, user)?;
            }
            if let Some(Some(project)) = &patch.project {
                depend_on::<Project>(reader, &mut txn, project)?;
            }
            set(&mut credential.user, &patch.user);
            set(&mut credential.project, &patch.project);
            set(&mut credential.kind, &patch.kind);
            if let Some(blob) = &patch.blob {
                let subject = Subject::Credential(id);
                credential.encrypted = self.vault.encrypt(&self.world, (reader, &mut txn), subject, blob)?;
            }
            credential.extra.apply(&patch.extra);
            // Strictly increasing, even if this clock is behind that of the previous change.
            credential.valid_from = now.later(credential.valid_from + Duration::from_micros(1));
            let blob = match &patch.blob {
                Some(blob) => blob.clone(),
                None => self.vault.decrypt(id, &credential.encrypted)?,
            };
            check(&credential, &blob)?;
            txn.replace(credential.key(), revision, credential.encode());
            Decision::rights("a credential was changed", txn, credential)
        })
        .await
    }

    /// Deletes a credential, which invalidates the tokens obtained with it.
    pub async fn delete_user_credential(&self, id: &str) -> Result<(), Error> {
        self.change(|reader| {
            let (credential, revision) = require::<UserCredential>(reader, KIND, id)?;
            let mut txn = Txn::new();
            txn.remove(credential.key(), revision);
            Decision::rights("a credential was removed", txn, ())
        })
        .await
    }

    /// The credentials of a user, in the order of their ids.
    pub async fn user_credentials_of(&self, user: &str) -> Result<Vec<UserCredential>, Error> {
        self.query(|reader| {
            let found = reader.by::<UserCredential>(SECRETS_BY_USER, user);
            Ok(found.map(|found| Ok(found?.0)).collect::<Result<_, store::DecodeError>>()?)
        })
        .await
    }

    /// Decrypts a credential's blob for the sender of the current request. An operator's second factor may be refused. That of an enrolled second factor is withheld: a stolen token could clone the device.
    pub async fn decrypt_user_credential(&self, credential: &UserCredential) -> Result<String, Error> {
        if let Some(requester) = Requester::find_restricted() {
            self.view.peek_or_fetch(|reader| requester.check_read(reader, credential)).await??;
        }
        if credential.is_enrolled {
            return Ok(String::new());
        }
        Ok(self.vault.decrypt(&credential.id, &credential.encrypted)?)
    }
}

/// Adds a new credential to `txn`, with `blob` as its encrypted secret.
pub(crate) fn insert(
    identity: &Identity,
    reader: &Reader<'_>,
    txn: &mut Txn,
    credential: &UserCredential,
    blob: &str,
) -> Result<UserCredential, Error> {
    depend_on::<User>(reader, txn, &credential.user)?;
    if let Some(project) = &credential.project {
        depend_on::<Project>(reader, txn, project)?;
    }
    if let Some(id) = &credential.parent {
        // Rewrite the parent unchanged, so that a concurrent deletion conflicts and sees this credential.
        let (parent, revision) = require::<ApplicationCredential>(reader, "application credential", id)?;
        txn.replace(parent.key(), revision, parent.encode());
    }
    if reader.entry(&credential.key()).is_some() {
        return Err(Error::duplicate(KIND, credential.id.as_str()));
    }
    let subject = Subject::Credential(&credential.id);
    let encrypted = identity.vault.encrypt(&identity.world, (reader, txn), subject, blob)?;
    let credential = UserCredential { encrypted, ..credential.clone() };
    txn.create(credential.key(), credential.encode());
    Ok(credential)
}

pub(crate) fn check(credential: &UserCredential, blob: &str) -> Result<(), Error> {
    let invalid = |field: &str, why: &str| Err(Error::Invalid(format!("Invalid input for field '{field}': {why}")));
    if credential.kind.is_empty() || credential.kind.chars().count() > check::LONG_NAME_CHARS_MAX {
        return invalid("type", "it has 1 to 255 characters");
    }
    check::text("blob", blob)?;
    credential.extra.check()?;
    if credential.is(TOTP) && totp::secret(blob).is_none() {
        return invalid("blob", "a TOTP secret must be base32");
    }
    if credential.is(TOTP) && credential.parent.is_some() {
        return invalid("type", "a TOTP credential cannot belong to an application credential");
    }
    if !credential.is(EC2) {
        return Ok(());
    }
    if credential.project.is_none() {
        return invalid("project_id", "an EC2 credential is for a project");
    }
    if ec2_text(blob, "access").is_none() {
        return invalid("blob", "an EC2 credential is the text of a JSON object with 'access' and 'secret'");
    }
    let blob = serde_json::from_str::<Value>(blob).unwrap_or_default();
    let is_foreign = |name: &str| !blob[name].is_null() && blob[name].as_str() != credential.parent.as_deref();
    match DEPENDENCY_FIELDS.iter().find(|name| is_foreign(name)) {
        Some(name) => invalid("blob", &format!("{name} cannot be chosen")),
        None => Ok(()),
    }
}
