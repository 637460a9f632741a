//! When passes run: periodically in every API process, soon after a change of the settings, and on request.
//!
//! This is polling, because the directories have no common way to announce a change. A cell without a directory does
//! not poll.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auth::DomainId;
use futures_util::FutureExt;
use futures_util::future::{AbortHandle, abortable};
use identity::directory::{ConfigWatch, LdapOptions, Mirror};
use identity::record::DomainConfig;
use world::Mono;

use super::directories::{Directories, Directory, FinishedPass};
use super::error::LdapError;
use super::login::LoginHook;
use super::report::{SyncMode, SyncReport};
use super::sync::Pass;

/// The pause after new settings. A set-up command requests its own pass meanwhile, which then reports the changes.
const FIRST_DELAY: Duration = Duration::from_secs(2);
/// Another pass is assumed to have ended when it has not committed for this long.
const QUIET_SPAN: Duration = Duration::from_secs(2);
/// How long a pass yields to the passes of other processes.
const YIELD_SPAN_MAX: Duration = Duration::from_secs(540);
/// The longest pause after a failed pass.
const RETRY_PAUSE: Duration = Duration::from_secs(20);

/// The periodic passes with one version of a domain's settings. Dropping it ends them.
struct Schedule {
    config: DomainConfig,
    task: AbortHandle,
}

impl Drop for Schedule {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Directories {
    /// Serves the logins of directory users, and synchronizes every directory from now on.
    pub fn start(self: &Arc<Self>) {
        self.identity.set_directory_login(Arc::new(LoginHook(Arc::downgrade(self))));
        self.world.spawn("ldap settings", Arc::clone(self).follow_settings());
    }

    async fn follow_settings(self: Arc<Self>) {
        let mut watch = ConfigWatch::new(&self.identity);
        let mut schedules = BTreeMap::<DomainId, Schedule>::new();
        loop {
            let configs = watch.wait().await;
            schedules.retain(|_, schedule| configs.contains(&schedule.config));
            for config in configs {
                schedules.entry(config.domain.clone()).or_insert_with(|| {
                    let (passes, task) = abortable(Arc::clone(&self).repeat_passes(config.clone()));
                    self.world.spawn("ldap synchronization", passes.map(drop));
                    Schedule { config, task }
                });
            }
            self.known.lock().retain(|domain, _| schedules.contains_key(domain));
        }
    }

    async fn repeat_passes(self: Arc<Self>, config: DomainConfig) {
        let options = LdapOptions::from_options(&config.options);
        let interval = options.parse_interval().unwrap_or(RETRY_PAUSE);
        let directory = self.recall(&config.domain);
        let configured = self.world.now();
        let mut pause: Option<Duration> = None;
        loop {
            let longest = pause.unwrap_or(FIRST_DELAY);
            // The jitter separates the processes.
            self.world.sleep(longest - longest * self.world.random_below(100) as u32 / 1000).await;
            let mut lagging_since = directory.lagging_since.lock().await;
            // A requested pass replaces the first periodic one.
            let is_fresh = |pass: &FinishedPass| pause.is_none() && pass.ended >= configured && pass.outcome.is_ok();
            let is_done = directory.status.lock().last_pass.as_ref().is_some_and(is_fresh);
            let succeeded = is_done
                || self.run_pass(&config.domain, &directory, &mut lagging_since, SyncMode::Guarded).await.is_ok();
            pause = Some(if succeeded { interval } else { interval.min(RETRY_PAUSE) });
        }
    }

    /// Runs a pass now. It continues if the caller stops waiting.
    pub async fn synchronize(self: &Arc<Self>, domain: &DomainId, mode: SyncMode) -> Result<SyncReport, LdapError> {
        // A domain without a directory must not appear in `status`.
        Mirror::open(&self.identity, domain).await?;
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let this = Arc::clone(self);
        let directory = self.recall(domain);
        let domain = domain.clone();
        self.world.spawn("requested ldap synchronization", async move {
            let mut lagging_since = directory.lagging_since.lock().await;
            let _caller_left = sender.send(this.run_pass(&domain, &directory, &mut lagging_since, mode).await);
        });
        receiver.await.unwrap_or(Err(LdapError::Superseded))
    }

    /// Runs a pass, again while it is superseded, and records its outcome.
    async fn run_pass(
        &self,
        domain: &DomainId,
        directory: &Directory,
        lagging_since: &mut BTreeMap<String, Mono>,
        mode: SyncMode,
    ) -> Result<SyncReport, LdapError> {
        let deadline = self.world.now() + YIELD_SPAN_MAX;
        let mut mirror = Mirror::open(&self.identity, domain).await?;
        directory.status.lock().domain_name.clone_from(&mirror.domain.name);
        loop {
            let started = self.world.now();
            let outcome = Box::pin(Pass { directories: self, mirror, lagging_since, mode }.run()).await;
            if outcome != Err(LdapError::Superseded) || self.world.now() >= deadline {
                record(directory, FinishedPass { started, ended: self.world.now(), outcome: outcome.clone() });
                return outcome;
            }
            mirror = self.open_when_quiet(domain, deadline).await?;
        }
    }

    async fn open_when_quiet(&self, domain: &DomainId, deadline: Mono) -> Result<Mirror, LdapError> {
        loop {
            let mirror = Mirror::open(&self.identity, domain).await?;
            self.world.sleep(QUIET_SPAN).await;
            if !mirror.is_superseded() || self.world.now() >= deadline {
                return Ok(mirror);
            }
        }
    }
}

/// Stores the outcome, and logs it unless it repeats the previous one.
fn record(directory: &Directory, pass: FinishedPass) {
    let mut status = directory.status.lock();
    let domain = status.domain_name.clone();
    let is_new = status.last_pass.as_ref().is_none_or(|last| last.outcome != pass.outcome);
    match &pass.outcome {
        Ok(SyncReport { server, users, groups, counts, problems, .. }) => {
            status.working_server.clone_from(server);
            if is_new || counts.total() > 0 {
                let took = pass.ended.since(pass.started);
                tracing::info!(
                    ?domain,
                    server,
                    users,
                    groups,
                    ?counts,
                    ?problems,
                    ?took,
                    "synchronized an LDAP directory"
                );
            }
        }
        Err(error) if is_new => tracing::warn!(?domain, %error, "cannot synchronize an LDAP directory"),
        Err(_) => {}
    }
    status.last_pass = Some(pass);
}
