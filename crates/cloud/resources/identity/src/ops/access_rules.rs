//! Access rules, which users create with application credentials and can reuse.

use std::sync::Arc;

use auth::{AccessRule, UserId, access};
use store::{Reader, Record, Txn};

use crate::commit::{Decision, require_by_text};
use crate::error::Error;
use crate::index::CREDENTIALS_BY_USER;
use crate::record::{AccessRules, ApplicationCredential, User};
use crate::service::Identity;

/// The resource name in error messages.
const KIND: &str = "access rule";
/// Maximum rules per user; they share one record.
const RULES_OF_USER_MAX: usize = 500;

/// A rule requested for an application credential: an existing id, or a complete new rule.
#[derive(Clone, Debug, Default)]
pub struct RuleRequest {
    /// The id of an existing rule.
    pub id: Option<String>,
    /// The type of the service.
    pub service: Option<String>,
    /// The method.
    pub method: Option<String>,
    /// The path, relative to the service root.
    pub path: Option<String>,
}

impl RuleRequest {
    /// Refers to an existing rule.
    pub(crate) fn existing(rule: &AccessRule) -> RuleRequest {
        let AccessRule { id, service, method, path } = rule.clone();
        RuleRequest { id: Some(id), service: Some(service), method: Some(method), path: Some(path) }
    }
}

impl Identity {
    /// The access rules of a user.
    pub async fn access_rules_of(&self, user: &str) -> Result<Vec<AccessRule>, Error> {
        self.query(|reader| {
            let (user, _) = require_by_text::<User>(reader, "user", user)?;
            Ok(reader.get::<AccessRules>(&user.id)?.map(|(all, _)| all.rules).unwrap_or_default())
        })
        .await
    }

    /// Deletes a user's access rule, unless a credential uses it.
    pub async fn delete_access_rule(&self, user: &str, id: &str) -> Result<(), Error> {
        self.change(|reader| {
            let (user, _) = require_by_text::<User>(reader, "user", user)?;
            let found = reader.get::<AccessRules>(&user.id)?;
            let (mut all, revision) = found.ok_or_else(|| Error::not_found(KIND, id))?;
            let before = all.rules.len();
            all.rules.retain(|rule| rule.id != id);
            if all.rules.len() == before {
                return Err(Error::not_found(KIND, id));
            }
            for found in reader.by::<ApplicationCredential>(CREDENTIALS_BY_USER, user.id.as_str()) {
                if found?.0.access_rules.iter().any(|rule| rule.id == id) {
                    return Err(Error::Refused("May not delete access rule in use".to_owned()));
                }
            }
            let mut txn = Txn::new();
            txn.replace(all.key(), revision, all.encode());
            Decision::plain(txn, ())
        })
        .await
    }
}

/// Resolves the rules for a credential. Those that `user` lacks are created with the ids in `fresh`.
pub(crate) fn resolve(
    reader: &Reader<'_>,
    txn: &mut Txn,
    user: &UserId,
    requested: &[RuleRequest],
    fresh: &[String],
) -> Result<Arc<[AccessRule]>, Error> {
    if requested.is_empty() {
        return Ok(Arc::default());
    }
    if requested.len() > access::RULES_MAX {
        let text = format!("an application credential has at most {} access rules", access::RULES_MAX);
        return Err(Error::Invalid(text));
    }
    let found = reader.get::<AccessRules>(user)?;
    let revision = found.as_ref().map(|(_, revision)| *revision);
    let none = || AccessRules { user: user.clone(), rules: Vec::new() };
    let mut all = found.map_or_else(none, |(all, _)| all);
    let mut resolved: Vec<AccessRule> = Vec::new();
    for (requested, fresh) in requested.iter().zip(fresh) {
        let rule = find_or_create(&mut all.rules, requested, fresh)?;
        if !resolved.contains(&rule) {
            resolved.push(rule);
        }
    }
    if all.rules.len() > RULES_OF_USER_MAX {
        let text = format!("A user has at most {RULES_OF_USER_MAX} access rules: delete some that are not in use.");
        return Err(Error::Refused(text));
    }
    // Write the record even if unchanged, so that a concurrent deletion of a rule conflicts.
    txn.upsert(all.key(), revision, all.encode());
    Ok(resolved.into())
}

fn find_or_create(all: &mut Vec<AccessRule>, requested: &RuleRequest, fresh: &str) -> Result<AccessRule, Error> {
    if let Some(known) = all.iter().find(|rule| requested.id.as_ref() == Some(&rule.id)) {
        return Ok(known.clone());
    }
    let (Some(service), Some(method), Some(path)) = (&requested.service, &requested.method, &requested.path) else {
        return Err(Error::Invalid(match &requested.id {
            Some(id) => format!("Could not find {KIND}: {id}."),
            None => "Invalid input for field 'access_rules': each needs service, method and path, or an id".to_owned(),
        }));
    };
    let [service, method, path] = [service, method, path].map(String::clone);
    let new = AccessRule { id: fresh.to_owned(), service, method, path };
    access::check(&new).map_err(Error::Invalid)?;
    let is_same =
        |rule: &&AccessRule| (&rule.service, &rule.method, &rule.path) == (&new.service, &new.method, &new.path);
    if let Some(known) = all.iter().find(is_same) {
        return Ok(known.clone());
    }
    all.push(new.clone());
    Ok(new)
}
