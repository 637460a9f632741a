//! Idempotent requests: a request that its client repeats happens once, even if processes crash.
//!
//! The client chooses a random key and sends it with the request and each retry. The transaction that carries out the
//! request also creates a record under that key ([`Attempt`], a commit hook). So the store lets exactly one of several
//! attempts succeed. A second commit adds the answer to the record before the client gets it. After a crash before the
//! first commit, nothing has happened and the key is free. After a crash between the two, the record lists the created
//! resources, and the answer is reconstructed from them.
//!
//! - [`Name`]: where the record of a caller's key is stored, and the secrets derived from the key.
//!   [`IdempotencyRecord`]: the record. [`Answer`]: the answer, encrypted, because answers contain passwords and keys,
//!   and the store is backed up.
//! - [`Attempt`]: one attempt. [`Once`]: the records of a cell, with their limits.
//!
//! Deliberately absent: HTTP, and any knowledge of a request's meaning.

mod answer;
mod attempt;
mod name;
mod record;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use store::limit::RESERVED_RECORDS;
use store::{CommitError, Index, Key, OwnerKind, ReadError, Reader, Record, Revision, Txn, View};
use world::{Mono, Wall, World};

pub use answer::Answer;
pub use attempt::{Attempt, Outcome};
pub use name::{BadKey, COUNTERS, KEY_CHARS_MAX, Name};
pub use record::IdempotencyRecord;

/// The minimum retention of a record. It is removed some time later, when space is needed.
pub const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// A domain may have the records of this many owners at their limit.
const OWNERS_PER_DOMAIN: u64 = 3;
/// The largest answer that is stored. A larger one is reconstructed, because it would take the space of many others.
pub const ANSWER_BYTES_MAX: usize = 4 * 1024;
/// Expired records that one request removes: more than it adds.
const REMOVED_AT_ONCE: usize = 4;
/// They are chosen at random from this many of the oldest, so that two processes rarely choose the same.
const OLDEST: usize = 64;
/// Attempts at the second commit.
const TRIES: usize = 3;

/// Records by age, those of all owners and those of each: the terms are the time of the request with leading zeros, after a
/// slash, and the same after the owner and a slash.
const BY_AGE: &str = "once.age";

/// The indexes that a view needs to find old records.
pub fn indexes() -> Vec<Index> {
    vec![Index::new(BY_AGE, IdempotencyRecord::TABLE, |key, bytes| {
        let (Ok(record), Some(owner)) = (IdempotencyRecord::decode(bytes), name::owner_of(key)) else {
            return Vec::new();
        };
        let age = format!("/{:020}", record.at.as_micros());
        vec![format!("{owner}{age}"), age]
    })]
}

/// The remembered requests of this cell. Cloning is cheap.
#[derive(Clone)]
pub struct Once {
    world: World,
    view: Arc<View>,
}

impl Once {
    /// Over this view, which should have the indexes of [`indexes`]: without them nothing is removed.
    pub fn new(world: &World, view: &Arc<View>) -> Once {
        Once { world: world.clone(), view: Arc::clone(view) }
    }

    /// The limit on the records of the owner of `name`, in KiB; most take one. At the limit, new requests with a key are
    /// refused until the oldest records expire: removing them earlier would silently break idempotency.
    pub async fn limit_kib(&self, name: &Name) -> Result<u64, ReadError> {
        Ok(self.view.complete_soon().await?.peek(|reader| {
            let max = config::source::cell_integer(reader, config::keys::LIMIT_IDEMPOTENCY_KIB.spec());
            let domain = reader.tally().map(|tally| tally.domain_account(OwnerKind::Project, &name.owner));
            let domain_kib = domain.map_or(0, |domain| domain.in_table(IdempotencyRecord::TABLE).bytes / 1024);
            if domain_kib < max * OWNERS_PER_DOMAIN { max } else { max.min(RESERVED_RECORDS) }
        }))
    }

    /// The record of `name`, and the revision at which it was written. Linearizable.
    pub async fn find(&self, name: &Name) -> Result<Option<(IdempotencyRecord, Revision)>, ReadError> {
        let found = self.view.store().get(&IdempotencyRecord::key_of(name)).await?;
        let decoded = found.as_ref().map(IdempotencyRecord::decode_entry).transpose();
        decoded.map_err(|error| ReadError { reason: error.to_string() })
    }

    /// Stores the answer to the request that happened at `revision`, and removes a few expired records. If that fails, only the
    /// exact wording is lost: a repetition gets an answer that is reconstructed.
    pub async fn store_answer(&self, name: &Name, happened: IdempotencyRecord, revision: Revision, answer: &Answer) {
        let Some(encrypted) = answer.encrypt(&self.world, name) else { return };
        let key = IdempotencyRecord::key_of(name);
        let record = IdempotencyRecord { name: name.to_string(), answer: encrypted, ..happened };
        let mut old = self.old("");
        old.retain(|old| old.key != key);
        for _ in 0..TRIES {
            let mut txn = Txn::new();
            record.clone().replace(revision, name.counter(), &mut txn);
            forget(&old, &mut txn);
            match self.view.store().commit(txn).await {
                Ok(_) => return,
                // Another process removes the same records, or has.
                Err(CommitError::Conflict { key: other, .. }) if other != key => old.clear(),
                Err(CommitError::Unknown { .. }) => {}
                Err(
                    CommitError::Conflict { .. }
                    | CommitError::OverLimit { .. }
                    | CommitError::NotNow { .. }
                    | CommitError::Invalid(_),
                ) => return,
            }
        }
    }

    /// Removes expired records of the owner of `name`, which is at its limit. Returns how many.
    pub async fn remove_expired(&self, name: &Name) -> usize {
        let old = self.old(&name.owner);
        let mut txn = Txn::new();
        forget(&old, &mut txn);
        if old.is_empty() || self.view.store().commit(txn).await.is_err() { 0 } else { old.len() }
    }

    /// Some expired records of `owner`; if that is empty, of all owners.
    fn old(&self, owner: &str) -> Vec<ExpiredRecord> {
        let time = self.world.time();
        // After a whole retention, the records from before this process are old by any clock. Waiting for a confirmation
        // would let the later ones fill their owners' limits.
        let now = if self.world.now().since(Mono::START) > RETENTION { time.estimate() } else { time.earliest() };
        // During the load, they are left to a later request.
        let mut oldest = self.view.try_peek(|reader| oldest(reader, owner, now)).unwrap_or_default();
        let mut drawn = Vec::new();
        while !oldest.is_empty() && drawn.len() < REMOVED_AT_ONCE {
            let at = self.world.random_below(oldest.len() as u64);
            drawn.push(oldest.swap_remove(usize::try_from(at).unwrap_or(0)));
        }
        drawn
    }
}

/// An expired record.
struct ExpiredRecord {
    key: Key,
    revision: Revision,
    charge: u64,
}

fn oldest(reader: &Reader<'_>, owner: &str, now: Wall) -> Vec<ExpiredRecord> {
    if reader.has_unreadable() {
        return Vec::new();
    }
    let oldest = reader.terms_under(BY_AGE, &format!("{owner}/"), (None, None)).take(OLDEST);
    let old = oldest.filter_map(|(_, key)| {
        let (record, revision) = IdempotencyRecord::decode_entry(reader.entry(key)?).ok()?;
        (record.at + RETENTION).is_before(now).then(|| ExpiredRecord {
            key: key.clone(),
            revision,
            charge: record.charge,
        })
    });
    old.collect()
}

/// Removes these records with `txn`, and credits their owners' accounts.
fn forget(old: &[ExpiredRecord], txn: &mut Txn) {
    for ExpiredRecord { key, revision, charge } in old {
        txn.remove(key.clone(), *revision);
        if let Some(counter) = name::counter_of(key) {
            txn.add(counter, -charge.cast_signed(), None);
        }
    }
}

/// The account in which a record is counted, by the record's key; for audits.
pub fn account_of(record: &Key) -> Option<Key> {
    name::counter_of(record)
}

/// Whether `key` is a counter of such records.
pub fn is_account(key: &Key) -> bool {
    key.as_bytes().starts_with(name::COUNTERS.as_bytes())
}

store::tables! {
    /// All tables of this crate.
    pub TABLES: record::IdempotencyRecord
}
