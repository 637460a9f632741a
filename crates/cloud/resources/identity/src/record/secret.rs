//! Application credentials, token verification keys, and revoked tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::identity::state::v1 as stored;
use store::{
    About, AuditClass, AuditRank, AuditSummary, Key, OwnerField, Record, RecordLimit, Redaction, WrittenBy, audit,
};
use world::Wall;

use super::id;
use crate::signing::SigningKey;
use auth::AccessRule;
use auth::{ProjectId, RoleId, UserId};

/// A secret with which a program acts for a user in one project.
#[derive(Clone, PartialEq, Eq)]
pub struct ApplicationCredential {
    /// Its id.
    pub id: String,
    /// The user that it acts for.
    pub user: UserId,
    /// The project in which it acts.
    pub project: ProjectId,
    /// Unique for the user.
    pub name: String,
    /// The description.
    pub description: String,
    /// A PHC string.
    pub secret_hash: String,
    /// The upper bound of its roles.
    pub roles: Vec<RoleId>,
    /// When it expires.
    pub expires: Option<Wall>,
    /// Whether it may create other credentials.
    pub unrestricted: bool,
    /// The requests that it may make; empty: all.
    pub access_rules: Arc<[AccessRule]>,
    /// The chain of application credentials used to create it, nearest first. It has no more rights than they do, and
    /// is deleted with any of them.
    pub ancestors: Vec<String>,
}

impl std::fmt::Debug for ApplicationCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ApplicationCredential({} of {})", self.id, self.user)
    }
}

impl Record for ApplicationCredential {
    const TABLE: &'static str = "application-credential/";
    const ABOUT: About<ApplicationCredential> = About::<Self>::new(
        "application credential",
        WrittenBy::Api,
        RecordLimit::Count {
            setting: "limits.application_credentials",
            owner: OwnerField::user(&[2]),
            has_quota: None,
        },
    )
    .with_redaction(Redaction::Withheld)
    .audited(AuditRank(270), |stored| {
        AuditSummary::of(stored.name, stored.project_id).and(audit::USERS, stored.user_id)
    });
    const VERSION: u8 = 3;
    type Stored = stored::ApplicationCredential;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::ApplicationCredential {
        stored::ApplicationCredential {
            id: self.id.clone(),
            user_id: self.user.to_string(),
            project_id: self.project.to_string(),
            name: self.name.clone(),
            description: self.description.clone(),
            secret_hash: self.secret_hash.clone(),
            role_ids: self.roles.iter().map(RoleId::to_string).collect(),
            expires_micros: self.expires.map_or(0, Wall::as_micros),
            unrestricted: self.unrestricted,
            access_rules: self.access_rules.iter().map(super::access_rule::stored_rule).collect(),
            ancestor_ids: self.ancestors.clone(),
        }
    }
    fn from_stored(stored: stored::ApplicationCredential) -> Result<ApplicationCredential, String> {
        Ok(ApplicationCredential {
            user: id(&stored.user_id)?,
            project: id(&stored.project_id)?,
            name: stored.name,
            description: stored.description,
            secret_hash: stored.secret_hash,
            roles: stored.role_ids.iter().map(|text| id(text)).collect::<Result<_, _>>()?,
            expires: (stored.expires_micros > 0).then(|| Wall::from_micros(stored.expires_micros)),
            unrestricted: stored.unrestricted,
            access_rules: super::access_rule::rules(stored.access_rules),
            ancestors: stored.ancestor_ids,
            id: stored.id,
        })
    }
}

/// The public key of a token signing key. All are used for verification; each process chooses its own signing key.
///
/// Its owner creates it. It is deleted by the first key change after its last possible token has expired, or
/// immediately when tokens are voided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenKey {
    /// The key id, included in each token that it signed.
    pub id: [u8; 4],
    /// The Ed25519 public key.
    pub public: [u8; 32],
    /// The process that has the private key, as role/name; empty: no process signs with it any more.
    pub owner: String,
    /// When it was created.
    pub created: Wall,
    /// When it stopped signing.
    pub retired: Option<Wall>,
}

impl TokenKey {
    /// Whether the stored bytes contain a private seed, as written by an earlier release.
    pub(crate) fn has_seed(bytes: &[u8]) -> bool {
        let message = bytes.get(1..).unwrap_or_default();
        stored::TokenKey::decode(message).is_ok_and(|stored| !stored.seed.is_empty())
    }
}

impl Record for TokenKey {
    const TABLE: &'static str = "token-key/";
    const ABOUT: About<TokenKey> =
        About::new("token key", WrittenBy::Api, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = stored::TokenKey;
    type Id = str;

    fn id(&self) -> String {
        hex::encode(self.id)
    }
    fn to_stored(&self) -> stored::TokenKey {
        stored::TokenKey {
            id: hex::encode(self.id),
            seed: Bytes::new(),
            created_micros: self.created.as_micros(),
            public_key: Bytes::copy_from_slice(&self.public),
            owner: self.owner.clone(),
            retired_micros: self.retired.map_or(0, Wall::as_micros),
        }
    }
    fn from_stored(stored: stored::TokenKey) -> Result<TokenKey, String> {
        let mut id = [0; 4];
        hex::decode_to_slice(&stored.id, &mut id).map_err(|_| "its id is not 8 hexadecimal digits".to_owned())?;
        let bytes =
            |bytes: &Bytes| <[u8; 32]>::try_from(bytes.as_ref()).map_err(|_| "it is not 32 bytes long".to_owned());
        let public = match stored.seed.is_empty() {
            true => bytes(&stored.public_key)?,
            false => SigningKey::new(bytes(&stored.seed)?).public(),
        };
        let retired = (stored.retired_micros > 0).then(|| Wall::from_micros(stored.retired_micros));
        Ok(TokenKey { id, public, owner: stored.owner, created: Wall::from_micros(stored.created_micros), retired })
    }
}

/// The recorded times of a token key. Neither decreases while the key exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyClock {
    /// The latest time at which it has signed, to within five minutes.
    pub signed: Wall,
    /// The latest confirmed time that was recorded for it. Its tokens that expire by then are invalid on any clock.
    pub reached: Wall,
}

/// A record that every key change rewrites, so that concurrent changes conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenKeySet {
    /// The number of changes.
    pub changes: u64,
    /// The recorded times, by key id. An entry is removed with its key.
    pub clocks: BTreeMap<[u8; 4], KeyClock>,
}

impl TokenKeySet {
    /// The id of this singleton.
    pub const ID: &'static str = "all";
}

impl Record for TokenKeySet {
    const TABLE: &'static str = "token-key-set/";
    const ABOUT: About<TokenKeySet> = About::new("set of token keys", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::TokenKeySet;
    type Id = str;

    fn id(&self) -> String {
        TokenKeySet::ID.to_owned()
    }
    fn to_stored(&self) -> stored::TokenKeySet {
        let clocks = self.clocks.iter().map(|(id, clock)| stored::KeyClock {
            key_id: u32::from_be_bytes(*id),
            signed_micros: clock.signed.as_micros(),
            reached_micros: clock.reached.as_micros(),
        });
        stored::TokenKeySet { changes: self.changes, clocks: clocks.collect() }
    }
    fn from_stored(stored: stored::TokenKeySet) -> Result<TokenKeySet, String> {
        let clocks = stored.clocks.iter().map(|clock| {
            let signed = Wall::from_micros(clock.signed_micros);
            let reached = Wall::from_micros(clock.reached_micros);
            (clock.key_id.to_be_bytes(), KeyClock { signed, reached })
        });
        Ok(TokenKeySet { changes: stored.changes, clocks: clocks.collect() })
    }
}

/// A token revoked before its expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevokedToken {
    /// The token's audit id.
    pub audit_id: String,
    /// When the token expires, after which this record is obsolete.
    pub expires: Wall,
    /// The id of the token's user. Empty in a record of the previous release.
    pub user: String,
}

impl RevokedToken {
    /// The key for a token. Keys sort by expiry.
    pub fn key_for(audit_id: &str, expires: Wall) -> Key {
        RevokedToken::key_of_text(&format_args!("{:010}-{audit_id}", expires.as_secs()))
    }
}

impl Record for RevokedToken {
    const TABLE: &'static str = "token-revoked/";
    const ABOUT: About<RevokedToken> = About::<Self>::new(
        "revoked token",
        WrittenBy::Api,
        RecordLimit::Expiring { setting: "limits.revoked_tokens", owner: OwnerField::user(&[3]) },
    )
    .with_redaction(Redaction::Withheld)
    .with_audit_class(AuditClass::Expiring)
    .audited(AuditRank(350), |stored| AuditSummary::default().with_id(stored.audit_id));
    type Stored = stored::RevokedToken;
    type Id = str;

    fn id(&self) -> String {
        format!("{:010}-{}", self.expires.as_secs(), self.audit_id)
    }
    fn to_stored(&self) -> stored::RevokedToken {
        stored::RevokedToken {
            audit_id: self.audit_id.clone(),
            expires_micros: self.expires.as_micros(),
            user_id: self.user.clone(),
        }
    }
    fn from_stored(stored: stored::RevokedToken) -> Result<RevokedToken, String> {
        Ok(RevokedToken {
            audit_id: stored.audit_id,
            expires: Wall::from_micros(stored.expires_micros),
            user: stored.user_id,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restrictions_survive_a_round_trip() {
        let names = |id: &str| stored::ApplicationCredential {
            id: id.into(),
            user_id: "u".into(),
            project_id: "p".into(),
            ..stored::ApplicationCredential::default()
        };
        let rule =
            stored::AccessRule { id: "r".into(), service: "compute".into(), method: "GET".into(), path: "/".into() };
        for stored in [
            names("free"),
            stored::ApplicationCredential { access_rules: vec![rule], ..names("bound") },
            stored::ApplicationCredential { ancestor_ids: vec!["free".into()], ..names("made") },
        ] {
            let credential = ApplicationCredential::from_stored(stored).unwrap();
            assert_eq!(ApplicationCredential::decode(&credential.encode()), Ok(credential));
        }
    }
}
