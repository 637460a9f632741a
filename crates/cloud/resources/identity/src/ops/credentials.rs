//! Application credentials.
//!
//! A credential created with another one (its parent) has no more rights, expires no later, and is deleted with it.

use std::cmp::Reverse;

use auth::{ProjectId, RoleId, UserId, access};
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use store::{Key, Reader, Record, Txn};
use world::Wall;

use super::access_rules::{self, RuleRequest};
use super::{claim, depend_on};
use crate::commit::{CHANGE_OPERATIONS_MAX, Decision, require, require_by_text};
use crate::error::Error;
use crate::index::{CREDENTIALS_BY_ANCESTOR, CREDENTIALS_BY_USER, SECRETS_BY_PARENT};
use crate::record::{ApplicationCredential, NameOf, Project, Target, User};
use crate::service::Identity;
use crate::{check, rights};

use base64::Engine as _;

pub(crate) const KIND: (NameOf, &str) = (NameOf::ApplicationCredential, "application credential");
/// Maximum number of ancestors of an application credential.
const ANCESTORS_MAX: usize = 8;
/// Transaction operations to delete one credential: the precondition, the record and its name.
const REMOVAL_OPERATIONS: usize = 3;

/// An application credential to create.
#[derive(Clone)]
pub struct NewCredential {
    /// The user that it acts for.
    pub user: UserId,
    /// The project in which it will act.
    pub project: ProjectId,
    /// Unique for the user.
    pub name: String,
    /// The description.
    pub description: String,
    /// The secret; generated if `None`.
    pub secret: Option<String>,
    /// Roles by id or name; `None`: all of the user's current roles on the project.
    pub roles: Option<Vec<String>>,
    /// The expiry; `None`: that of its parent, or never.
    pub expires: Option<Wall>,
    /// Whether it may create other credentials.
    pub unrestricted: bool,
    /// The requests that it may make; empty: all that its parent may make.
    pub access_rules: Vec<RuleRequest>,
    /// The caller's role names. The credential gets no other roles, even if its user has them.
    pub caller_roles: Vec<String>,
    /// The application credential used to create it.
    pub parent: Option<String>,
}

impl Identity {
    /// Creates an application credential. Its secret is returned only this once.
    pub async fn create_credential(&self, new: NewCredential) -> Result<(ApplicationCredential, String), Error> {
        check::name(&new.name, check::LONG_NAME_CHARS_MAX)?;
        check::text("description", &new.description)?;
        if new.expires.is_some_and(|expires| self.world.time().may_have_passed(expires)) {
            return Err(Error::Invalid("Invalid input for field 'expires_at': it is in the past".to_owned()));
        }
        let secret = new.secret.clone().unwrap_or_else(|| URL_SAFE_NO_PAD.encode(self.world.random::<48>()));
        let hash = self.hash(Some(&secret)).await?.ok_or(Error::Busy)?;
        let fresh = || world::ids::random_uuid(&self.world).simple().to_string();
        let id = fresh();
        let rule_ids: Vec<String> = new.access_rules.iter().map(|_| fresh()).collect();
        let created = self
            .change(|reader| {
                let mut txn = Txn::new();
                depend_on::<User>(reader, &mut txn, &new.user)?;
                depend_on::<Project>(reader, &mut txn, &new.project)?;
                let parent = new.parent.as_ref().map(|id| parent(reader, &mut txn, id)).transpose()?;
                let mut has = rights::roles_at(reader, &new.user, &Target::Project(new.project.clone()))?;
                has.retain(|_, role| new.caller_roles.contains(&role.name));
                let roles = pick(&has, new.roles.as_deref())?;
                claim(reader, &mut txn, KIND, (new.user.as_str(), &new.name), &id)?;
                let inherited =
                    parent.iter().filter(|_| new.access_rules.is_empty()).flat_map(|it| it.access_rules.iter());
                let (mut requested, mut ids): (Vec<_>, Vec<_>) =
                    inherited.map(|rule| (RuleRequest::existing(rule), rule.id.clone())).unzip();
                requested.extend(new.access_rules.iter().cloned());
                ids.extend(rule_ids.iter().cloned());
                let credential = ApplicationCredential {
                    id: id.clone(),
                    user: new.user.clone(),
                    project: new.project.clone(),
                    name: new.name.clone(),
                    description: new.description.clone(),
                    secret_hash: hash.clone(),
                    roles,
                    expires: new.expires.or(parent.as_ref().and_then(|parent| parent.expires)),
                    unrestricted: new.unrestricted,
                    access_rules: access_rules::resolve(reader, &mut txn, &new.user, &requested, &ids)?,
                    ancestors: parent.iter().flat_map(with_ancestors).cloned().collect(),
                };
                if let Some(parent) = &parent {
                    check_within_parent(parent, &credential)?;
                }
                txn.create(credential.key(), credential.encode());
                Decision::plain(txn, credential)
            })
            .await?;
        Ok((created, secret))
    }

    /// The application credentials of a user.
    pub async fn credentials_of(&self, user: &str) -> Result<Vec<ApplicationCredential>, Error> {
        self.query(|reader| {
            let (user, _) = require_by_text::<User>(reader, "user", user)?;
            let found = reader.by::<ApplicationCredential>(CREDENTIALS_BY_USER, user.id.as_str());
            Ok(found.map(|found| Ok(found?.0)).collect::<Result<_, store::DecodeError>>()?)
        })
        .await
    }

    /// Deletes an application credential of `user`, which invalidates its tokens and deletes the credentials created
    /// with it.
    pub async fn delete_credential(&self, user: &str, id: &str) -> Result<(), Error> {
        while !self.change(|reader| remove_step(reader, user, id)).await? {}
        Ok(())
    }
}

/// The ids of an application credential and its ancestors.
fn with_ancestors(credential: &ApplicationCredential) -> impl Iterator<Item = &String> {
    std::iter::once(&credential.id).chain(&credential.ancestors)
}

/// Loads the parent of a new credential. The parent and its ancestors are rewritten unchanged, so that a concurrent
/// deletion of one of them conflicts and sees the new credential.
fn parent(reader: &Reader<'_>, txn: &mut Txn, id: &str) -> Result<ApplicationCredential, Error> {
    let (parent, _) = require::<ApplicationCredential>(reader, KIND.1, id)?;
    if parent.ancestors.len() >= ANCESTORS_MAX {
        let text = format!("At most {ANCESTORS_MAX} application credentials can be created one from another.");
        return Err(Error::Refused(text));
    }
    for id in with_ancestors(&parent) {
        let (above, revision) = require::<ApplicationCredential>(reader, KIND.1, id)?;
        txn.replace(above.key(), revision, above.encode());
    }
    Ok(parent)
}

/// Rejects a credential with more rights than its parent. Its roles are already limited to the caller's.
fn check_within_parent(parent: &ApplicationCredential, created: &ApplicationCredential) -> Result<(), Error> {
    if parent.expires.is_some_and(|end| created.expires.is_none_or(|expires| end.is_before(expires))) {
        let text = "expires_at is later than the expiry of the application credential that you use.";
        return Err(Error::Refused(text.to_owned()));
    }
    if parent.access_rules.is_empty() {
        return Ok(());
    }
    match created.access_rules.iter().find(|rule| !access::covers(&parent.access_rules, rule)) {
        Some(rule) => Err(Error::Refused(format!(
            "The access rule {} {} ({}) permits more than the application credential that you use.",
            rule.method, rule.path, rule.service
        ))),
        None => Ok(()),
    }
}

/// Runs one transaction of the deletion and returns whether it was the last. The deepest descendants are deleted first
/// and the credential itself last, so an interrupted deletion can be retried.
fn remove_step(reader: &Reader<'_>, user: &str, id: &str) -> Result<Decision<bool>, Error> {
    const REASON: &str = "an application credential was removed";
    let (credential, revision) = require::<ApplicationCredential>(reader, KIND.1, id)?;
    if credential.user.as_str() != user {
        return Err(Error::not_found(KIND.1, id));
    }
    let mut to_delete = vec![(credential, revision)];
    for created in reader.by::<ApplicationCredential>(CREDENTIALS_BY_ANCESTOR, id) {
        to_delete.push(created?);
    }
    to_delete.sort_by_key(|(credential, _)| Reverse(credential.ancestors.len()));
    let mut txn = Txn::new();
    for (credential, revision) in to_delete {
        for secret in reader.keys_by(SECRETS_BY_PARENT, &credential.id) {
            if txn.operations() + REMOVAL_OPERATIONS > CHANGE_OPERATIONS_MAX {
                return Decision::rights(REASON, txn, false);
            }
            if txn.preconditions.is_empty() {
                txn.exists(secret.clone());
            }
            txn.delete(secret.clone());
        }
        if txn.operations() + REMOVAL_OPERATIONS > CHANGE_OPERATIONS_MAX {
            return Decision::rights(REASON, txn, false);
        }
        let [record, name] = keys_of(&credential);
        txn.remove(record, revision).delete(name);
    }
    Decision::rights(REASON, txn, true)
}

/// The keys of a credential: the record, and its name.
pub(crate) fn keys_of(credential: &ApplicationCredential) -> [Key; 2] {
    [credential.key(), NameOf::ApplicationCredential.key(credential.user.as_str(), &credential.name)]
}

fn pick(has: &rights::Roles, requested: Option<&[String]>) -> Result<Vec<RoleId>, Error> {
    let Some(requested) = requested else { return Ok(has.keys().cloned().collect()) };
    let find = |requested: &String| {
        let found = has.values().find(|role| role.id.as_str() == requested || role.name == *requested);
        found.map(|role| role.id.clone()).ok_or_else(|| {
            Error::Invalid(format!("the user has no role {requested:?} in the project, so it cannot be delegated"))
        })
    };
    requested.iter().map(find).collect()
}
