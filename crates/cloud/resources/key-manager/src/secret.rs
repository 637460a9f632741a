//! The record of a secret, and the rules of its metadata.

use std::collections::BTreeMap;
use std::str::FromStr;

use proto::secret::state::v1 as pb;
use store::{About, AuditRank, Key, OwnerField, Record, RecordLimit, Redaction, WrittenBy};
use world::{TimeBounds, Wall};

use crate::error::{Error, UnknownName, parse_stored};
use crate::header::{Access, Header};
use crate::id::{Reference, SecretId};
use crate::item::{self, Item};
use crate::payload::{ContentType, EncryptedPayload, Payload};
use crate::quota::{self, Resource};

/// The tenant's statement about a payload. As in Barbican, the payload is not checked against it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecretType {
    /// Any data.
    #[default]
    Opaque,
    /// A symmetric key.
    Symmetric,
    /// A public key.
    Public,
    /// A private key.
    Private,
    /// A password.
    Passphrase,
    /// A certificate.
    Certificate,
}

impl SecretType {
    /// Its name in the API and in the store.
    pub const fn name(self) -> &'static str {
        match self {
            SecretType::Opaque => "opaque",
            SecretType::Symmetric => "symmetric",
            SecretType::Public => "public",
            SecretType::Private => "private",
            SecretType::Passphrase => "passphrase",
            SecretType::Certificate => "certificate",
        }
    }
}

impl FromStr for SecretType {
    type Err = UnknownName;

    fn from_str(name: &str) -> Result<SecretType, UnknownName> {
        let all = [Self::Opaque, Self::Symmetric, Self::Public, Self::Private, Self::Passphrase, Self::Certificate];
        all.into_iter().find(|known| known.name() == name.trim()).ok_or(UnknownName)
    }
}

/// The attributes that are fixed at a secret's creation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretAttributes {
    /// Its type.
    pub secret_type: SecretType,
    /// The algorithm, as a note.
    pub algorithm: Option<String>,
    /// The cipher mode, as a note.
    pub mode: Option<String>,
    /// The key size, as a note.
    pub bit_length: Option<u32>,
    /// When it expires.
    pub expires: Option<Wall>,
}

/// A request for a secret.
#[derive(Clone, Debug, Default)]
pub struct NewSecret {
    /// Its name.
    pub name: Option<String>,
    /// Its attributes.
    pub attributes: SecretAttributes,
    /// `None`: a second request adds it.
    pub payload: Option<Payload>,
}

/// A secret without its payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret {
    /// Its id.
    pub id: SecretId,
    /// Its owner, name, ACL and consumers.
    pub header: Header,
    /// Its fixed attributes.
    pub attributes: SecretAttributes,
    /// The type of its payload; `None`: it has none yet.
    pub content_type: Option<ContentType>,
    /// The tenant's metadata. Keys are in lower case.
    pub metadata: BTreeMap<String, String>,
}

/// A change of a secret's metadata.
#[derive(Clone, Copy, Debug)]
pub enum MetadataChange<'a> {
    /// Replaces all of it.
    Replace(&'a BTreeMap<String, String>),
    /// Adds a new key with its value.
    Add(&'a str, &'a str),
    /// Changes the value of an existing key.
    Update(&'a str, &'a str),
    /// Removes a key, if it exists.
    Remove(&'a str),
}

impl Secret {
    /// The value of a metadata key.
    pub fn find_metadatum(&self, key: &str) -> Result<&String, Error> {
        self.metadata.get(&key.to_ascii_lowercase()).ok_or(Error::PartNotFound("Secret metadata not found."))
    }

    pub(crate) fn change_metadata(&mut self, change: MetadataChange<'_>) -> Result<(), Error> {
        match change {
            MetadataChange::Replace(all) => {
                self.metadata.clear();
                all.iter().try_for_each(|(key, value)| self.set_metadatum(key, value))
            }
            MetadataChange::Add(key, _) if self.find_metadatum(key).is_ok() => {
                Err(Error::Conflict("Conflict. Key in request is already in the secret metadata. Change it with PUT."))
            }
            MetadataChange::Add(key, value) => self.set_metadatum(key, value),
            MetadataChange::Update(key, value) => {
                self.find_metadatum(key)?;
                self.set_metadatum(key, value)
            }
            MetadataChange::Remove(key) => {
                self.metadata.remove(&key.to_ascii_lowercase());
                Ok(())
            }
        }
    }

    fn set_metadatum(&mut self, key: &str, value: &str) -> Result<(), Error> {
        if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            let reason = "Invalid Key. Key must be URL safe: use letters, digits, '-' and '_'";
            return Err(Error::Invalid { property: "key", reason });
        }
        self.metadata.insert(key.to_ascii_lowercase(), value.to_owned());
        Ok(())
    }
}

impl Item for Secret {
    const RESOURCE: Resource = Resource::Secrets;
    const DESCRIBE: Access = Access::DescribeSecret;
    const DELETE: Access = Access::DeleteSecret;

    fn report_missing(id: SecretId) -> Error {
        Error::NotFound(Reference::Secret(id))
    }

    fn header(&self) -> &Header {
        &self.header
    }

    fn header_mut(&mut self) -> &mut Header {
        &mut self.header
    }

    fn may_have_expired(&self, time: TimeBounds) -> bool {
        // The later bound, so that a clock that is set back does not revive a secret.
        self.attributes.expires.is_some_and(|expires| time.may_have_passed(expires))
    }

    fn payload_key(&self) -> Option<Key> {
        self.content_type.map(|_| EncryptedPayload::key_of(&self.id))
    }
}

const LIMIT: RecordLimit = RecordLimit::Count {
    setting: "limits.secrets",
    owner: OwnerField::project(&[2, 1]),
    has_quota: Some(|reader, project| quota::is_set(reader, project, Resource::Secrets)),
};

/// Removed on request, or by [`crate::cleanup`].
impl Record for Secret {
    const TABLE: &'static str = "km/secret/";
    const ABOUT: About<Secret> = About::<Self>::new("secret", WrittenBy::Both, LIMIT)
        .counted(item::list_counts::<Secret>)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(160), |stored| Header::summarize(stored.header));
    type Stored = pb::Secret;
    type Id = SecretId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Secret {
        pb::Secret {
            id: self.id(),
            header: Some(self.header.to_stored()),
            secret_type: self.attributes.secret_type.name().to_owned(),
            algorithm: self.attributes.algorithm.clone(),
            mode: self.attributes.mode.clone(),
            bit_length: self.attributes.bit_length,
            expires_us: self.attributes.expires.map(Wall::as_micros),
            content_type: self.content_type.map(|content_type| content_type.name().to_owned()),
            metadata: self.metadata.clone(),
        }
    }

    fn from_stored(stored: pb::Secret) -> Result<Secret, String> {
        Ok(Secret {
            id: parse_stored(&stored.id)?,
            header: Header::from_stored(stored.header)?,
            attributes: SecretAttributes {
                secret_type: parse_stored(&stored.secret_type)?,
                algorithm: stored.algorithm,
                mode: stored.mode,
                bit_length: stored.bit_length,
                expires: stored.expires_us.map(Wall::from_micros),
            },
            content_type: stored.content_type.as_deref().map(parse_stored).transpose()?,
            metadata: stored.metadata,
        })
    }
}
