//! Getting a token, and giving it back.
//!
//! A login brings proofs of who somebody is ([`proofs`], [`signed`]). If they are all that the user's rules ask for
//! ([`rules`]), a token is issued for where the user wants to go ([`issue`]). Otherwise there is a receipt for what was proven.
//! It is a proof in the next try.

mod find;
mod issue;
pub(crate) mod lockout;
mod operator;
mod proofs;
mod rules;
mod signed;

use std::sync::Arc;

use store::{DecodeError, ReadError, Record};
use world::Wall;

use crate::error::Error;
use crate::name::UserId;
use crate::password::Busy;
use crate::record::{ApplicationCredential, RevokedToken, UserCredential};
use crate::service::{Decided, Identity};
use crate::token::{Method, Place};
use crate::verify::Verified;

pub use operator::TICKET_SPAN;
pub use rules::Receipt;
pub use signed::Signed;

/// A domain as a login names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DomainRef {
    /// By id.
    Id(String),
    /// By name.
    Name(String),
}

/// A user, project or application credential as a login names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ref<Within> {
    /// By id.
    Id(String),
    /// By name, which is unique within something.
    Name(String, Within),
}

/// How the user proves who it is.
#[derive(Clone, PartialEq, Eq)]
pub enum Proof {
    /// With a password.
    Password(Ref<DomainRef>, String),
    /// With a passcode of a device.
    Passcode(Ref<DomainRef>, String),
    /// With another token.
    Token(String),
    /// With an application credential.
    ApplicationCredential(Ref<Ref<DomainRef>>, String),
    /// With the receipt for what was proven before.
    Receipt(String),
}

/// For what the token shall be good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wish {
    /// The user's default project if it has one and a role there, else nothing.
    Default,
    /// Nothing in particular.
    Unscoped,
    /// A project.
    Project(Ref<DomainRef>),
    /// A domain.
    Domain(DomainRef),
    /// The cloud itself.
    System,
    /// What a trust lends.
    Trust(String),
}

/// No token is issued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The proof is not accepted, or the user has no role where it wants to go. Nobody is told which.
    #[error("the login is refused: {0}")]
    Refused(&'static str),
    /// The password is right, and has to be changed first.
    #[error("The password is expired and needs to be changed for user: {0}.")]
    PasswordExpired(UserId),
    /// The user has to prove more.
    #[error("the user has to log in with more methods")]
    Unfinished(Box<Receipt>),
    /// No EC2 credential has the access key.
    #[error("EC2 access key not found.")]
    NoAccessKey,
    /// What this kind of token may not be used for.
    #[error("{0}")]
    Forbidden(&'static str),
    /// Too many logins at once.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// This process has no key that may sign, and could not make one.
    #[error(transparent)]
    NoKey(Error),
    /// The use of a trust cannot be counted now.
    #[error(transparent)]
    Uncounted(Error),
    /// What has to be kept or decrypted for this login cannot be now.
    #[error(transparent)]
    NotNow(Error),
    /// The records cannot be read now.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record cannot be understood.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
}

impl From<Error> for LoginError {
    fn from(error: Error) -> LoginError {
        match error {
            Error::Busy => LoginError::Busy(Busy),
            Error::Read(error) => LoginError::Read(error),
            Error::Damaged(error) => LoginError::Damaged(error),
            Error::NotFound { .. }
            | Error::Duplicate { .. }
            | Error::Invalid(_)
            | Error::Refused(_)
            | Error::Unsigned(_)
            | Error::Sealed(_)
            | Error::Undecided(_) => LoginError::NotNow(error),
        }
    }
}

/// Who proved what, before it is known where it wants to go.
struct Proven {
    user: UserId,
    methods: Vec<Method>,
    expires: Wall,
    chain: Option<[u8; 16]>,
    credential: Option<ApplicationCredential>,
    /// The EC2 credential that signed.
    signed_with: Option<UserCredential>,
    /// The devices whose passcodes were used, by their credentials. Each proves nothing if its secret is valid from later on.
    devices: Vec<(String, Wall)>,
    default_place: Option<Place>,
    /// It proves nothing for a user whose tokens are valid from later on: the password was changed meanwhile. `None`: whatever
    /// becomes of the password.
    since: Option<Wall>,
}

impl Identity {
    /// Issues a token to whoever brings `proofs`, which must all speak of one user.
    pub async fn login(&self, proofs: &[Proof], wish: &Wish) -> Result<(String, Arc<Verified>), LoginError> {
        // A receipt says what was proven, and not that whoever brings it is the one who did.
        if proofs.iter().all(|proof| matches!(proof, Proof::Receipt(_))) {
            return Err(LoginError::Refused("it brings no proof"));
        }
        let mut proven: Option<Proven> = None;
        for proof in proofs {
            let next = match proof {
                Proof::Password(user, password) => self.by_password(user, password).await?,
                Proof::Passcode(user, passcode) => self.by_passcode(user, passcode).await?,
                Proof::Token(token) => self.by_token(token, wish).await?,
                Proof::ApplicationCredential(credential, secret) => self.by_credential(credential, secret).await?,
                Proof::Receipt(receipt) => self.by_receipt(receipt).await?,
            };
            proven = Some(match proven {
                None => next,
                Some(first) => first.and(next)?,
            });
        }
        let proven = proven.ok_or(LoginError::Refused("it brings no proof"))?;
        self.issue(proven, wish).await
    }

    /// Makes a token void before its end.
    pub async fn revoke(&self, verified: &Verified) -> Result<(), Error> {
        let revoked = RevokedToken { audit_id: verified.claims.audit_id(), expires: verified.claims.expires };
        self.change(|reader| {
            if reader.entry(&revoked.key()).is_some() {
                return Decided::nothing(());
            }
            let mut txn = store::Txn::new();
            txn.create(revoked.key(), revoked.encode());
            Decided::rights("a token was revoked", txn, ())
        })
        .await
    }
}

impl Proven {
    /// What a user has proven with its own `method`.
    fn itself(user: UserId, method: Method, (expires, since): (Wall, Wall)) -> Proven {
        Proven {
            user,
            methods: vec![method],
            expires,
            chain: None,
            credential: None,
            signed_with: None,
            devices: Vec::new(),
            default_place: None,
            since: Some(since),
        }
    }

    fn and(self, other: Proven) -> Result<Proven, LoginError> {
        if self.user != other.user || self.credential.is_some() || other.credential.is_some() {
            return Err(LoginError::Refused("its proofs are of different users"));
        }
        let mut methods = [self.methods, other.methods].concat();
        methods.sort();
        methods.dedup();
        let (expires, chain) = (self.expires.min(other.expires), self.chain.or(other.chain));
        let mut devices = [self.devices, other.devices].concat();
        devices.sort();
        devices.dedup_by(|next, first| next.0 == first.0);
        Ok(Proven { methods, expires, chain, devices, since: self.since.min(other.since), ..other })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{cloud, named};

    #[tokio::test]
    async fn an_old_password_is_worth_nothing_once_it_is_changed() {
        let identity = cloud().await.identity;
        let proven = identity.by_password(&named("admin"), "Secret-0").await.unwrap_or_else(|error| panic!("{error}"));
        assert!(identity.change_password(proven.user.as_str(), "Secret-0", "Secret-2").await.unwrap());
        let outcome = identity.issue(proven, &Wish::Unscoped).await.map(drop);
        assert!(matches!(outcome, Err(LoginError::Refused(_))), "{outcome:?}");
    }
}
