//! The text form of a join token: one line that names its cell, and pins that cell's CA.
//!
//! `ms1.` + base64url(SHA-256 of the CA certificate, secret) + `.` + role + `.` + the cell's name. With the hash, a
//! joining process verifies the cell before it sends the secret. The role is informational: the cell's own record
//! decides the token's permissions.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use pki::Role;

use crate::record::TokenHash;

const HEAD: &str = "ms1.";

/// A join token.
#[derive(Clone, PartialEq, Eq)]
pub struct Invite {
    /// The SHA-256 of the authority's certificate.
    pub authority: [u8; 32],
    /// Proves that its holder was invited.
    pub secret: [u8; 32],
    /// The role to join as.
    pub role: Role,
    /// The cell's name.
    pub cell: String,
}

/// A text is not a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is no join token: a token begins with {HEAD}, and is one line as printed by `mainstay token create`. A token of `mainstay host add` needs `mainstay host join`"
)]
pub struct NoInvite;

impl Invite {
    /// The hash under which it is stored.
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(&self.secret)
    }
}

impl fmt::Display for Invite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [self.authority, self.secret].concat();
        write!(f, "{HEAD}{}.{}.{}", URL_SAFE_NO_PAD.encode(bytes), self.role, self.cell)
    }
}

impl fmt::Debug for Invite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Invite({} to {})", self.hash(), self.cell)
    }
}

impl FromStr for Invite {
    type Err = NoInvite;
    fn from_str(text: &str) -> Result<Invite, NoInvite> {
        // Mail and chat programs wrap long lines.
        let word: String = text.split_whitespace().collect();
        let (bytes, rest) = word.strip_prefix(HEAD).and_then(|rest| rest.split_once('.')).ok_or(NoInvite)?;
        let (role, cell) = rest.split_once('.').ok_or(NoInvite)?;
        let role = role.parse().map_err(|_| NoInvite)?;
        let bytes = URL_SAFE_NO_PAD.decode(bytes).map_err(|_| NoInvite)?;
        let (authority, secret) = bytes.split_at_checked(32).ok_or(NoInvite)?;
        let fixed = |bytes: &[u8]| <[u8; 32]>::try_from(bytes).map_err(|_| NoInvite);
        if cell.is_empty() {
            return Err(NoInvite);
        }
        Ok(Invite { authority: fixed(authority)?, secret: fixed(secret)?, role, cell: cell.to_owned() })
    }
}
