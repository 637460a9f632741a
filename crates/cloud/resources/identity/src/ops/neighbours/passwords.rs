//! The passwords of services' users.
//!
//! An encrypted copy is stored as a credential of the user. So a repeated registration returns the same password, also if
//! the first response was lost. The copy counts only while it matches the user's hash.

use secrets::Subject;

use super::draft::{Draft, NeighbourError};
use crate::error::Error;
use crate::ops::passwords::SetBy;
use crate::record::catalog::derived_id;
use crate::record::options::{IGNORE_EXPIRY, IGNORE_FIRST_USE, IGNORE_INACTIVITY, IGNORE_LOCKOUT};
use crate::record::{User, UserCredential};
use crate::service::Identity;

const CREDENTIAL_TYPE: &str = "service-password";
/// A program cannot renew its password, and any client could lock it out by guessing.
const EXEMPTIONS: [&str; 4] = [IGNORE_EXPIRY, IGNORE_FIRST_USE, IGNORE_INACTIVITY, IGNORE_LOCKOUT];

/// The password that a user should have.
#[derive(Clone, Copy)]
pub enum PasswordChoice<'a> {
    /// Its present one, or a generated one if it has none.
    Current,
    /// A generated one.
    Generate,
    /// This one.
    Given(&'a str),
}

pub(super) struct PasswordPlan {
    /// `None`: the user retains a password that the cell does not know.
    pub(super) password: Option<String>,
    old_hash: Option<String>,
    new_hash: Option<String>,
    is_copy_current: bool,
}

impl PasswordPlan {
    pub(super) async fn new(
        identity: &Identity,
        user: Option<&User>,
        choice: PasswordChoice<'_>,
    ) -> Result<PasswordPlan, Error> {
        let old_hash = user.and_then(|user| user.password_hash.clone());
        let is_retained = old_hash.is_some() && matches!(choice, PasswordChoice::Current);
        // A new password must also replace a copy that cannot be decrypted.
        let copy = match user.filter(|_| !matches!(choice, PasswordChoice::Generate)) {
            Some(user) => read_copy(identity, user).await?,
            None => None,
        };
        let candidate = match choice {
            PasswordChoice::Current if is_retained => copy.clone(),
            PasswordChoice::Current | PasswordChoice::Generate => Some(hex::encode(identity.world.random::<24>())),
            PasswordChoice::Given(password) => Some(password.to_owned()),
        };
        let is_current = match candidate.as_deref().filter(|_| old_hash.is_some()) {
            Some(password) => identity.passwords.verify(password, old_hash.clone()).await.map_err(|_| Error::Busy)?,
            None => false,
        };
        let password = candidate.filter(|_| is_current || !is_retained);
        // Setting the same password again would revoke the running service's token.
        let new_hash = identity.hash(password.as_deref().filter(|_| !is_current)).await?;
        Ok(PasswordPlan { is_copy_current: copy == password, password, old_hash, new_hash })
    }

    /// Changes `user`, which the caller stores, and stores the copy.
    pub(super) fn apply(&self, draft: &mut Draft<'_>, user: &mut User) -> Result<(), NeighbourError> {
        if user.password_hash != self.old_hash {
            return Err(NeighbourError::Conflict);
        }
        let name = user.name.clone();
        let Some(password) = &self.password else {
            draft.warnings.push(format!(
                "the password of {name} was set by other means. It still works, and is missing from the settings; \
                 --new-password replaces it"
            ));
            return Ok(());
        };
        if let Some(hash) = &self.new_hash {
            let now = draft.identity.world.time().latest();
            for option in EXEMPTIONS {
                user.options.switches.entry(option.to_owned()).or_insert(true);
            }
            draft.identity.password_rules().set(user, hash.clone(), SetBy::Administrator, now);
            if self.old_hash.is_some() {
                user.revoke_tokens(now);
                draft.changes.push(format!("replaced the password of {name}; restart the service with these settings"));
            }
        } else if !self.is_copy_current {
            draft.changes.push(format!("stored the present password of {name}"));
        }
        if !self.is_copy_current {
            plan_copy(draft, user, password)?;
        }
        Ok(())
    }
}

fn derive_copy_id(user: &User) -> String {
    derived_id(&[CREDENTIAL_TYPE, user.id.as_str()])
}

async fn read_copy(identity: &Identity, user: &User) -> Result<Option<String>, Error> {
    let id = derive_copy_id(user);
    let found = identity.query(|reader| Ok(reader.get::<UserCredential>(&id)?)).await?;
    Ok(found.map(|(copy, _)| identity.vault.decrypt(&copy.id, &copy.encrypted)).transpose()?)
}

fn plan_copy(draft: &mut Draft<'_>, user: &User, password: &str) -> Result<(), Error> {
    let world = &draft.identity.world;
    let id = derive_copy_id(user);
    let encrypted =
        draft.identity.vault.encrypt(world, (draft.reader, &mut draft.txn), Subject::Credential(&id), password)?;
    let empty = UserCredential::minimal(id, user.id.clone(), CREDENTIAL_TYPE.to_owned(), world.time().latest());
    let copy = UserCredential { encrypted, ..empty };
    draft.put(&copy);
    Ok(())
}
