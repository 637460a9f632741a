//! Makes the removal of a directory final.
//!
//! A removal is one commit, which leaves the users' records as they are. They are disabled before the domain gets new
//! settings, so a crash in between leaves it without a directory. The new directory then enables the people that it still
//! has, without their earlier tokens, credentials and trusts.

use store::{Key, Reader, Record, Txn};
use world::Wall;

use crate::commit::{CHANGE_OPERATIONS_MAX, Decision};
use crate::error::Error;
use crate::index::{Term, USERS};
use crate::record::{DomainConfig, Source, User};
use crate::service::Identity;

/// The users that one commit examines. Each change takes two operations.
const BATCH_USERS: usize = CHANGE_OPERATIONS_MAX / 2;

/// Disables the users that a removed directory has left in `domain`. It does nothing while the domain has a directory.
pub(crate) async fn disable(identity: &Identity, domain: &str) -> Result<(), Error> {
    let mut last: Option<Key> = None;
    loop {
        let now = identity.world.time().latest();
        let next = identity.change(|reader| decide_batch(reader, domain, last.as_ref(), now)).await?;
        if next.is_none() {
            return Ok(());
        }
        last = next;
    }
}

/// The outcome is the last examined key; `None`: no user remains.
fn decide_batch(
    reader: &Reader<'_>,
    domain: &str,
    after: Option<&Key>,
    now: Wall,
) -> Result<Decision<Option<Key>>, Error> {
    if reader.get_by_text::<DomainConfig>(&domain)?.is_some_and(|(config, _)| config.is_active()) {
        return Decision::nothing(None);
    }
    let term = Term::Domain(domain).text();
    let keys: Vec<&Key> = reader.keys_between(USERS, &term, (after, None)).take(BATCH_USERS).collect();
    let last = keys.last().copied().cloned();
    let mut txn = Txn::new();
    for entry in keys.into_iter().filter_map(|key| reader.entry(key)) {
        let (mut user, revision) = User::decode_entry(entry)?;
        if user.source == Source::Directory && user.enabled {
            user.enabled = false;
            user.revoke_tokens(now);
            txn.replace(user.key(), revision, user.encode());
        }
    }
    // These users have no valid token, so cached verifications remain correct.
    Decision::plain(txn, last)
}
