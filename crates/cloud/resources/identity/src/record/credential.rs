//! Stored user credentials, and counts of failed logins.

use std::ops::Range;

use bytes::Bytes;
use proto::identity::state::v1 as stored;
use store::{About, AuditClass, AuditRank, AuditSummary, OwnerField, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;

use super::{Extra, id, optional, text_of};
use auth::{ProjectId, UserId};

/// The type of a key pair that signs EC2 and S3 requests. The blob is a JSON object with `access` and `secret`.
pub const EC2: &str = "ec2";
/// The type of a TOTP secret, in base32.
pub const TOTP: &str = "totp";

/// The id of the EC2 credential with this access key.
pub fn ec2_id(access: &str) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, access.as_bytes()))
}

/// A string member of an EC2 credential's JSON blob.
pub fn ec2_text(blob: &str, name: &str) -> Option<String> {
    let blob = serde_json::from_str::<serde_json::Value>(blob).ok()?;
    blob.get(name)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

/// A stored user secret: an EC2 key pair, a TOTP secret or a certificate.
///
/// It is deleted with its user, and with its project if it has one.
#[derive(Clone, PartialEq, Eq)]
pub struct UserCredential {
    /// Its id. That of an EC2 credential is the SHA-256 of its first access key.
    pub id: String,
    /// The owning user.
    pub user: UserId,
    /// The project that it is for.
    pub project: Option<ProjectId>,
    /// The type: `ec2`, `totp`, `cert`, or any client-defined string.
    pub kind: String,
    /// The secret, encrypted with the secrets key.
    pub encrypted: String,
    /// Extra attributes.
    pub extra: Extra,
    /// The application credential used to create it, which bounds its rights.
    pub parent: Option<String>,
    /// Tokens obtained with it before this time are invalid. It rises with each change, and so serves as their generation.
    pub valid_from: Wall,
    /// The last TOTP time step whose passcode was used; 0: none.
    pub used_step: u64,
    /// Earlier steps whose passcodes were never used, for the case that `used_step` is from a clock that was ahead.
    pub unused_steps: Vec<Range<u64>>,
    /// A nonce of the login that used the passcode. Without it, two logins with one passcode would write identical
    /// values, and each could mistake the other's commit for its own.
    pub last_use: Bytes,
    /// Whether the user has enrolled it as a second factor ([`crate::login::account`]).
    pub is_enrolled: bool,
    /// The hashes of its unused recovery codes.
    pub recovery_codes: Vec<Bytes>,
}

impl UserCredential {
    /// An unused credential without a project, and still without its secret.
    pub(crate) fn minimal(id: String, user: UserId, kind: String, valid_from: Wall) -> UserCredential {
        UserCredential {
            id,
            user,
            project: None,
            kind,
            encrypted: String::new(),
            extra: Extra::default(),
            parent: None,
            valid_from,
            used_step: 0,
            unused_steps: Vec::new(),
            last_use: Bytes::new(),
            is_enrolled: false,
            recovery_codes: Vec::new(),
        }
    }

    /// Whether it is of this kind.
    pub fn is(&self, kind: &str) -> bool {
        self.kind.eq_ignore_ascii_case(kind)
    }
}

impl std::fmt::Debug for UserCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UserCredential({} {} of {})", self.kind, self.id, self.user)
    }
}

impl Record for UserCredential {
    const TABLE: &'static str = "user-credential/";
    const ABOUT: About<UserCredential> = About::<Self>::new(
        "credential",
        WrittenBy::Api,
        RecordLimit::Count { setting: "limits.credentials", owner: OwnerField::user(&[2]), has_quota: None },
    )
    .with_redaction(Redaction::Withheld)
    .audited(AuditRank(280), |stored| {
        AuditSummary::of(stored.r#type, stored.project_id).and(audit::USERS, stored.user_id)
    });
    type Stored = stored::UserCredential;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::UserCredential {
        stored::UserCredential {
            id: self.id.clone(),
            user_id: self.user.to_string(),
            project_id: text_of(&self.project),
            r#type: self.kind.clone(),
            encrypted: self.encrypted.clone(),
            extra_json: self.extra.to_stored(),
            application_credential_id: self.parent.clone().unwrap_or_default(),
            valid_from_micros: self.valid_from.as_micros(),
            used_step: self.used_step,
            unused_steps: self
                .unused_steps
                .iter()
                .map(|steps| stored::StepRange { start: steps.start, end: steps.end })
                .collect(),
            last_use: self.last_use.clone(),
            is_enrolled: self.is_enrolled,
            recovery_codes: self.recovery_codes.clone(),
        }
    }
    fn from_stored(stored: stored::UserCredential) -> Result<UserCredential, String> {
        Ok(UserCredential {
            id: stored.id,
            user: id(&stored.user_id)?,
            project: optional(&stored.project_id)?,
            kind: stored.r#type,
            encrypted: stored.encrypted,
            extra: Extra::from_stored(stored.extra_json),
            parent: Some(stored.application_credential_id).filter(|id| !id.is_empty()),
            valid_from: Wall::from_micros(stored.valid_from_micros),
            used_step: stored.used_step,
            unused_steps: stored.unused_steps.iter().map(|steps| steps.start..steps.end).collect(),
            last_use: stored.last_use,
            is_enrolled: stored.is_enrolled,
            recovery_codes: stored.recovery_codes,
        })
    }
}

/// A user's failed attempts since the last login. Exists only if lockout is configured, and is deleted by the next
/// login or with the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedLogins {
    /// The user.
    pub user: UserId,
    /// The number of failures.
    pub count: u64,
    /// The time of the last failure.
    pub last: Wall,
}

impl Record for FailedLogins {
    const TABLE: &'static str = "failed-logins/";
    const ABOUT: About<FailedLogins> =
        About::new("count of failed logins", WrittenBy::Api, RecordLimit::Parent("one per user"))
            .with_redaction(Redaction::Withheld)
            .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::FailedLogins;
    type Id = UserId;

    fn id(&self) -> String {
        self.user.to_string()
    }
    fn to_stored(&self) -> stored::FailedLogins {
        stored::FailedLogins { user_id: self.user.to_string(), count: self.count, last_micros: self.last.as_micros() }
    }
    fn from_stored(stored: stored::FailedLogins) -> Result<FailedLogins, String> {
        let (count, last) = (stored.count, Wall::from_micros(stored.last_micros));
        Ok(FailedLogins { user: id(&stored.user_id)?, count, last })
    }
}
