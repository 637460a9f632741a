//! Logins that a directory or an identity provider authenticates.

use std::sync::Arc;

use auth::{DomainId, UserId};
use store::{DecodeError, Reader};
use world::Wall;

use super::{Authentication, DirectoryPassword, DomainRef, LoginError, Ref, ScopeRequest, find};
use crate::external::has_directory;
use crate::record::{FederatedLogin, Source, User};
use crate::service::Identity;
use crate::token::Method;
use crate::verify::VerifiedToken;

/// The account that a password login names.
pub(super) enum Account {
    /// The stored hash decides; `None`: there is no such user.
    Local(Option<Box<User>>),
    Directory(DirectoryAccount),
}

/// A name in a directory, which may have no stored user yet.
pub(super) struct DirectoryAccount {
    domain: DomainId,
    name: String,
    /// Set for a login by id.
    id: Option<UserId>,
}

pub(super) fn find_account(reader: &Reader<'_>, reference: &Ref<DomainRef>) -> Result<Account, DecodeError> {
    let account = match (find::user(reader, reference)?, reference) {
        // A local password is never sent to a directory.
        (Some(user), _) if user.source != Source::Directory => return Ok(Account::Local(Some(Box::new(user)))),
        (Some(user), Ref::Id(_)) => Some(DirectoryAccount { domain: user.domain, name: user.name, id: Some(user.id) }),
        (None, Ref::Id(_)) => None,
        (_, Ref::Name(name, domain)) => {
            find::domain(reader, domain)?.map(|domain| DirectoryAccount { domain, name: name.clone(), id: None })
        }
    };
    Ok(match account {
        Some(account) if has_directory(reader, &account.domain)? => Account::Directory(account),
        Some(_) | None => Account::Local(None),
    })
}

impl DirectoryAccount {
    pub(super) async fn authenticate(self, identity: &Identity, password: &str) -> Result<Authentication, LoginError> {
        // A directory treats a bind without a password as anonymous, and reports success.
        if password.is_empty() {
            return Err(LoginError::Refused("the password is empty"));
        }
        let directory = identity.directory_login.get().ok_or(LoginError::DirectoryUnavailable)?;
        let request = DirectoryPassword { domain: &self.domain, name: &self.name, password };
        let id = directory.authenticate(identity, request).await?;
        // The stored name may have passed to another entry since the last synchronization.
        let is_requested = self.id.is_none_or(|requested| requested == id);
        let user = identity.view.read(|reader| reader.get::<User>(&id)).await??.map(|(user, _)| user);
        let user = user.filter(|user| is_requested && user.source == Source::Directory && user.domain == self.domain);
        let user = user.ok_or(LoginError::Refused("the directory's entry belongs to another user"))?;
        Ok(Authentication::with_method(id, Method::Password, (identity.token_expiry(None), user.tokens_valid_from)))
    }
}

/// Issues an unscoped token for a user that an identity provider has authenticated. It expires by `limit`.
pub(crate) async fn issue_federated(
    identity: &Identity,
    user: &User,
    login: FederatedLogin,
    limit: Wall,
) -> Result<(String, Arc<VerifiedToken>), LoginError> {
    let expires = identity.token_expiry(None).earlier(limit);
    let proven = Authentication::with_method(user.id.clone(), Method::Federated, (expires, user.tokens_valid_from));
    identity.issue(Authentication { federation: Some(login), ..proven }, &ScopeRequest::Unscoped).await
}

/// Adjusts the MFA rules that a login leaves `unmet` to the user's source and identity provider.
pub(super) fn check_methods(
    user: &User,
    proven: &Authentication,
    unmet: Option<Vec<Vec<String>>>,
) -> Result<Option<Vec<Vec<String>>>, LoginError> {
    let Some(login) = &proven.federation else {
        // An administrator can set both a TOTP secret and a rule, which would amount to a local password.
        let is_passcode_only = proven.methods.contains(&Method::Totp) && !proven.methods.contains(&Method::Password);
        if user.is_external() && is_passcode_only && unmet.is_none() {
            return Err(LoginError::Refused("a passcode alone does not authenticate an external user"));
        }
        return Ok(unmet);
    };
    let is_protocol = |name: &String| *name == login.protocol || name == Method::Federated.as_str();
    let is_allowed = user.options.rules().iter().any(|rule| matches!(rule.as_slice(), [name] if is_protocol(name)));
    // A token with the method `password` may change the account, so it always needs the password's second factor.
    let is_allowed = is_allowed && !proven.methods.contains(&Method::Password);
    // The routes of federated logins cannot return a receipt.
    if unmet.is_some() && !is_allowed {
        return Err(LoginError::Refused("its user's MFA rules require more than a login at an identity provider"));
    }
    Ok(None)
}
