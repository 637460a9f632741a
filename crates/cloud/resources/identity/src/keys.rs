//! The cell's token keys: public keys, their owners, and rotation.
//!
//! Every process that issues tokens has its own signing key ([`crate::signing`]) and publishes the public key here.
//! Every process verifies with all published keys from its own view, and checks the store before it rejects a token
//! with an unknown key. Rotation retires the published keys: a signer notices this in the state that a login reads, and
//! generates a new key. A retired key is retained until its last possible token has expired, so rotation invalidates no
//! token.
//!
//! Deliberately absent: a rotation schedule, and private seeds. An operator or an operator's timer rotates; nothing
//! stored here can sign.

use std::sync::Arc;
use std::time::Duration;

use store::{DecodeError, Reader, Record, Txn, View};
use world::{TimeBounds, Wall, World};

use crate::commit::{Committer, Decision};
use crate::error::Error;
use crate::key_clock::{self, ClockHistory, RESOLUTION, SetChange, is_in_future};
use crate::record::{KeyClock, TokenKey};
use crate::signing::SigningKey;
use crate::token::TOKEN_SPAN_MAX;

/// Maximum number of keys, so that one commit can delete them all. Rotations that would exceed it are rejected.
const KEYS_MAX: usize = 64;
/// How long a retired key is retained. Its last token may be dated a little after the recorded time.
pub(crate) const RETENTION: Duration = TOKEN_SPAN_MAX.saturating_add(RESOLUTION);

/// The result of a rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RotationResult {
    /// Retired keys whose tokens are still valid.
    pub retained: usize,
    /// Removed keys, whose tokens are all invalid.
    pub removed: usize,
}

/// Retires every key, so that each process generates a new one at its next login, and removes keys whose tokens have
/// all expired. With `void_tokens` it removes all keys, which invalidates every issued token.
pub async fn rotate(world: &World, view: &Arc<View>, void_tokens: bool) -> Result<RotationResult, Error> {
    Committer::without_sweep(world, view)
        .change(|reader| {
            let mut set = KeySet::read(reader, world.time())?;
            let signing = if void_tokens { 0 } else { set.keys.iter().filter(|key| key.retired.is_none()).count() };
            let removed = if void_tokens { set.remove(|_| true) } else { set.remove_expired(signing) };
            let retained = set.keys.len();
            // Each process that signs will publish one more.
            if retained + signing > KEYS_MAX {
                return Err(Error::Invalid(format!(
                    "{retained} keys were created within one token lifetime already; wait, or void the tokens"
                )));
            }
            set.retire(|_| true);
            Decision::rights("token keys were rotated", set.txn(), RotationResult { retained, removed })
        })
        .await
}

/// Removes the keys published by `owner` (a process, as role/name), which invalidates its tokens. For processes removed
/// from the cell. Idempotent.
pub async fn forget(world: &World, view: &Arc<View>, owner: &str) -> Result<(), Error> {
    Committer::without_sweep(world, view)
        .change(|reader| {
            let mut set = KeySet::read(reader, world.time())?;
            if set.remove(|key| key.owner == owner) == 0 {
                return Decision::nothing(());
            }
            Decision::rights("the keys of a process were removed", set.txn(), ())
        })
        .await
}

/// Publishes the unused `key`, after which `owner` may sign with it. The owner's previous keys are left to rotation: a
/// process misconfigured with the same name may still use one, and the two must not evict each other's keys.
pub(crate) async fn publish(changes: &Committer, world: &World, key: &SigningKey, owner: &str) -> Result<(), Error> {
    let public = key.public();
    changes
        .change(|reader| {
            if let Some((existing, _)) = reader.get::<TokenKey>(&hex::encode(key.id))? {
                // The key exists if an earlier attempt committed but its reply was lost.
                let other = || Error::Signing("two keys have the same random id; try again".to_owned());
                return if existing.public == public { Decision::nothing(()) } else { Err(other()) };
            }
            let mut set = KeySet::read(reader, world.time())?;
            set.remove_expired(1);
            if set.keys.len() >= KEYS_MAX {
                // A clock that keeps jumping uses up keys. Logins matter more than the tokens of one retired key.
                let retired = set.keys.iter().filter(|old| old.retired.is_some());
                let oldest =
                    retired.min_by_key(|old| (old.owner != owner, old.retired.map(Wall::sort_key))).map(|old| old.id);
                set.remove(|old| Some(old.id) == oldest);
            }
            if set.keys.len() >= KEYS_MAX {
                return Err(Error::Signing(format!(
                    "there are {KEYS_MAX} keys already: rotate them, and void the tokens"
                )));
            }
            let owner = owner.to_owned();
            let record = TokenKey { id: key.id, public, owner, created: set.time.latest(), retired: None };
            *set.record.clock(&record) = KeyClock { signed: set.time.latest(), reached: set.time.earliest() };
            let reason = set.epoch_reason();
            let mut txn = set.txn();
            txn.create(record.key(), record.encode());
            Ok(Decision { txn, outcome: (), reason })
        })
        .await
}

/// Strips the private seeds that an earlier release stored, in one commit. Their tokens stay valid, and the keys are
/// retired.
pub(crate) async fn strip_seeds(changes: &Committer, world: &World) -> Result<(), Error> {
    changes
        .change(|reader| {
            let mut set = KeySet::read(reader, world.time())?;
            let seeded = |(_, entry): (_, &store::Entry)| entry.record().is_some_and(|bytes| TokenKey::has_seed(bytes));
            if !reader.range(TokenKey::all()).any(seeded) {
                return Decision::nothing(());
            }
            // Retiring rewrites the record without its seed.
            set.retire(|key| key.owner.is_empty());
            Decision::plain(set.txn(), ())
        })
        .await
}

/// The change that stores the `history` of `owner`, and retires its keys that are ahead of `time`. Its outcome is the
/// step back that it stores.
pub(crate) fn plan_clock(
    reader: &Reader<'_>,
    owner: &str,
    history: &ClockHistory,
    time: TimeBounds,
) -> Result<Decision<Option<Wall>>, Error> {
    let mut set = KeySet::read(reader, time)?;
    let now = time.latest();
    let mut has_signed = false;
    if let Some(last_use) = history.last_use
        && let Some(key) = set.keys.iter().find(|key| key.id == last_use.key)
        && is_in_future(last_use.at, set.record.clock(key).signed)
    {
        set.record.clock(key).signed = last_use.at;
        has_signed = true;
    }
    for key in &mut set.keys {
        // Either time may be the wrong one, so tokens that have expired by one of them end, whichever key signed them.
        if let Some(from) = history.set_back_from {
            set.record.advance(key, from);
        }
        if key.owner != owner {
            continue;
        }
        if has_signed {
            set.record.advance(key, time.earliest());
        }
        let is_ahead = match key.retired {
            Some(retired) => is_in_future(retired, now),
            None => set.record.clock(key).is_ahead_of(now),
        };
        if is_ahead {
            key.retired = Some(now);
            set.txn.put(key.key(), key.encode());
        }
    }
    let reason = set.epoch_reason().or(history.set_back_from.map(|_| "the clock was set back"));
    if reason.is_none() && !has_signed {
        return Decision::nothing(None);
    }
    Ok(Decision { txn: set.txn(), outcome: history.set_back_from, reason })
}

/// A key that has signed or was retired in the future.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FutureKey {
    id: [u8; 4],
    /// That time, in microseconds.
    micros: u64,
}

/// The keys of any owner that are dated after `time`.
pub(crate) fn find_future(reader: &Reader<'_>, time: TimeBounds) -> Result<Vec<FutureKey>, DecodeError> {
    let mut future = Vec::new();
    for found in reader.all::<TokenKey>() {
        let (key, _) = found?;
        let dated = key.retired.unwrap_or(key_clock::read(reader, key.id)?.signed);
        if is_in_future(dated, time.latest()) {
            future.push(FutureKey { id: key.id, micros: dated.as_micros() });
        }
    }
    Ok(future)
}

/// The change that removes those of the `overdue` keys that have not signed since.
pub(crate) fn plan_future_removal(
    reader: &Reader<'_>,
    overdue: &[FutureKey],
    time: TimeBounds,
) -> Result<Decision<()>, Error> {
    let mut unchanged = find_future(reader, time)?;
    unchanged.retain(|key| overdue.contains(key));
    let mut set = KeySet::read(reader, time)?;
    if set.remove(|key| unchanged.iter().any(|future| future.id == key.id)) == 0 {
        return Decision::nothing(());
    }
    Decision::rights("token keys from the future were removed", set.txn(), ())
}

/// Whether a login that reads this state may sign with `key`.
pub(crate) fn signs(reader: &Reader<'_>, key: &SigningKey) -> Result<bool, DecodeError> {
    let published = reader.get::<TokenKey>(&hex::encode(key.id))?;
    Ok(published.is_some_and(|(published, _)| published.public == key.public() && published.retired.is_none()))
}

/// As [`signs`], for a process whose time is `now`.
pub(crate) fn signs_at(reader: &Reader<'_>, key: &SigningKey, now: Wall) -> Result<bool, DecodeError> {
    Ok(signs(reader, key)? && !key_clock::read(reader, key.id)?.is_ahead_of(now))
}

/// Whether all tokens that `key` can have signed have expired.
pub(crate) fn is_expired(key: &TokenKey, now: Wall) -> bool {
    key.retired.is_some_and(|retired| (retired + RETENTION).is_before(now))
}

/// All keys of one state, with the pending changes to them.
struct KeySet {
    /// The keys that remain.
    keys: Vec<TokenKey>,
    /// Its precondition covers all keys, so each of them takes one operation, and all fit into one commit.
    record: SetChange,
    time: TimeBounds,
    txn: Txn,
}

impl KeySet {
    fn read(reader: &Reader<'_>, time: TimeBounds) -> Result<KeySet, DecodeError> {
        let keys = reader.all::<TokenKey>().map(|found| found.map(|(key, _)| key)).collect::<Result<_, _>>()?;
        Ok(KeySet { keys, record: SetChange::read(reader)?, time, txn: Txn::new() })
    }

    /// Removes the matching keys and returns their number.
    fn remove(&mut self, which: impl Fn(&TokenKey) -> bool) -> usize {
        let (removed, keys): (Vec<_>, Vec<_>) = self.keys.drain(..).partition(which);
        self.keys = keys;
        for key in &removed {
            self.record.set.clocks.remove(&key.id);
            self.txn.delete(key.key());
        }
        removed.len()
    }

    /// Removes the keys whose tokens have expired, and returns their number. An unconfirmed time counts only if
    /// `needed` more keys would not fit otherwise, so that rotations continue after a long shutdown.
    fn remove_expired(&mut self, needed: usize) -> usize {
        let time = self.time;
        let removed = self.remove(|key| is_expired(key, time.earliest()));
        let is_full = self.keys.len() + needed > KEYS_MAX;
        removed + self.remove(|key| is_full && is_expired(key, time.latest()))
    }

    /// Retires the matching keys.
    fn retire(&mut self, which: impl Fn(&TokenKey) -> bool) {
        for key in self.keys.iter_mut().filter(|key| key.retired.is_none() && which(key)) {
            // This clock may be behind that of the key's owner.
            key.retired = Some(self.time.latest().later(key.created).later(self.record.clock(key).signed));
            self.txn.put(key.key(), key.encode());
        }
    }

    /// The reason to verify cached tokens again, if a key was removed or retired.
    fn epoch_reason(&self) -> Option<&'static str> {
        (!self.txn.ops.is_empty()).then_some("token keys have ended")
    }

    fn txn(mut self) -> Txn {
        self.record.write(&mut self.txn);
        self.txn
    }
}

#[cfg(test)]
mod tests {
    use store::CommitError;

    use super::*;

    #[tokio::test]
    async fn concurrent_key_changes_conflict() {
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
        let store: Arc<dyn store::Store> = Arc::new(store::memory::open(&world));
        let view = View::open(&world, Arc::clone(&store), crate::indexes()).await.unwrap();
        // A rotation that voids tokens decides on the state before another process publishes, and must not miss its key.
        let read = || view.try_complete().unwrap().peek(|reader| KeySet::read(reader, world.time()).unwrap().txn());
        for _ in 0..2 {
            let (rotation, publication) = (read(), read());
            let revision = store.commit(publication).await.unwrap();
            let late = store.commit(rotation).await;
            assert!(matches!(late, Err(CommitError::Conflict { .. })), "{late:?}");
            view.reach(revision).await.unwrap();
        }
    }
}
