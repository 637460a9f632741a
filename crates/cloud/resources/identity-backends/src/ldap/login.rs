//! A login with a directory's password: search, then bind. A person without an enabled record is imported at once.

use std::collections::BTreeMap;
use std::sync::Weak;

use auth::UserId;
use identity::Identity;
use identity::directory::plan::Planner;
use identity::directory::{LdapSettings, Mirror, Snapshot};
use identity::login::{DirectoryLogin, DirectoryPassword, LoginError};
use identity::record::{Source, User};
use world::BoxFuture;

use super::directories::Directories;
use super::error::{LdapError, Refusal, ServerError};
use super::lookup::{Lookup, Verdict};
use super::person::Person;
use super::sync::may_lag;

/// The reference is weak, because [`Directories`] owns the identity that owns this hook.
pub(super) struct LoginHook(pub(super) Weak<Directories>);

impl DirectoryLogin for LoginHook {
    fn authenticate<'a>(
        &'a self,
        _: &'a Identity,
        request: DirectoryPassword<'a>,
    ) -> BoxFuture<'a, Result<UserId, LoginError>> {
        Box::pin(async move {
            let directories = self.0.upgrade().ok_or(LoginError::DirectoryUnavailable)?;
            let directory = directories.recall(request.domain);
            let _permit = directory.logins.enter().map_err(|_| LoginError::DirectoryUnavailable)?;
            match directories.log_in(&request).await {
                Ok(verdict) => verdict.map_err(|refusal| LoginError::Refused(refusal.reason())),
                Err(LdapError::Identity(error)) => Err(error.into()),
                Err(error) => {
                    // Any client can repeat this. The next pass reports the cause once.
                    tracing::debug!(domain = %request.domain, %error, "a login cannot use its LDAP directory");
                    Err(LoginError::DirectoryUnavailable)
                }
            }
        })
    }
}

impl Directories {
    async fn log_in(&self, request: &DirectoryPassword<'_>) -> Result<Verdict<UserId>, LdapError> {
        let mut mirror = Mirror::open(&self.identity, request.domain).await?;
        let settings = self.load_settings(&mirror)?;
        let directory = self.recall(request.domain);
        let mut failover = self.begin_failover(&settings);
        failover.prefer(&directory.status.lock().working_server);
        let domain = &mirror.domain;
        let attempt = failover.run(settings.timeout, |session| async move {
            let server = session.server.clone();
            Ok((server, verify(Lookup { session, domain }, request).await?))
        });
        let (server, verdict) = attempt.await?;
        directory.status.lock().working_server.clone_from(&server);
        let person = match verdict {
            Ok(person) => person,
            Err(refusal) => return Ok(Err(refusal)),
        };
        match self.identity.query(|reader| Ok(reader.get::<User>(&person.user.id)?)).await? {
            Some((user, _)) if user.source != Source::Directory => return Ok(Err(Refusal::LocalUser)),
            Some((user, _)) if user.enabled => {}
            Some(_) | None => self.import(&mut mirror, &settings, &person, server).await?,
        }
        Ok(Ok(person.user.id))
    }

    /// Stores `person` with its groups. They are searched only now, so that a wrong password costs the server little.
    async fn import(
        &self,
        mirror: &mut Mirror,
        settings: &LdapSettings,
        person: &Person,
        server: String,
    ) -> Result<(), LdapError> {
        let mut failover = self.begin_failover(settings);
        failover.prefer(&server);
        let domain = &mirror.domain;
        let groups = failover
            .run(settings.timeout, |session| async move { Lookup { session, domain }.find_groups(person).await });
        let groups = groups.await?.into_iter().map(|group| (group.id.clone(), group)).collect();
        let users = BTreeMap::from([(person.user.id.clone(), person.user.clone())]);
        let snapshot = Snapshot { server, modified: person.modified, shows_members: false, users, groups };
        let baseline = mirror.read_related(&snapshot).await?;
        let mut changes =
            Planner { domain: &domain.id, baseline: &baseline, snapshot: &snapshot, retained: None }.plan();
        if may_lag(mirror, settings, &snapshot) {
            changes.retain(|change| change.is_first_import(&baseline));
        }
        Ok(mirror.apply(&changes, None).await?)
    }
}

async fn verify(mut lookup: Lookup<'_>, request: &DirectoryPassword<'_>) -> Result<Verdict<Person>, ServerError> {
    let entries = lookup.find_entries(request.name).await?;
    match lookup.identify(&entries).await? {
        Ok(person) => Ok(lookup.admit(&person, Some(request.password)).await?.map(|()| person)),
        Err(refusal) => Ok(Err(refusal)),
    }
}
