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

use store::{DecodeError, Reader, Record, Revision, Txn, View};
use world::{Wall, World};

use crate::commit::{Committer, Decision};
use crate::error::Error;
use crate::record::{TokenKey, TokenKeySet};
use crate::signing::SigningKey;
use crate::token::TOKEN_SPAN_MAX;

/// Maximum number of keys, so that one commit can delete them all. Rotations that would exceed it are rejected.
const KEYS_MAX: usize = 64;
/// The tolerated clock skew between processes: a key outlives its tokens by this much.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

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
            let mut set = KeySet::read(reader, world.wall())?;
            let removed = set.remove(|key, now| void_tokens || is_expired(key, now));
            let (retained, signing) =
                (set.keys.len(), set.keys.iter().filter(|(key, _)| key.retired.is_none()).count());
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
            let mut set = KeySet::read(reader, world.wall())?;
            if set.remove(|key, _| key.owner == owner) == 0 {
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
            let mut set = KeySet::read(reader, world.wall())?;
            set.remove(is_expired);
            if set.keys.len() >= KEYS_MAX {
                return Err(Error::Signing(format!(
                    "there are {KEYS_MAX} keys already: rotate them, and void the tokens"
                )));
            }
            let owner = owner.to_owned();
            let record = TokenKey { id: key.id, public, owner, created: set.latest, retired: None };
            let mut txn = set.txn();
            txn.create(record.key(), record.encode());
            Decision::plain(txn, ())
        })
        .await
}

/// Strips the private seeds that an earlier release stored, in one commit. Their tokens stay valid, and the keys are
/// retired.
pub(crate) async fn strip_seeds(changes: &Committer, world: &World) -> Result<(), Error> {
    changes
        .change(|reader| {
            let mut set = KeySet::read(reader, world.wall())?;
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

/// Whether a login that reads this state may sign with `key`.
pub(crate) fn signs(reader: &Reader<'_>, key: &SigningKey) -> Result<bool, DecodeError> {
    let published = reader.get::<TokenKey>(&hex::encode(key.id))?;
    Ok(published.is_some_and(|(published, _)| published.public == key.public() && published.retired.is_none()))
}

/// Whether all tokens that `key` can have signed have expired.
pub(crate) fn is_expired(key: &TokenKey, now: Wall) -> bool {
    key.retired.is_some_and(|retired| retired + TOKEN_SPAN_MAX + CLOCK_SKEW < now)
}

/// All keys of one state, with the pending changes to them.
struct KeySet {
    /// The keys that remain.
    keys: Vec<(TokenKey, Revision)>,
    now: Wall,
    /// The current time, but no earlier than any recorded time: the wall clock may have been set back.
    latest: Wall,
    txn: Txn,
}

impl KeySet {
    fn read(reader: &Reader<'_>, now: Wall) -> Result<KeySet, DecodeError> {
        let keys = reader.all::<TokenKey>().collect::<Result<Vec<_>, _>>()?;
        let times = keys.iter().map(|(key, _)| key.retired.unwrap_or(key.created));
        let latest = times.fold(now, Wall::max);
        let mut txn = Txn::new();
        match reader.get::<TokenKeySet>(TokenKeySet::ID)? {
            Some((set, revision)) => {
                txn.replace(set.key(), revision, TokenKeySet { changes: set.changes + 1 }.encode());
            }
            None => {
                let first = TokenKeySet { changes: 1 };
                txn.create(first.key(), first.encode());
            }
        }
        Ok(KeySet { keys, now, latest, txn })
    }

    /// Removes the matching keys and returns their number.
    fn remove(&mut self, which: impl Fn(&TokenKey, Wall) -> bool) -> usize {
        let (removed, keys): (Vec<_>, Vec<_>) = self.keys.drain(..).partition(|(key, _)| which(key, self.now));
        self.keys = keys;
        for (key, revision) in &removed {
            self.txn.remove(key.key(), *revision);
        }
        removed.len()
    }

    /// Retires the matching keys.
    fn retire(&mut self, which: impl Fn(&TokenKey) -> bool) {
        for (key, revision) in self.keys.iter_mut().filter(|(key, _)| key.retired.is_none() && which(key)) {
            key.retired = Some(self.latest);
            self.txn.replace(key.key(), *revision, key.encode());
        }
    }

    fn txn(self) -> Txn {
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
        let read = || view.peek(|reader| KeySet::read(reader, world.wall()).unwrap().txn());
        for _ in 0..2 {
            let (rotation, publication) = (read(), read());
            let revision = store.commit(publication).await.unwrap();
            let late = store.commit(rotation).await;
            assert!(matches!(late, Err(CommitError::Conflict { .. })), "{late:?}");
            view.reach(revision).await.unwrap();
        }
    }
}
