//! The indexes of the key manager.

use store::{Index, Reader, Record, Terms};
use world::Wall;

use crate::container::Container;
use crate::item::Item;
use crate::order::Order;
use crate::payload::EncryptedPayload;
use crate::secret::Secret;

/// Payloads by the id of the key that encrypts them.
pub const BY_SECRETS_KEY: &str = "payloads by secrets key";
/// Secrets and containers by the [term](format_term) of their project.
pub(crate) const BY_PROJECT: &str = "secrets and containers by project";
/// Secrets and containers by the [terms](format_term) of the users in their ACLs.
pub(crate) const BY_ACL_USER: &str = "secrets and containers by ACL user";
/// Secrets by [project and expiry](format_expiry).
pub(crate) const BY_EXPIRY: &str = "secrets by expiry";

/// All indexes of this crate.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::of::<Secret>(BY_PROJECT, add_project),
        Index::of::<Container>(BY_PROJECT, add_project),
        Index::of::<Order>(BY_PROJECT, add_project),
        Index::of::<Secret>(BY_ACL_USER, add_acl_users),
        Index::of::<Container>(BY_ACL_USER, add_acl_users),
        Index::of::<Secret>(BY_EXPIRY, |secret, terms| {
            terms.extend(secret.attributes.expires.map(|at| format_expiry(secret.header.project.as_str(), at)));
        }),
        Index::of::<EncryptedPayload>(BY_SECRETS_KEY, |payload, terms| terms.add(secrets::key_id(&payload.encrypted))),
    ]
}

/// The number of stored secrets in all projects.
pub fn count_secrets(reader: &Reader<'_>) -> usize {
    reader.count(Secret::all())
}

pub(crate) fn format_term<I: Item>(owner: &str) -> String {
    format!("{}{owner}", I::TABLE)
}

/// The fixed width makes the terms of a project sort by time.
pub(crate) fn format_expiry(project: &str, at: Wall) -> String {
    format!("{project}/{:020}", at.sort_key())
}

fn add_project<I: Item>(item: &I, terms: &mut Terms) {
    terms.add(format_term::<I>(item.header().project.as_str()));
}

fn add_acl_users<I: Item>(item: &I, terms: &mut Terms) {
    terms.extend(item.header().acl.iter().flat_map(|acl| &acl.users).map(|user| format_term::<I>(user)));
}

/// The secrets or containers of `project`, whatever their ACLs.
pub fn list_owned<I: Item>(reader: &Reader<'_>, project: &str) -> Result<Vec<I>, store::DecodeError> {
    reader.by::<I>(BY_PROJECT, &format_term::<I>(project)).map(|found| Ok(found?.0)).collect()
}
