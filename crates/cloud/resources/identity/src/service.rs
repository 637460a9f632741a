//! A process's handle on identity: the view, the store behind it, the password threads and the token cache.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use auth::ledger::Ledger;
use auth::{DomainId, UserId};
use config::{Settings, keys};
use parking_lot::Mutex;
use secrets::Vault;
use store::{CommitHook, Hookable, Reader, Record, Revision, Txn, View};
use world::{BoxFuture, Mono, World};

use crate::authorization::ExpiryCheck;
use crate::cache::Cache;
use crate::commit::{Committer, Decision, require_by_text};
use crate::error::Error;
use crate::key_clock::ClockHistory;
use crate::login_error::LoginError;
use crate::passcode_limiter::PasscodeLimiter;
use crate::password::Passwords;
use crate::record::{Epoch, Project};
use crate::region::RegionName;
use crate::signing::Signer;
use crate::verify::{VerifiedToken, Verifier};

/// Identity. Share it in an [`Arc`].
#[derive(Clone)]
pub struct Identity {
    pub(crate) world: World,
    pub(crate) view: Arc<View>,
    pub(crate) passwords: Passwords,
    pub(crate) cache: Arc<Cache<VerifiedToken>>,
    /// When the view was last synchronized with the store to verify a token.
    pub(crate) compared: Arc<Mutex<Option<Mono>>>,
    /// The newest revision that another process has reported while this one could not reach the store.
    pub(crate) known_revision: Arc<Mutex<Revision>>,
    /// Whether this process reaches neither the store nor enough peers to know that no right has changed.
    pub(crate) is_isolated: Arc<AtomicBool>,
    pub(crate) peer_revisions: Arc<OnceLock<PeerRevisions>>,
    pub(crate) clock_history: Arc<Mutex<ClockHistory>>,
    pub(crate) verifier: Verifier,
    pub(crate) settings: Arc<Settings>,
    pub(crate) changes: Committer,
    pub(crate) signer: Arc<Signer>,
    pub(crate) vault: Vault,
    pub(crate) passcode_limiter: Arc<PasscodeLimiter>,
    pub(crate) directory_login: Arc<OnceLock<Arc<dyn DirectoryLogin>>>,
    pub(crate) user_cleanups: &'static [UserCleanup],
    pub(crate) ledgers: &'static [&'static dyn Ledger],
    pub(crate) project_tables: &'static [&'static str],
    pub(crate) retain_project: ProjectHook,
}

/// Adds to the first commit of a project's deletion.
pub type ProjectHook = fn(&World, &Reader<'_>, &Project, &mut Txn);

/// Builds a transaction, of at most the given number of operations, that deletes some of another service's records for
/// a user; `None`: nothing is left. That service knows which counters to adjust.
pub type UserCleanup = fn(&Reader<'_>, &UserId, usize) -> Option<Txn>;

/// Returns the newest revision among the control processes, within a bounded time. `None`: the silent ones may have a quorum.
pub type PeerRevisions = Box<dyn Fn() -> BoxFuture<'static, Option<Revision>> + Send + Sync>;

/// Checks the passwords of a domain that has a directory. It runs outside the password threads, and bounds its own waits.
pub trait DirectoryLogin: Send + Sync {
    /// Binds as the user, stores it if it is new, and returns its id.
    fn authenticate<'a>(
        &'a self,
        identity: &'a Identity,
        request: DirectoryPassword<'a>,
    ) -> BoxFuture<'a, Result<UserId, LoginError>>;
}

/// A password for a directory to check.
#[derive(Clone, Copy)]
pub struct DirectoryPassword<'a> {
    /// The directory's domain.
    pub domain: &'a DomainId,
    /// The name as typed, or the stored one for a login by id.
    pub name: &'a str,
    /// It is never empty.
    pub password: &'a str,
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
        let changes = Committer::new(world, &view);
        let verifier = Verifier { world: world.clone(), settings: Arc::clone(settings), epoch: Epoch::key_of_rights() };
        let (world, cache, settings) = (world.clone(), Arc::new(Cache::new()), Arc::clone(settings));
        let (signer, compared, passcode_limiter, ledgers) = (Arc::new(signer), Arc::default(), Arc::default(), &[]);
        Arc::new(Identity {
            world,
            view,
            passwords,
            cache,
            compared,
            known_revision: Arc::default(),
            is_isolated: Arc::default(),
            peer_revisions: Arc::default(),
            clock_history: Arc::default(),
            verifier,
            settings,
            changes,
            signer,
            vault,
            passcode_limiter,
            directory_login: Arc::default(),
            user_cleanups,
            ledgers,
            project_tables: &[],
            retain_project: |_, _, _, _| (),
        })
    }

    /// Returns a copy that uses these quota ledgers.
    #[must_use]
    pub fn with_ledgers(&self, ledgers: &'static [&'static dyn Ledger]) -> Arc<Identity> {
        Arc::new(Identity { ledgers, ..self.clone() })
    }

    /// Returns a copy that deletes a project's records in these tables with it. Their keys are its id, or begin
    /// with it and a slash.
    #[must_use]
    pub fn with_project_tables(&self, project_tables: &'static [&'static str]) -> Arc<Identity> {
        Arc::new(Identity { project_tables, ..self.clone() })
    }

    /// Returns a copy that passes each project to `retain_project` before its deletion.
    #[must_use]
    pub fn with_project_retention(&self, retain_project: ProjectHook) -> Arc<Identity> {
        Arc::new(Identity { retain_project, ..self.clone() })
    }

    /// Sends the password logins of directories to `login`, in all copies. Only the first call has an effect.
    pub fn set_directory_login(&self, login: Arc<dyn DirectoryLogin>) {
        let _first_stays = self.directory_login.set(login);
    }

    /// Lets all copies distinguish a store that is down from one that only they cannot reach. Only the first call has an effect.
    pub fn set_peer_revisions(&self, peers: PeerRevisions) {
        let _first_stays = self.peer_revisions.set(peers);
    }

    /// Checks authorizations at the present time.
    pub(crate) fn expiry_check(&self) -> ExpiryCheck<'_> {
        ExpiryCheck { settings: &self.settings, now: self.world.time().latest() }
    }

    /// The lifetime of a new token, unless it is derived from one that expires sooner.
    pub(crate) fn token_span(&self) -> Duration {
        self.settings.get(&keys::TOKEN_SPAN)
    }

    /// The names of the roles that a domain manager may assign and revoke in the domain.
    pub fn managed_roles(&self) -> std::collections::BTreeSet<String> {
        crate::privilege::managed_roles(&self.settings)
    }

    /// The name of the cell's region.
    pub fn region(&self) -> RegionName {
        RegionName::read(&self.settings)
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
        self.query(|reader| Ok(require_by_text::<R>(reader, kind, id)?.0)).await
    }

    /// All records of a kind, in the order of their ids.
    pub async fn all<R: Record>(&self) -> Result<Vec<R>, Error> {
        self.query(|reader| {
            Ok(reader.all::<R>().map(|found| Ok(found?.0)).collect::<Result<_, store::DecodeError>>()?)
        })
        .await
    }

    /// As [`Committer::change`].
    pub(crate) async fn change<T: Send>(
        &self,
        decide: impl Fn(&Reader<'_>) -> Result<Decision<T>, Error> + Sync,
    ) -> Result<T, Error> {
        self.changes.change(decide).await
    }
}

impl Hookable for Identity {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Identity {
        Identity { changes: self.changes.with_commit_hook(commit_hook), ..self.clone() }
    }
}
