//! Keeps the secrets keyring of a control host's home as the store describes it.
//!
//! The store has only ids. A host that has missed a rotation fetches the keys from another control host, and deletes only the
//! keys that the store lists as dropped.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, ensure};
use pki::Role;
use proto::keys::v1::FetchSecretsKeysRequest;
use proto::keys::v1::process_keys_service_client::ProcessKeysServiceClient;
use rpc::{Health, Target};
use secrets::{INITIAL_KEY, Keyring, SecretsKeys};
use store::{Record, View};
use telemetry::{Cx, Ring};

use crate::home::Home;
use crate::process::membership::Membership;

/// How long a starting process waits for missing keys. Without them it still serves all requests that need no secret.
const START_WAIT_MAX: Duration = Duration::from_secs(5);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_LAST: Duration = Duration::from_secs(10);

/// Follows the store's record of the secrets keys.
pub struct KeyringFollower {
    home: Home,
    view: Arc<View>,
    ring: Arc<Ring>,
    membership: Membership,
    /// Why the keyring is not up to date.
    problem: Mutex<Option<String>>,
}

impl KeyringFollower {
    /// Follows the record for as long as the process runs. Returns when the keyring is up to date, or after a few seconds.
    pub async fn start(
        home: &Home,
        view: &Arc<View>,
        ring: &Arc<Ring>,
        membership: &Membership,
        health: &Health,
    ) -> Arc<KeyringFollower> {
        let follower = Arc::new(KeyringFollower {
            home: home.clone(),
            view: Arc::clone(view),
            ring: Arc::clone(ring),
            membership: membership.clone(),
            problem: Mutex::default(),
        });
        if home.holds_authority() {
            let reporter = Arc::clone(&follower);
            health.add_problem_source(telemetry::problems::ProblemKind::SecretsKeysOutdated, move || {
                reporter.problem.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
            });
            let _timed_out = ring.world().timeout(START_WAIT_MAX, follower.catch_up()).await;
            ring.world().spawn("secrets keys", Arc::clone(&follower).follow());
        }
        follower
    }

    async fn follow(self: Arc<Self>) {
        self.view.complete().await;
        loop {
            let seen = self.view.revision();
            self.catch_up().await;
            self.ring.world().sleep(PAUSE_FIRST).await;
            if let Ok(mut watch) = self.view.store().watch(&SecretsKeys::all(), seen).await {
                let _changed_or_ended = watch.next().await;
            }
        }
    }

    /// Completes when the keyring is up to date.
    async fn catch_up(&self) {
        let mut retry = throttle::Retry::new(PAUSE_FIRST, PAUSE_LAST);
        while let Err(error) = self.sync().await {
            tracing::debug!(error = format!("{error:#}"), "the secrets keyring is not up to date; retrying");
            retry.wait(self.ring.world()).await;
        }
    }

    /// Brings the keyring up to date.
    pub(super) async fn sync(&self) -> anyhow::Result<()> {
        let described = self.view.read(SecretsKeys::read).await??;
        let result = self.apply(&described).await;
        *self.problem.lock().unwrap_or_else(PoisonError::into_inner) =
            result.as_ref().err().map(|error| format!("{error:#}"));
        result
    }

    async fn apply(&self, described: &SecretsKeys) -> anyhow::Result<()> {
        if described.active.id == INITIAL_KEY && described.dropped.is_empty() {
            return Ok(());
        }
        let update = |added| self.home.update_secrets_keys(self.ring.world(), added, &described.dropped);
        let missing = |held: Vec<String>| -> Vec<String> {
            described.required().map(|key| key.id.clone()).filter(|id| !held.contains(id)).collect()
        };
        let mut lacking = missing(update(Keyring::default())?);
        let mut sources = self.sources().into_iter();
        while !lacking.is_empty()
            && let Some(source) = sources.next()
        {
            match self.fetch(&source).await {
                Ok(keyring) => lacking = missing(update(keyring)?),
                Err(error) => tracing::debug!(%source, error = format!("{error:#}"), "cannot fetch the secrets keys"),
            }
        }
        ensure!(
            lacking.is_empty(),
            "the secrets key {} is missing, so some credentials and encrypted volumes cannot be used: start a control \
             host that has it, or restore a newer copy of pki/",
            lacking.join(", ")
        );
        Ok(())
    }

    /// The other processes that may hold the keyring.
    fn sources(&self) -> Vec<Target> {
        let listed = [Role::Api, Role::Coordinator].into_iter().flat_map(|role| self.membership.directory.of(role));
        let others = listed.filter(|listing| listing.takes_calls() && listing.identity != self.membership.own);
        let mut targets: Vec<Target> = others.filter_map(|listing| listing.target()).collect();
        targets.sort();
        targets.dedup();
        targets
    }

    async fn fetch(&self, source: &Target) -> anyhow::Result<Keyring> {
        let world = self.ring.world();
        let peers = self.membership.connect_as_operator(world, &self.home)?;
        let channel = peers.channel(source, &Cx::root(&self.ring, None, world.now() + ANSWER_WAIT_MAX));
        let answer = ProcessKeysServiceClient::new(channel).fetch_secrets_keys(FetchSecretsKeysRequest {}).await;
        Keyring::parse(&answer.map_err(rpc::Error::from)?.into_inner().keyring).context("its keyring is invalid")
    }
}
