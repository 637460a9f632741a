//! Token issuance and revocation.
//!
//! A login presents proofs of identity ([`proofs`], [`signed`]). If they satisfy the user's MFA rules ([`rules`]), a
//! token is issued for the requested scope ([`issue`]). Otherwise an auth receipt is returned, which serves as a proof
//! in the next attempt.

pub mod account;
pub mod code;
pub(crate) mod external;
mod find;
mod issue;
pub(crate) mod lockout;
mod operator;
mod proofs;
mod recovery_code;
mod rehash;
mod rules;
mod signed;
mod trust_uses;

use std::sync::Arc;
use std::time::Duration;

use auth::UserId;
use store::{DecideError, Record};
use world::Wall;

use self::recovery_code::RecoveryCode;
use crate::commit::Decision;
use crate::error::Error;
use crate::record::{ApplicationCredential, RevokedToken, User, UserCredential};
use crate::service::Identity;
use crate::token::{Claims, FederatedLogin, Method, TokenScope};
use crate::verify::VerifiedToken;

pub use crate::login_error::{LoginError, Receipt};
pub use crate::service::{DirectoryLogin, DirectoryPassword};
pub use operator::TICKET_SPAN;
pub use signed::SignedPayload;

/// A domain reference in a login request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DomainRef {
    /// By id.
    Id(String),
    /// By name.
    Name(String),
}

/// A user, project or application credential reference in a login request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ref<Within> {
    /// By id.
    Id(String),
    /// By name, with the scope in which the name is unique.
    Name(String, Within),
}

/// A proof of identity.
#[derive(Clone, PartialEq, Eq)]
pub enum Proof {
    /// With a password.
    Password(Ref<DomainRef>, String),
    /// With a TOTP passcode.
    Passcode(Ref<DomainRef>, String),
    /// With another token.
    Token(String),
    /// With an application credential.
    ApplicationCredential(Ref<Ref<DomainRef>>, String),
    /// With the auth receipt of an earlier, partial login.
    Receipt(String),
}

/// The requested token scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScopeRequest {
    /// The user's default project if it has one and a role there, else unscoped.
    Default,
    /// No scope.
    Unscoped,
    /// A project.
    Project(Ref<DomainRef>),
    /// A domain.
    Domain(DomainRef),
    /// The system.
    System,
    /// The project and roles that a trust delegates.
    Trust(String),
}

/// The result of authentication, before the scope is resolved.
struct Authentication {
    user: UserId,
    methods: Vec<Method>,
    expires: Wall,
    chain: Option<[u8; 16]>,
    credential: Option<ApplicationCredential>,
    /// The EC2 credential that signed.
    signed_with: Option<UserCredential>,
    /// The TOTP credentials used, by id. Each is void if its secret became valid after the given time.
    devices: Vec<(String, Wall)>,
    default_scope: Option<TokenScope>,
    /// The authentication is void if the user's `tokens_valid_from` is later, as after a password change. `None`: it
    /// does not depend on the password.
    since: Option<Wall>,
    /// The tokens and receipts that were presented. The authentication is void once their generation has ended.
    presented: Vec<Claims>,
    /// The identity provider that was used.
    federation: Option<FederatedLogin>,
}

impl Identity {
    /// Issues a token for `proofs`, which must all identify the same user.
    pub async fn login(
        &self,
        proofs: &[Proof],
        requested: &ScopeRequest,
    ) -> Result<(String, Arc<VerifiedToken>), LoginError> {
        // A receipt records earlier proofs, but does not authenticate its bearer.
        if proofs.iter().all(|proof| matches!(proof, Proof::Receipt(_))) {
            return Err(LoginError::Refused("it presents no credentials"));
        }
        let mut proven: Option<Authentication> = None;
        // A recovery code needs the password, which a client may send after it, or in a receipt.
        let is_recovery =
            |proof: &&Proof| matches!(proof, Proof::Passcode(_, text) if RecoveryCode::parse(text).is_some());
        for proof in proofs.iter().filter(|proof| !is_recovery(proof)).chain(proofs.iter().filter(is_recovery)) {
            let next = match proof {
                Proof::Password(user, password) => self.by_password(user, password).await?,
                Proof::Passcode(user, passcode) => {
                    // Only a directory knows the user of a name such as `CORP\Alice`, which the password has resolved.
                    let is_resolved = proofs.iter().any(|it| matches!(it, Proof::Password(same, _) if same == user));
                    let resolved = proven.as_ref().filter(|_| is_resolved).map(|it| Ref::Id(it.user.to_string()));
                    let has_password = proven.as_ref().is_some_and(|it| it.methods.contains(&Method::Password));
                    self.by_passcode(resolved.as_ref().unwrap_or(user), passcode, has_password).await?
                }
                Proof::Token(token) => self.by_token(token, requested).await?,
                Proof::ApplicationCredential(credential, secret) => self.by_credential(credential, secret).await?,
                Proof::Receipt(receipt) => self.by_receipt(receipt).await?,
            };
            proven = Some(match proven {
                None => next,
                Some(first) => first.merge(next)?,
            });
        }
        let proven = proven.ok_or(LoginError::Refused("it presents no credentials"))?;
        self.issue(proven, requested).await
    }

    /// Revokes a token before it expires. If its user has reached the limit of revocations, the user's older tokens are
    /// revoked with it, which needs no record. A delegated token has no right to that, so its revocation then fails.
    pub async fn revoke(&self, verified: &VerifiedToken) -> Result<(), Error> {
        let claims = &verified.claims;
        let revoked =
            RevokedToken { audit_id: claims.audit_id(), expires: claims.expires, user: claims.user.to_string() };
        let stored = self.change(|reader| {
            if reader.entry(&revoked.key()).is_some() {
                return Decision::nothing(());
            }
            let mut txn = store::Txn::new();
            txn.create(revoked.key(), revoked.encode());
            Decision::rights("a token was revoked", txn, ())
        });
        let is_delegated = claims.credential.is_some() || claims.trust.is_some() || claims.ec2_credential.is_some();
        match stored.await {
            Err(Error::Undecided(DecideError::RecordLimit(_))) if !is_delegated => self.revoke_up_to(claims).await,
            other => other,
        }
    }

    /// Revokes all tokens of a user that were issued no later than the one with these claims.
    async fn revoke_up_to(&self, claims: &Claims) -> Result<(), Error> {
        let tokens_valid_from = claims.issued + Duration::from_micros(1);
        self.change(|reader| {
            let found = reader.get::<User>(&claims.user)?;
            let Some((user, revision)) = found.filter(|(user, _)| user.tokens_valid_from.is_before(tokens_valid_from))
            else {
                return Decision::nothing(());
            };
            let mut txn = store::Txn::new();
            txn.replace(user.key(), revision, User { tokens_valid_from, ..user }.encode());
            Decision::rights("a user's tokens were revoked", txn, ())
        })
        .await
    }
}

impl Authentication {
    /// An authentication of the user by a single `method`.
    fn with_method(user: UserId, method: Method, (expires, since): (Wall, Wall)) -> Authentication {
        Authentication {
            user,
            methods: vec![method],
            expires,
            chain: None,
            credential: None,
            signed_with: None,
            devices: Vec::new(),
            default_scope: None,
            since: Some(since),
            presented: Vec::new(),
            federation: None,
        }
    }

    fn merge(self, other: Authentication) -> Result<Authentication, LoginError> {
        if self.user != other.user || self.credential.is_some() || other.credential.is_some() {
            return Err(LoginError::Refused("its credentials belong to different users"));
        }
        let mut methods = [self.methods, other.methods].concat();
        methods.sort();
        methods.dedup();
        let expires = self.expires.earlier(other.expires);
        let chain = self.chain.or(other.chain);
        let since = self.since.into_iter().chain(other.since).reduce(Wall::earlier);
        let presented = [self.presented, other.presented].concat();
        let mut devices = [self.devices, other.devices].concat();
        devices.sort_by_key(|(id, since)| (id.clone(), since.sort_key()));
        devices.dedup_by(|next, first| next.0 == first.0);
        let federation = self.federation.or(other.federation);
        Ok(Authentication { methods, expires, chain, devices, since, presented, federation, ..other })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{cloud, named};

    #[tokio::test]
    async fn password_change_voids_pending_login() {
        let identity = cloud().await.identity;
        let proven = identity.by_password(&named("admin"), "Secret-0").await.unwrap_or_else(|error| panic!("{error}"));
        assert!(identity.change_password(proven.user.as_str(), "Secret-0", "Secret-2").await.unwrap());
        let outcome = identity.issue(proven, &ScopeRequest::Unscoped).await.map(drop);
        assert!(matches!(outcome, Err(LoginError::Refused(_))), "{outcome:?}");
    }
}
