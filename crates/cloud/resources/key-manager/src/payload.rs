//! The payloads of secrets. They are records of their own, so that lists, changes of metadata and bundles never touch them.

use std::fmt;
use std::str::FromStr;

use auth::ProjectId;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proto::secret::state::v1 as pb;
use secrets::{Subject, Vault, VaultError};
use store::{About, AuditClass, OwnerField, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};
use world::World;

use crate::error::{Error, UnknownName, parse_stored};
use crate::id::SecretId;

/// The maximum size of a payload. Its encrypted form is 2.7 times as large, and must fit into one value of the store.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// The media type of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentType {
    /// UTF-8 text.
    Text,
    /// Any bytes.
    Binary,
    /// A private key. It is not parsed.
    Pkcs8,
}

impl ContentType {
    /// All types.
    pub const ALL: [ContentType; 3] = [ContentType::Text, ContentType::Binary, ContentType::Pkcs8];

    /// Its name in the API and in the store.
    pub const fn name(self) -> &'static str {
        match self {
            ContentType::Text => "text/plain",
            ContentType::Binary => "application/octet-stream",
            ContentType::Pkcs8 => "application/pkcs8",
        }
    }
}

impl FromStr for ContentType {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<ContentType, UnknownName> {
        let compact = text.to_ascii_lowercase().replace([' ', '\t', '"'], "");
        let name = compact.strip_suffix(";charset=utf-8").unwrap_or(&compact);
        ContentType::ALL.into_iter().find(|known| known.name() == name).ok_or(UnknownName)
    }
}

/// A payload in clear text.
#[derive(Clone, PartialEq, Eq)]
pub struct Payload {
    /// The type with which it was stored.
    pub content_type: ContentType,
    /// The data.
    pub bytes: Vec<u8>,
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Payload").field("content_type", &self.content_type).finish_non_exhaustive()
    }
}

impl Payload {
    /// The text that the vault encrypts, if the payload is valid.
    pub(crate) fn encode(&self) -> Result<String, Error> {
        if self.bytes.is_empty() {
            return Err(Error::Invalid { property: "payload", reason: "If 'payload' specified, must be non empty" });
        }
        if self.bytes.len() > PAYLOAD_BYTES_MAX {
            return Err(Error::TooLarge { part: "a payload", bytes_max: PAYLOAD_BYTES_MAX });
        }
        Ok(STANDARD.encode(&self.bytes))
    }
}

/// A stored payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptedPayload {
    /// Its secret.
    pub secret: SecretId,
    /// The owner.
    pub project: ProjectId,
    /// The payload, encrypted for [`Subject::TenantSecret`].
    pub encrypted: String,
}

impl EncryptedPayload {
    pub(crate) fn decrypt(&self, vault: &Vault) -> Result<Vec<u8>, VaultError> {
        let text = vault.decrypt_for(Subject::TenantSecret(&self.id()), &self.encrypted)?;
        STANDARD.decode(text).map_err(|_| VaultError(format!("the payload of secret {} is damaged", self.secret)))
    }

    /// Encrypts it with the active key, which becomes a precondition of `txn`.
    pub fn reencrypt(
        &mut self,
        world: &World,
        vault: &Vault,
        reader: &Reader<'_>,
        txn: &mut Txn,
    ) -> Result<(), VaultError> {
        self.encrypted = vault.reencrypt(world, (reader, txn), Subject::TenantSecret(&self.id()), &self.encrypted)?;
        Ok(())
    }
}

/// Removed with its secret.
impl Record for EncryptedPayload {
    const TABLE: &'static str = "km/payload/";
    const ABOUT: About<EncryptedPayload> =
        About::<Self>::new("payload of a secret", WrittenBy::Both, RecordLimit::Bytes(OwnerField::project(&[2])))
            .with_redaction(Redaction::Withheld)
            .with_audit_class(AuditClass::Internal);
    type Stored = pb::EncryptedPayload;
    type Id = SecretId;

    fn id(&self) -> String {
        self.secret.to_string()
    }

    fn to_stored(&self) -> pb::EncryptedPayload {
        pb::EncryptedPayload { secret: self.id(), project: self.project.to_string(), encrypted: self.encrypted.clone() }
    }

    fn from_stored(stored: pb::EncryptedPayload) -> Result<EncryptedPayload, String> {
        Ok(EncryptedPayload {
            secret: parse_stored(&stored.secret)?,
            project: parse_stored(&stored.project)?,
            encrypted: stored.encrypted,
        })
    }
}
