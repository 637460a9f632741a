//! Commits identity's changes. Each also advances the rights epoch if needed, and deletes some expired records.

use std::sync::Arc;

use parking_lot::Mutex;
use planted::Bug;
use store::{CommitHook, Hookable, Key, KeyRange, Reader, Record, Txn, View, Writer};
use world::{BoxFuture, Wall, World};

use crate::error::Error;
use crate::index::{TRUST_ENDS, TRUSTS, TrustTerm};
use crate::key_clock::{self, SWEEP_DELAY};
use crate::operator_guard::Requester;
use crate::record::{Epoch, RevokedToken, TokenKeySet};

/// Maximum records of expired tokens and trusts that each commit also deletes.
const SWEPT_PER_COMMIT: usize = 6;
/// The oldest records among which those are drawn, so that concurrent commits delete different ones.
const SWEEP_CANDIDATES: usize = 256;

/// Maximum operations per change, leaving space for the sweep and the epoch.
pub(crate) const CHANGE_OPERATIONS_MAX: usize = 80;

/// A change decided on one state: the transaction to commit, and the value to return afterwards.
pub(crate) struct Decision<T> {
    pub(crate) txn: Txn,
    pub(crate) outcome: T,
    /// Set if rights or names may change, which invalidates cached verifications.
    pub(crate) reason: Option<&'static str>,
}

impl<T> Decision<T> {
    /// Commits `txn`, which changes no rights or names.
    pub(crate) fn plain(txn: Txn, outcome: T) -> Result<Decision<T>, Error> {
        Ok(Decision { txn, outcome, reason: None })
    }

    /// Commits `txn`, which changes rights or names.
    pub(crate) fn rights(reason: &'static str, txn: Txn, outcome: T) -> Result<Decision<T>, Error> {
        Ok(Decision { txn, outcome, reason: Some(reason) })
    }

    /// Nothing is to be done.
    pub(crate) fn nothing(outcome: T) -> Result<Decision<T>, Error> {
        Ok(Decision { txn: Txn::new(), outcome, reason: None })
    }
}

type Plan<'a> = dyn Fn(&Reader<'_>) -> Result<Decision<()>, Error> + Sync + 'a;

/// Decides on the newest state and commits. It has everything that a change needs, without the login state.
#[derive(Clone)]
pub(crate) struct Committer {
    world: World,
    view: Writer,
    epoch: Key,
    /// Whether each change also deletes records of expired tokens.
    sweeps: bool,
    /// Whether a change of rights advances the epoch.
    advances_epoch: bool,
}

impl Committer {
    pub(crate) fn new(world: &World, view: &Arc<View>) -> Committer {
        Committer {
            world: world.clone(),
            view: Writer::new(view),
            epoch: Epoch::key_of_rights(),
            sweeps: true,
            advances_epoch: true,
        }
    }

    /// For processes that may not be API processes. It does not sweep, because a store with per-role permissions lets
    /// only API processes write revoked tokens.
    pub(crate) fn without_sweep(world: &World, view: &Arc<View>) -> Committer {
        Committer { sweeps: false, ..Committer::new(world, view) }
    }

    /// For changes that affect no valid token, although they remove rights.
    pub(crate) fn without_epoch(self) -> Committer {
        Committer { advances_epoch: false, ..self }
    }

    /// Decides on the newest state and commits, retrying on conflict. On return, this process's view shows the change.
    pub(crate) async fn change<T: Send>(
        &self,
        decide: impl Fn(&Reader<'_>) -> Result<Decision<T>, Error> + Sync,
    ) -> Result<T, Error> {
        let last = Mutex::new(None);
        let plan = |reader: &Reader<'_>| {
            let Decision { txn, outcome, reason } = decide(reader)?;
            *last.lock() = Some(outcome);
            Ok(Decision { txn, outcome: (), reason })
        };
        self.commit_boxed(&plan).await?;
        Ok(last.into_inner().expect("a commit follows a decision"))
    }

    /// Boxed and not generic, so that it is compiled once and not into each operation.
    fn commit_boxed<'a>(&'a self, decide: &'a Plan<'a>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.commit(decide))
    }

    async fn commit(&self, decide: &Plan<'_>) -> Result<(), Error> {
        let expired = if self.sweeps { self.find_expired() } else { ExpiredRecords::default() };
        let requester = Requester::find_restricted();
        let decided = self.view.decide(|reader, txn| {
            let Decision { txn: planned, outcome: (), reason } = decide(reader)?;
            if let Some(requester) = &requester {
                requester.check_change(reader, &planned)?;
            }
            *txn = planned;
            let reason = reason.filter(|_| self.advances_epoch);
            if !txn.ops.is_empty() {
                let has_ended_tokens = expired.delete(reader, txn)?;
                if let Some(reason) = reason.or(has_ended_tokens.then_some("tokens have expired")) {
                    txn.put(self.epoch.clone(), Epoch { reason: reason.to_owned() }.encode());
                }
                // A delayed commit could otherwise restore the role that its sender has lost meanwhile.
                store::request::add_preconditions(reader, txn);
            }
            Ok::<_, Error>(())
        });
        if let Some(revision) = decided.await?.revision {
            // The change is committed even if the view lags.
            let _late = self.view.reach(revision).await;
        }
        Ok(())
    }

    /// Some records of tokens and trusts that expired so long ago that no service may validate them any more. They are
    /// deleted with the next change.
    fn find_expired(&self) -> ExpiredRecords {
        let time = self.world.time();
        let now = if planted::is(Bug::SweepRevocationsByWallClock) { time.wall() } else { time.earliest() };
        let then = now.before(SWEEP_DELAY);
        let end = RevokedToken::key_of_text(&format_args!("{:010}", then.as_secs()));
        let tokens = KeyRange { start: RevokedToken::all().start, end: Some(end) };
        // During the load, they are left to a later change.
        let Ok(view) = self.view.try_complete() else { return ExpiredRecords::default() };
        view.peek(|reader| {
            let tokens = reader.range(tokens).filter_map(|(_, entry)| RevokedToken::decode_entry(entry).ok());
            let tokens: Vec<_> = tokens.map(|(token, _)| token).take(SWEEP_CANDIDATES).collect();
            let trusts = reader.terms_under(TRUSTS, TRUST_ENDS, (None, Some(&TrustTerm::End(then).text())));
            let keys = tokens.iter().map(RevokedToken::key).chain(trusts.map(|(_, key)| key.clone()));
            ExpiredRecords {
                keys: keys.take(SWEEP_CANDIDATES).collect(),
                last_expiry: tokens.iter().map(|token| token.expires).reduce(Wall::later),
            }
        })
    }
}

/// The revocations and trusts that a commit may also delete.
#[derive(Default)]
struct ExpiredRecords {
    keys: Vec<Key>,
    /// The latest expiry of the revoked tokens.
    last_expiry: Option<Wall>,
}

impl ExpiredRecords {
    /// Adds the deletions to `txn`. Returns whether it then ends tokens too.
    fn delete(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<bool, Error> {
        let writes = |txn: &Txn, key: &Key| txn.ops.iter().any(|op| op.key() == key);
        // A transaction writes a key only once, so a change of token keys leaves the sweep to the next commit.
        if self.keys.is_empty() || writes(txn, &TokenKeySet::key_of(TokenKeySet::ID)) {
            return Ok(false);
        }
        let Some(first) = txn.ops.first() else { return Ok(false) };
        let drawn = store::limit::draw_surplus(self.keys.clone(), first.key(), SWEPT_PER_COMMIT);
        for key in drawn {
            if !writes(txn, &key) {
                txn.delete(key);
            }
        }
        // Even a confirmed time can be wrong, so the tokens must stay invalid without their revocations.
        match self.last_expiry.filter(|_| !planted::is(Bug::SweepRevocationsByWallClock)) {
            Some(expires) => Ok(key_clock::finalize_expiry(reader, txn, expires)?),
            None => Ok(false),
        }
    }
}

/// The record with this id, or a not-found error.
pub(crate) fn require<R: Record>(
    reader: &Reader<'_>,
    kind: &'static str,
    id: &R::Id,
) -> Result<(R, store::Revision), Error> {
    reader.get::<R>(id)?.ok_or_else(|| Error::not_found(kind, id))
}

/// [`require`] for an id as a request gives it.
pub(crate) fn require_by_text<R: Record>(
    reader: &Reader<'_>,
    kind: &'static str,
    id: &str,
) -> Result<(R, store::Revision), Error> {
    reader.get_by_text::<R>(id)?.ok_or_else(|| Error::not_found(kind, id))
}

impl Hookable for Committer {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Committer {
        Committer { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}
