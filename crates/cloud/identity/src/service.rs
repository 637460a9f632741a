//! A process's handle on identity: the view, the store behind it, the password threads and the token cache.

use std::sync::Arc;
use std::time::Duration;

use config::{Settings, keys};
use parking_lot::Mutex;
use store::{CommitHook, Hookable, Key, KeyRange, Reader, Record, Txn, View, Writer};
use world::{Mono, World};

use crate::cache::Cache;
use crate::error::Error;
use crate::index::{TRUST_ENDS, TRUSTS, TrustTerm};
use crate::login::lockout::PasscodeLimiter;
use crate::password::Passwords;
use crate::record::{Epoch, RevokedToken};
use crate::signing::Signer;
use crate::verify::{VerifiedToken, expired_cutoff};
use auth::UserId;
use auth::ledger::Ledger;
use secrets::Vault;

/// The maximum token lifetime under any configuration. Retired signing keys are retained this long.
pub const TOKEN_SPAN_MAX: Duration = Duration::from_secs(3600 * keys::TOKEN_HOURS_MAX);
/// Maximum records of expired tokens and trusts that each commit also deletes.
const SWEPT_PER_COMMIT: usize = 8;
/// Maximum operations per change, leaving space for the sweep and the epoch.
pub(crate) const CHANGE_OPERATIONS_MAX: usize = 80;

/// Identity. Share it in an [`Arc`].
#[derive(Clone)]
pub struct Identity {
    pub(crate) world: World,
    pub(crate) view: Arc<View>,
    pub(crate) passwords: Passwords,
    pub(crate) cache: Arc<Cache<VerifiedToken>>,
    /// When the view was last synchronized with the store to verify a token.
    pub(crate) compared: Arc<Mutex<Option<Mono>>>,
    pub(crate) epoch: Key,
    pub(crate) settings: Arc<Settings>,
    pub(crate) changes: Committer,
    pub(crate) signer: Arc<Signer>,
    pub(crate) vault: Vault,
    pub(crate) passcode_limiter: Arc<PasscodeLimiter>,
    pub(crate) user_cleanups: &'static [UserCleanup],
    pub(crate) ledgers: &'static [&'static dyn Ledger],
}

/// Builds a transaction, of at most the given number of operations, that deletes some of another service's records for
/// a user; `None`: nothing is left. That service knows which counters to adjust.
pub type UserCleanup = fn(&Reader<'_>, &UserId, usize) -> Option<Txn>;

/// Decides on the newest state and commits. It has everything that a change needs, without the login state.
#[derive(Clone)]
pub(crate) struct Committer {
    world: World,
    view: Writer,
    epoch: Key,
    /// Whether each change also deletes records of expired tokens.
    sweeps: bool,
}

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

impl Identity {
    /// Creates identity over `view`, whose indexes must include [`crate::indexes`]. Its keys are in memory only.
    pub fn new(world: &World, view: Arc<View>, passwords: Passwords) -> Arc<Identity> {
        let (signer, vault) = (Signer::in_memory(world), Vault::in_memory(world));
        Identity::with(world, view, passwords, (signer, vault), &[], &Settings::defaults())
    }

    /// Like [`Identity::new`], with a given signer and vault, cleanup hooks for deleted users, and token and password
    /// settings.
    pub fn with(
        world: &World,
        view: Arc<View>,
        passwords: Passwords,
        (signer, vault): (Signer, Vault),
        user_cleanups: &'static [UserCleanup],
        settings: &Arc<Settings>,
    ) -> Arc<Identity> {
        let (changes, epoch) = (Committer::new(world, &view), Epoch::key_of_rights());
        let (world, cache, settings) = (world.clone(), Arc::new(Cache::new()), Arc::clone(settings));
        let (signer, compared, passcode_limiter, ledgers) = (Arc::new(signer), Arc::default(), Arc::default(), &[]);
        Arc::new(Identity {
            world,
            view,
            passwords,
            cache,
            compared,
            epoch,
            settings,
            changes,
            signer,
            vault,
            passcode_limiter,
            user_cleanups,
            ledgers,
        })
    }

    /// Returns a copy that uses these quota ledgers.
    #[must_use]
    pub fn with_ledgers(&self, ledgers: &'static [&'static dyn Ledger]) -> Arc<Identity> {
        Arc::new(Identity { ledgers, ..self.clone() })
    }

    /// The lifetime of a new token, unless it is derived from one that expires sooner.
    pub(crate) fn token_span(&self) -> Duration {
        self.settings.get(&keys::TOKEN_SPAN)
    }

    /// The world that this runs in.
    pub fn world(&self) -> &World {
        &self.world
    }

    /// Runs a query on the newest state.
    pub async fn query<T>(&self, query: impl Fn(&Reader<'_>) -> Result<T, Error>) -> Result<T, Error> {
        self.view.read(query).await?
    }

    /// The record with this id.
    pub async fn get<R: Record>(&self, kind: &'static str, id: &str) -> Result<R, Error> {
        self.query(|reader| Ok(require::<R>(reader, kind, &id)?.0)).await
    }

    /// All records of a kind, in the order of their ids.
    pub async fn all<R: Record>(&self) -> Result<Vec<R>, Error> {
        self.query(|reader| {
            Ok(reader.all::<R>().map(|found| Ok(found?.0)).collect::<Result<_, store::DecodeError>>()?)
        })
        .await
    }

    /// As [`Committer::change`].
    pub(crate) async fn change<T>(
        &self,
        decide: impl Fn(&Reader<'_>) -> Result<Decision<T>, Error>,
    ) -> Result<T, Error> {
        self.changes.change(decide).await
    }
}

impl Hookable for Identity {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Identity {
        let changes = Committer { view: self.changes.view.with_commit_hook(commit_hook), ..self.changes.clone() };
        Identity { changes, ..self.clone() }
    }
}

impl Committer {
    pub(crate) fn new(world: &World, view: &Arc<View>) -> Committer {
        Committer { world: world.clone(), view: Writer::new(view), epoch: Epoch::key_of_rights(), sweeps: true }
    }

    /// For processes that may not be API processes. It does not sweep, because a store with per-role permissions lets
    /// only API processes write revoked tokens.
    pub(crate) fn without_sweep(world: &World, view: &Arc<View>) -> Committer {
        Committer { sweeps: false, ..Committer::new(world, view) }
    }

    /// Decides on the newest state and commits, retrying on conflict. On return, this process's view shows the change.
    pub(crate) async fn change<T>(
        &self,
        decide: impl Fn(&Reader<'_>) -> Result<Decision<T>, Error>,
    ) -> Result<T, Error> {
        let expired = if self.sweeps { self.expired_keys() } else { Vec::new() };
        let decided = self.view.decide(|reader, txn| {
            let Decision { txn: planned, outcome, reason } = decide(reader)?;
            *txn = planned;
            if !txn.ops.is_empty() {
                if let Some(reason) = reason {
                    txn.put(self.epoch.clone(), Epoch { reason: reason.to_owned() }.encode());
                }
                for key in &expired {
                    if txn.ops.iter().all(|op| op.key() != key) {
                        txn.delete(key.clone());
                    }
                }
            }
            Ok::<_, Error>(outcome)
        });
        let decided = decided.await?;
        if let Some(revision) = decided.revision {
            // The change is committed even if the view lags.
            let _late = self.view.reach(revision).await;
        }
        Ok(decided.value)
    }

    /// Some records of tokens and trusts that expired so long ago that no service may validate them any more. They are
    /// deleted with the next change.
    fn expired_keys(&self) -> Vec<Key> {
        let then = expired_cutoff(self.world.wall());
        let end = RevokedToken::key_of(&format_args!("{:010}", then.as_secs()));
        let tokens = KeyRange { start: RevokedToken::all().start, end: Some(end) };
        self.view.peek(|reader| {
            let trusts = reader.terms_under(TRUSTS, TRUST_ENDS, (None, Some(&TrustTerm::End(then).text())));
            let tokens = reader.range(tokens).map(|(key, _)| key);
            tokens.chain(trusts.map(|(_, key)| key)).take(SWEPT_PER_COMMIT).cloned().collect()
        })
    }
}

/// The record with this id, or a not-found error.
pub(crate) fn require<R: Record>(
    reader: &Reader<'_>,
    kind: &'static str,
    id: &impl std::fmt::Display,
) -> Result<(R, store::Revision), Error> {
    reader.get::<R>(id)?.ok_or_else(|| Error::not_found(kind, id))
}
