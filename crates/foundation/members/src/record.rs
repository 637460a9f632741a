//! The stored records of tokens, members and removals.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use pki::{KeyHash, Role};
use ring::digest::{SHA256, digest};
use store::{Reader, Record, Revision};
use world::{TimeBounds, Wall};

/// How long a token is listed after it has expired; until then the same key may ask again with it.
pub(crate) const TOKEN_RETENTION: Duration = Duration::from_secs(86_400);
/// How far the clock that dated a token or an approval may be ahead of the one that checks it.
const ISSUER_AHEAD_MAX: Duration = Duration::from_secs(300);
/// How long a member can use an approval.
const APPROVAL_VALID: Duration = Duration::from_secs(86_400);

/// Whether `created` is from a clock that was ahead, or this one is behind. Its age is unknown then.
pub(crate) fn is_postdated(created: Wall, time: TimeBounds) -> bool {
    !time.may_have_passed(created.before(ISSUER_AHEAD_MAX))
}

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
    /// The certificate that it received last; `None`: unknown, or it issues its own.
    pub certificate: Option<GrantedCertificate>,
    /// Its request to return. Removed when it receives a certificate.
    pub request: Option<ApprovalRequest>,
}

/// A certificate that a member has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantedCertificate {
    /// When it expires.
    pub expires: Wall,
    /// The fingerprint of its CA.
    pub authority: [u8; 32],
}

/// A member has proven its key with a certificate that is no longer accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApprovalRequest {
    /// The IP address from which it asked.
    pub address: String,
    /// When that certificate expires.
    pub certificate_expires: Wall,
    /// Whether its CA was replaced.
    pub missed_rotation: bool,
    /// When an operator approved it.
    pub approved: Option<Wall>,
}

impl ApprovalRequest {
    /// Whether its cause persists. A certificate that only seemed expired is valid again once the clock is right.
    pub fn is_open(&self, time: TimeBounds) -> bool {
        self.missed_rotation || time.may_have_passed(self.certificate_expires)
    }

    /// Whether it has an approval that is still valid.
    pub fn is_approved(&self, time: TimeBounds) -> bool {
        self.approved.is_some_and(|at| !time.may_have_passed(at + APPROVAL_VALID) && !is_postdated(at, time))
    }
}

impl Member {
    /// The id of the record of `role`/`name`.
    pub fn id_of(role: Role, name: &str) -> String {
        format!("{role}/{name}")
    }
}

/// A revoked key. Never deleted: its certificates would be valid again on any host whose clock is behind.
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
