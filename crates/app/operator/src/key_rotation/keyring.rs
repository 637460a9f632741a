//! The rotation of the secrets key, after the new key has reached the control hosts.
//!
//! Each step is one commit, and every state between them is valid: secrets name their keys, and a key is dropped only in a
//! state in which no secret names it. Encrypted secrets exist only in the tables of [`INDEXES`].
//! Operations refer to them by id, and contain no copies.

use std::collections::BTreeSet;
use std::fmt::Display;

use balancers::tls_file::{self, TlsFile};
use bytes::Bytes;
use identity::index::{DIRECTORIES_BY_KEY, PROVIDERS_BY_KEY, SECRETS_BY_KEY};
use identity::record::{DomainConfig, IdentityProvider, UserCredential};
use importer::journal::{self, Chunk};
use key_manager::EncryptedPayload;
use members::host::{self, Host};
use records::saved_secrets;
use recycle_bin::BinEntry;
use secrets::{SecretsKey, SecretsKeys, Subject, Vault, VaultError};
use servers::firmware_state::{self, FirmwareStateRecord};
use store::{DecodeError, Key, Reader, Record, Txn, View};
use volumes::{BY_SECRETS_KEY, VolumeRecord};
use world::World;

use crate::key_rotation::error::RotationError;

/// The indexes of all stored secrets by key id.
const INDEXES: [&str; 10] = [
    saved_secrets::BY_SECRETS_KEY,
    journal::BY_SECRETS_KEY,
    key_manager::BY_SECRETS_KEY,
    DIRECTORIES_BY_KEY,
    PROVIDERS_BY_KEY,
    SECRETS_BY_KEY,
    host::BY_SECRETS_KEY,
    BY_SECRETS_KEY,
    firmware_state::BY_SECRETS_KEY,
    tls_file::BY_SECRETS_KEY,
];
/// A record takes two of a transaction's 100 operations.
pub(crate) const BATCH_RECORDS_MAX: usize = 32;
/// A batch ends when it has this many bytes. With one more record of the largest size it fits into a transaction.
const BATCH_BYTES: usize = 128 << 10;
/// Limits the record's size: of old keys, and of the ids of dropped ones.
const KEYS_MAX: usize = 1000;

/// The number of stored secrets that are encrypted with the key `id`.
pub(crate) fn count_secrets(reader: &Reader<'_>, id: &str) -> usize {
    INDEXES.into_iter().map(|index| reader.keys_by(index, id).count()).sum()
}

/// Makes `id` the key that encrypts. The key that did so is retained.
pub(crate) async fn activate(world: &World, view: &View, vault: &Vault, id: &str) -> Result<(), RotationError> {
    vault.require_key(id).map_err(|error| RotationError::Refused(error.0))?;
    let decided = view.decide(|reader, txn| {
        let known = SecretsKeys::read(reader)?;
        if known.active.id == id {
            return Ok(());
        }
        if known.retained.iter().any(|key| key.id == id) || known.dropped.iter().any(|dropped| dropped == id) {
            let reason = format!("another rotation has replaced the secrets key {id}: run the command again");
            return Err(RotationError::Refused(reason));
        }
        if known.retained.len() >= KEYS_MAX {
            let reason = format!("the cell has {KEYS_MAX} old secrets keys: run `mainstay keys drop secrets` first");
            return Err(RotationError::Refused(reason));
        }
        let mut keys = SecretsKeys::depend_on(reader, txn)?;
        let previous = std::mem::replace(&mut keys.active, SecretsKey { id: id.to_owned(), activated: world.wall() });
        keys.retained.push(previous);
        txn.put(keys.key(), keys.encode());
        Ok(())
    });
    decided.await.map(drop)
}

/// The result of one batch.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) reencrypted: u32,
    /// The reason for each secret that stays under its old key.
    pub(crate) skipped: Vec<String>,
    /// The last record of the batch; `None`: no record was left.
    pub(crate) last: Option<Key>,
}

/// Re-encrypts the first secrets after the record `after` that have an old key.
pub(crate) async fn reencrypt(
    world: &World,
    view: &View,
    vault: &Vault,
    after: Option<&Key>,
) -> Result<Batch, RotationError> {
    let decided = view.decide(|reader, txn| {
        let (keys, mut pending) = (SecretsKeys::read(reader)?, BTreeSet::new());
        for (old, index) in keys.retained.iter().flat_map(|old| INDEXES.map(|index| (old, index))) {
            pending.extend(reader.keys_between(index, &old.id, (after, None)).take(BATCH_RECORDS_MAX));
        }
        let (mut batch, mut bytes) = (Batch::default(), 0);
        for key in pending.into_iter().take(BATCH_RECORDS_MAX) {
            let Some(entry) = reader.entry(key).filter(|_| bytes < BATCH_BYTES) else { break };
            let value = entry.record().cloned().unwrap_or_default();
            let mut change = Txn::new();
            match reencrypt_record(world, vault, reader, &mut change, key, &value) {
                Ok(fresh) => {
                    txn.merge(change).replace(key.clone(), entry.modified, fresh);
                    batch.reencrypted += 1;
                    bytes += value.len();
                }
                Err(error) => batch.skipped.push(error.to_string()),
            }
            batch.last = Some(key.clone());
        }
        Ok::<_, RotationError>(batch)
    });
    Ok(decided.await?.value)
}

/// The reason why a record is skipped.
#[derive(Debug, thiserror::Error)]
enum ReencryptError {
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    #[error("{kind} {id}: {}", cause.0)]
    Vault { kind: &'static str, id: String, cause: VaultError },
    #[error("deleted {0}")]
    InBin(Box<ReencryptError>),
}

/// Adds the owner of a secret to an error of the vault.
fn name_owner(kind: &'static str, id: &impl Display) -> impl FnOnce(VaultError) -> ReencryptError {
    move |cause| ReencryptError::Vault { kind, id: id.to_string(), cause }
}

/// The record with its secret under the active key, on which `txn` then depends.
fn reencrypt_record(
    world: &World,
    vault: &Vault,
    reader: &Reader<'_>,
    txn: &mut Txn,
    key: &Key,
    value: &[u8],
) -> Result<Bytes, ReencryptError> {
    let record = if key.as_bytes().starts_with(UserCredential::TABLE.as_bytes()) {
        let mut credential = UserCredential::decode(value)?;
        let fresh = vault.reencrypt(world, (reader, txn), Subject::Credential(&credential.id), &credential.encrypted);
        credential.encrypted = fresh.map_err(name_owner("credential", &credential.id))?;
        credential.encode()
    } else if key.as_bytes().starts_with(FirmwareStateRecord::TABLE.as_bytes()) {
        let mut state = FirmwareStateRecord::decode(value)?;
        let server = state.key_subject();
        let fresh = vault.reencrypt(world, (reader, txn), Subject::FirmwareState(&server), &state.key);
        state.key = fresh.map_err(name_owner("server", &server))?;
        state.encode()
    } else if key.as_bytes().starts_with(IdentityProvider::TABLE.as_bytes()) {
        let mut provider = IdentityProvider::decode(value)?;
        if let Some(oidc) = &mut provider.oidc {
            let subject = Subject::ClientSecret(&provider.id);
            let fresh = vault.reencrypt(world, (reader, txn), subject, &oidc.encrypted_secret);
            oidc.encrypted_secret = fresh.map_err(name_owner("identity provider", &provider.id))?;
        }
        provider.encode()
    } else if key.as_bytes().starts_with(EncryptedPayload::TABLE.as_bytes()) {
        let mut payload = EncryptedPayload::decode(value)?;
        payload.reencrypt(world, vault, reader, txn).map_err(name_owner("secret", &payload.secret))?;
        payload.encode()
    } else if key.as_bytes().starts_with(Chunk::TABLE.as_bytes()) {
        let mut chunk = Chunk::decode(value)?;
        let fresh = vault.reencrypt(world, (reader, txn), Subject::TakeoverChunk(&chunk.id), &chunk.encrypted);
        chunk.encrypted = fresh.map_err(name_owner("takeover documents", &chunk.id))?;
        chunk.encode()
    } else if key.as_bytes().starts_with(DomainConfig::TABLE.as_bytes()) {
        let mut config = DomainConfig::decode(value)?;
        if let Some(password) = &mut config.encrypted_password {
            let fresh = vault.reencrypt(world, (reader, txn), Subject::BindPassword(config.domain.as_str()), password);
            *password = fresh.map_err(name_owner("directory of domain", &config.domain))?;
        }
        config.encode()
    } else if key.as_bytes().starts_with(Host::TABLE.as_bytes()) {
        let mut host = Host::decode(value)?;
        if let Some(saved) = &mut host.settings {
            let fresh = vault.reencrypt(world, (reader, txn), Subject::HostSettings(&host.name), &saved.encrypted);
            saved.encrypted = fresh.map_err(name_owner("host", &host.name))?;
        }
        host.encode()
    } else if key.as_bytes().starts_with(TlsFile::TABLE.as_bytes()) {
        let mut file = TlsFile::decode(value)?;
        if let Some(encrypted) = &mut file.encrypted_key {
            let fresh = vault.reencrypt(world, (reader, txn), Subject::BalancerKey(&file.id.to_string()), encrypted);
            *encrypted = fresh.map_err(name_owner("load balancer", &file.balancer))?;
        }
        file.encode()
    } else if key.as_bytes().starts_with(BinEntry::TABLE.as_bytes()) {
        let mut entry = BinEntry::decode(value)?;
        for saved in entry.records.iter_mut().filter(|saved| saved_secrets::find_key_id(saved).is_some()) {
            let fresh = reencrypt_record(world, vault, reader, txn, &saved.key, &saved.value);
            saved.value = fresh.map_err(|error| ReencryptError::InBin(Box::new(error)))?;
        }
        entry.encode()
    } else {
        let mut volume = VolumeRecord::decode(value)?;
        if let Some(encryption) = &mut volume.encryption {
            let fresh = vault.reencrypt(world, (reader, txn), Subject::VolumeKey, &encryption.key);
            encryption.key = fresh.map_err(name_owner("volume", &volume.id))?;
        }
        volume.encode()
    };
    Ok(record)
}

/// Drops the old keys, and those in `held`, that no stored secret needs. Returns their ids.
pub(crate) async fn drop_unused(view: &View, held: &[String]) -> Result<Vec<String>, RotationError> {
    let decided = view.decide(|reader, txn| {
        if reader.has_unreadable() {
            let reason = "no key is dropped while the store has records that cannot be read: see `mainstay status`";
            return Err(RotationError::Refused(reason.to_owned()));
        }
        let known = SecretsKeys::read(reader)?;
        let is_used = |id: &str| INDEXES.into_iter().any(|index| reader.keys_by(index, id).next().is_some());
        let candidates = known.retained.iter().map(|key| &key.id).chain(held.iter().take(KEYS_MAX));
        let unused = candidates.filter(|id| **id != known.active.id && !known.dropped.contains(id) && !is_used(id));
        let unused: Vec<String> = unused.cloned().collect::<BTreeSet<_>>().into_iter().collect();
        if !unused.is_empty() {
            let mut keys = SecretsKeys::depend_on(reader, txn)?;
            keys.retained.retain(|key| !unused.contains(&key.id));
            keys.dropped.drain(..keys.dropped.len().saturating_sub(KEYS_MAX));
            keys.dropped.extend_from_slice(&unused);
            txn.put(keys.key(), keys.encode());
        }
        Ok(unused)
    });
    Ok(decided.await?.value)
}
