//! Users.

use auth::{DomainId, ProjectId, UserId};
use store::{Key, KeyRange, Reader, Record, Txn};

use super::passwords::SetBy;
use super::{claim, depend_on, federated_ids, rename, set};
use crate::check;
use crate::commit::{CHANGE_OPERATIONS_MAX, Decision, require_by_text};
use crate::error::Error;
use crate::external::has_directory;
use crate::index::{CREDENTIALS_BY_USER, SECRETS_BY_USER, TRUSTS, TrustTerm};
use crate::operator_access::find_role_key;
use crate::record::extra::Members;
use crate::record::options::OptionsPatch;
use crate::record::{
    AccessRules, Actor, ApplicationCredential, Authorization, Domain, Extra, FailedLogins, FederatedId, Membership,
    NameOf, Source, User,
};
use crate::service::{Identity, UserCleanup};

pub(crate) const KIND: (NameOf, &str) = (NameOf::User, "user");

/// A user to create.
#[derive(Clone, Default)]
pub struct NewUser {
    /// The name.
    pub name: String,
    /// The description.
    pub description: String,
    /// The email address.
    pub email: String,
    /// Whether it can log in.
    pub enabled: bool,
    /// The project for logins that request no scope.
    pub default_project: Option<ProjectId>,
    /// The password, if it gets one.
    pub password: Option<String>,
    /// Extra attributes.
    pub extra: Members,
    /// Its options.
    pub options: OptionsPatch,
    /// Its ids at identity providers.
    pub federated: Vec<FederatedId>,
}

/// Changes to a user; `None` leaves a field unchanged.
#[derive(Clone, Default)]
pub struct UserPatch {
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// The email address.
    pub email: Option<String>,
    /// Whether it can log in.
    pub enabled: Option<bool>,
    /// The project for logins that request no scope.
    pub default_project: Option<Option<ProjectId>>,
    /// The password. Setting it invalidates existing tokens.
    pub password: Option<String>,
    /// Changes to the extra attributes.
    pub extra: Members,
    /// Changes to its options.
    pub options: OptionsPatch,
    /// Its ids at identity providers.
    pub federated: Option<Vec<FederatedId>>,
}

impl Identity {
    /// A new user in `domain`.
    pub async fn create_user(&self, domain: &DomainId, new: NewUser) -> Result<User, Error> {
        let hash = self.hash(new.password.as_deref()).await?;
        let now = self.world.time().latest();
        let mut user = User {
            description: new.description,
            email: new.email,
            enabled: new.enabled,
            default_project: new.default_project,
            password_set: now,
            extra: Extra::new(new.extra),
            federated: new.federated,
            ..User::minimal(UserId::random(&self.world), domain.clone(), new.name)
        };
        user.options.apply(&new.options);
        if let Some(hash) = hash {
            self.password_rules().set(&mut user, hash, SetBy::Administrator, now);
        }
        check_user(&user)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            let user = insert_user(reader, &mut txn, user.clone())?;
            Decision::plain(txn, user)
        })
        .await
    }

    /// Changes a user.
    pub async fn update_user(&self, id: &str, patch: &UserPatch) -> Result<User, Error> {
        let hash = self.hash(patch.password.as_deref()).await?;
        let rules = self.password_rules();
        let now = self.world.time().latest();
        self.change(|reader| {
            let (mut user, revision) = require_by_text::<User>(reader, "user", id)?;
            let old = user.clone();
            set(&mut user.name, &patch.name);
            set(&mut user.description, &patch.description);
            set(&mut user.email, &patch.email);
            set(&mut user.enabled, &patch.enabled);
            set(&mut user.federated, &patch.federated);
            // The remaining attributes are the cell's own, also for the user of a directory.
            if user != old || hash.is_some() {
                check::writable(old.source, "user")?;
            }
            set(&mut user.default_project, &patch.default_project);
            user.extra.apply(&patch.extra);
            user.options.apply(&patch.options);
            if let Some(hash) = &hash {
                rules.set(&mut user, hash.clone(), SetBy::Administrator, now);
            }
            if hash.is_some() || (old.enabled && !user.enabled) {
                user.revoke_tokens(now);
            }
            check_user(&user)?;
            let mut txn = Txn::new();
            rename(reader, &mut txn, KIND, user.domain.as_str(), (&old.name, &user.name), id)?;
            federated_ids::update(reader, &mut txn, &mut user, &old.federated)?;
            let failed = FailedLogins::key_of(&user.id);
            if patch.enabled == Some(true) && reader.entry(&failed).is_some() {
                txn.delete(failed);
            }
            txn.replace(user.key(), revision, user.encode());
            Decision::rights("a user was changed", txn, user)
        })
        .await
    }

    /// Deletes a user with its assignments, memberships, credentials and trusts, and other services' records for it.
    pub async fn delete_user(&self, id: &str) -> Result<(), Error> {
        let check_source = |reader: &Reader<'_>, user: &User| {
            // A person who has left the directory remains as a disabled user, which an administrator may delete.
            let is_maintained = user.enabled && has_directory(reader, &user.domain)?;
            if is_maintained { check::writable(user.source, "user") } else { Ok(()) }
        };
        self.begin_deletion::<User>(id, check_source).await?;
        self.finish_user_deletion(id).await
    }

    /// As [`Identity::delete_user`], whatever its source.
    pub(crate) async fn remove_user(&self, id: &str) -> Result<(), Error> {
        self.begin_deletion::<User>(id, |_, _| Ok(())).await?;
        self.finish_user_deletion(id).await
    }

    /// Completes the deletion of a user that is marked as deleting.
    pub(crate) async fn finish_user_deletion(&self, id: &str) -> Result<(), Error> {
        let names =
            |user: &User| vec![NameOf::User.key(user.domain.as_str(), &user.name), FailedLogins::key_of(&user.id)];
        for remove in self.user_cleanups {
            let user = id.parse().map_err(|_| Error::not_found("user", id))?;
            self.run_user_cleanup(&user, *remove).await?;
        }
        self.finish_deletion::<User>(id, list_dependents, names).await
    }

    /// Deletes another service's records for a user. This precedes deletion of the user, which can be found by name
    /// until then.
    async fn run_user_cleanup(&self, user: &UserId, remove: UserCleanup) -> Result<(), Error> {
        let step = |reader: &Reader<'_>| match remove(reader, user, CHANGE_OPERATIONS_MAX) {
            Some(txn) => Decision::plain(txn, true),
            None => Decision::nothing(false),
        };
        while self.change(step).await? {}
        Ok(())
    }
}

/// The keys of the records that are deleted with `user`.
pub(crate) fn list_dependents(reader: &Reader<'_>, user: &User) -> Result<Vec<Key>, Error> {
    let grants = reader.range(Actor::User(user.id.clone()).grants());
    let mut keys: Vec<_> = grants.map(|(key, _)| key.clone()).collect();
    keys.extend(reader.range(Membership::of(&user.id)).map(|(key, _)| key.clone()));
    for found in reader.by::<ApplicationCredential>(CREDENTIALS_BY_USER, user.id.as_str()) {
        keys.extend(super::credentials::keys_of(&found?.0));
    }
    keys.extend(reader.range(KeyRange::one(&AccessRules::key_of(&user.id))).map(|(key, _)| key.clone()));
    keys.extend(reader.keys_by(TRUSTS, &TrustTerm::User(&user.id).text()).cloned());
    keys.extend(reader.keys_by(SECRETS_BY_USER, user.id.as_str()).cloned());
    keys.extend(find_role_key(reader, &Actor::User(user.id.clone())));
    for id in &user.federated {
        // After an earlier step has released the claim, another user may hold it.
        if NameOf::FederatedUser.find(reader, &id.provider, &id.unique_id)?.as_deref() == Some(user.id.as_str()) {
            keys.push(id.claim_key());
        }
    }
    keys.extend(reader.range(KeyRange::one(&Authorization::key_of(&user.id))).map(|(key, _)| key.clone()));
    Ok(keys)
}

/// Adds a new user and its names to `txn`.
pub(crate) fn insert_user(reader: &Reader<'_>, txn: &mut Txn, mut user: User) -> Result<User, Error> {
    depend_on::<Domain>(reader, txn, &user.domain)?;
    // A local user would receive the logins of the directory's user with that name.
    if user.source == Source::Local && has_directory(reader, &user.domain)? {
        let text = "The users of this domain come from an LDAP directory. Create the user there, or in another domain.";
        return Err(Error::Refused(text.to_owned()));
    }
    federated_ids::update(reader, txn, &mut user, &[])?;
    claim(reader, txn, KIND, (user.domain.as_str(), &user.name), user.id.as_str())?;
    txn.create(user.key(), user.encode());
    Ok(user)
}

pub(crate) fn check_user(user: &User) -> Result<(), Error> {
    if user.is_federated() && user.password_hash.is_some() {
        let text = "A federated user cannot have a password. Use an application credential, or map the login to a local \
                    user with \"type\": \"local\".";
        return Err(Error::Refused(text.to_owned()));
    }
    check::name(&user.name, check::LONG_NAME_CHARS_MAX)?;
    check::text("description", &user.description)?;
    user.extra.check()?;
    user.options.check()?;
    check::text("email", &user.email)
}
