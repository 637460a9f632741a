//! The results of a login that issues no token.

use auth::{DomainId, UserId};
use store::{DecodeError, ReadError};
use world::Wall;

use crate::error::Error;
use crate::password::Busy;

/// A login failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The proof is rejected, or the user has no role in the requested scope. The client is not told which.
    #[error("the login is refused: {0}")]
    Refused(&'static str),
    /// The password is correct, but expired.
    #[error("The password is expired and needs to be changed for user: {0}.")]
    PasswordExpired(UserId),
    /// The user's MFA rules require more methods.
    #[error("the user has to log in with more methods")]
    Incomplete(Box<Receipt>),
    /// No EC2 credential has the access key.
    #[error("EC2 access key not found.")]
    NoAccessKey,
    /// This kind of token may not be used for the request.
    #[error("{0}")]
    Forbidden(&'static str),
    /// The user's directory cannot check the password now.
    #[error("the directory of the user's domain does not respond")]
    DirectoryUnavailable,
    /// Too many logins at once.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// This process has no valid signing key and could not create one.
    #[error(transparent)]
    NoKey(Error),
    /// The use of the trust could not be recorded.
    #[error(transparent)]
    TrustUse(Error),
    /// A write or decryption that this login needs is temporarily unavailable.
    #[error(transparent)]
    Unavailable(Error),
    /// The store is unavailable.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record cannot be decoded.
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
            | Error::Signing(_)
            | Error::Encryption(_)
            | Error::Undecided(_) => LoginError::Unavailable(error),
        }
    }
}

/// An auth receipt, for a login that has completed only some of the required methods.
#[derive(Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The receipt itself. It is a [`crate::login::Proof`].
    pub text: String,
    /// The user: id and name.
    pub user: (UserId, String),
    /// The user's domain: id and name.
    pub domain: (DomainId, String),
    /// The completed methods.
    pub methods: Vec<&'static str>,
    /// The rules that those methods partly satisfy.
    pub required: Vec<Vec<String>>,
    /// When it was issued.
    pub issued: Wall,
    /// When it expires.
    pub expires: Wall,
}

impl std::fmt::Debug for Receipt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Receipt({:?} of {})", self.methods, self.user.0)
    }
}
