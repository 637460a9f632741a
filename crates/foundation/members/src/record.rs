//! The stored records of tokens, members and removals.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use pki::{KeyHash, LEAF_VALID, Role};
use ring::digest::{SHA256, digest};
use store::{Reader, Record, Revision};
use world::Wall;

/// How long a token is listed after it has expired; until then the same key may ask again with it.
pub(crate) const TOKEN_RETENTION: Duration = Duration::from_secs(86_400);
/// How much longer than its certificates are valid a removed key is refused, because clocks differ.
pub(crate) const REFUSED_LONGER: Duration = Duration::from_secs(86_400);

/// The SHA-256 of a token's secret, under which the token is stored. Its beginning is the token's id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Of a secret.
    pub fn of(secret: &[u8]) -> TokenHash {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, secret).as_ref());
        TokenHash(hash)
    }

    /// The id that is shown to people.
    pub fn id(&self) -> String {
        hex::encode(&self.0[..6])
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenHash({})", self.id())
    }
}

/// A join token. Created by an operator; creating another one removes those that expired long ago.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// Its secret's hash.
    pub hash: TokenHash,
    /// The role that the token grants.
    pub role: Role,
    /// The only name that it is valid for; `None`: any.
    pub name: Option<String>,
    /// When it expires.
    pub expires: Wall,
    /// The operator that created it: role/name.
    pub created_by: String,
    /// When it was created.
    pub created: Wall,
    /// Its use, if it was used.
    pub used: Option<Use>,
}

/// The one use of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Use {
    /// The name of the member that joined.
    pub name: String,
    /// The key that has joined.
    pub key: KeyHash,
}

/// A process that has joined. Removed by the commit that refuses its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its role.
    pub role: Role,
    /// Its name.
    pub name: String,
    /// Its key.
    pub key: KeyHash,
    /// When it joined.
    pub joined: Wall,
    /// The token that it joined with.
    pub token: TokenHash,
}

impl Member {
    /// The id of the record of `role`/`name`.
    pub fn id_of(role: Role, name: &str) -> String {
        format!("{role}/{name}")
    }
}

/// A revoked key. Deleted by a later removal, once every certificate for it has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedMember {
    /// The key.
    pub key: KeyHash,
    /// The role that it had.
    pub role: Role,
    /// The name that it had.
    pub name: String,
    /// When it was removed.
    pub removed: Wall,
    /// The remover, as role/name.
    pub removed_by: String,
}

impl RemovedMember {
    /// When the last certificate for the key has expired.
    pub(crate) fn over(&self) -> Wall {
        self.removed + LEAF_VALID + REFUSED_LONGER
    }
}

/// The number of removals. Every removal rewrites it, and nothing else does, so its revision is that of the revocation
/// list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RemovedHead {
    pub(crate) removals: u64,
}

impl RemovedHead {
    /// There is one.
    pub(crate) const ID: &'static str = "cell";
}

/// The revoked keys. A record that this release cannot decode still names its key.
pub fn refused(reader: &Reader<'_>) -> BTreeSet<KeyHash> {
    let named = |key: &store::Key| key.to_text().strip_prefix(RemovedMember::TABLE).and_then(|hash| hash.parse().ok());
    reader.range(RemovedMember::all()).filter_map(|(key, _)| named(key)).collect()
}

/// The table that [`refused_revision`] reads.
pub const REFUSED_REVISION_TABLE: &str = RemovedHead::TABLE;

/// The revision of the newest removal; zero: there was none.
pub fn refused_revision(reader: &Reader<'_>) -> Revision {
    reader.entry(&RemovedHead::key_of(RemovedHead::ID)).map_or(Revision::ZERO, |entry| entry.modified)
}
