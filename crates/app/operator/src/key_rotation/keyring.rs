//! The rotation of the secrets key, after the new key has reached the control hosts.
//!
//! Each step is one commit, and every state between them is valid: secrets name their keys, and a key is dropped only in a
//! state in which no secret names it. Encrypted secrets exist only in the tables of [`INDEXES`].
//! Operations refer to them by id, and contain no copies.

use std::collections::BTreeSet;

use balancers::tls_file::{self, TlsFile};
use bytes::Bytes;
use identity::index::{DIRECTORIES_BY_KEY, PROVIDERS_BY_KEY, SECRETS_BY_KEY};
use identity::record::{DomainConfig, IdentityProvider, UserCredential};
use importer::journal::{self, Chunk};
use key_manager::EncryptedPayload;
use members::host::{self, Host};
use records::saved_secrets;
use recycle_bin::BinEntry;
use secrets::{SecretsKey, SecretsKeys, Subject, Vault};
use servers::firmware_state::{self, FirmwareStateRecord};
use store::{Key, Reader, Record, Txn, View};
use volumes::{BY_SECRETS_KEY, VolumeRecord};
use world::World;

use crate::key_rotation::error::{RotationError, require_format};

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
        require_format(store_format::mark::level(reader).0)?;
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
            match reencrypt_record(world, vault, (reader, &mut change), key, &value) {
                Ok(fresh) => {
                    txn.merge(change).replace(key.clone(), entry.modified, fresh);
                    batch.reencrypted += 1;
                    bytes += value.len();
                }
                Err(reason) => batch.skipped.push(reason),
            }
            batch.last = Some(key.clone());
        }
        Ok::<_, RotationError>(batch)
    });
    Ok(decided.await?.value)
}

/// The record with its secret under the active key, on which `txn` then depends. The error names the resource.
fn reencrypt_record(
    world: &World,
    vault: &Vault,
    (reader, txn): (&Reader<'_>, &mut Txn),
    key: &Key,
    value: &[u8],
) -> Result<Bytes, String> {
    let record = if key.as_bytes().starts_with(UserCredential::TABLE.as_bytes()) {
        let mut credential = UserCredential::decode(value).map_err(|error| error.to_string())?;
        let fresh = vault.reencrypt(world, (reader, txn), Subject::Credential(&credential.id), &credential.encrypted);
        credential.encrypted = fresh.map_err(|error| format!("credential {}: {}", credential.id, error.0))?;
        credential.encode()
    } else if key.as_bytes().starts_with(FirmwareStateRecord::TABLE.as_bytes()) {
        let mut state = FirmwareStateRecord::decode(value).map_err(|error| error.to_string())?;
        let server = state.key_subject();
        let fresh = vault.reencrypt(world, (reader, txn), Subject::FirmwareState(&server), &state.key);
        state.key = fresh.map_err(|error| format!("server {server}: {}", error.0))?;
        state.encode()
    } else if key.as_bytes().starts_with(IdentityProvider::TABLE.as_bytes()) {
        let mut provider = IdentityProvider::decode(value).map_err(|error| error.to_string())?;
        if let Some(oidc) = &mut provider.oidc {
            let subject = Subject::ClientSecret(&provider.id);
            let fresh = vault.reencrypt(world, (reader, txn), subject, &oidc.encrypted_secret);
            oidc.encrypted_secret = fresh.map_err(|error| format!("identity provider {}: {}", provider.id, error.0))?;
        }
        provider.encode()
    } else if key.as_bytes().starts_with(EncryptedPayload::TABLE.as_bytes()) {
        let mut payload = EncryptedPayload::decode(value).map_err(|error| error.to_string())?;
        payload
            .reencrypt(world, vault, reader, txn)
            .map_err(|error| format!("secret {}: {}", payload.secret, error.0))?;
        payload.encode()
    } else if key.as_bytes().starts_with(Chunk::TABLE.as_bytes()) {
        let mut chunk = Chunk::decode(value).map_err(|error| error.to_string())?;
        let fresh = vault.reencrypt(world, (reader, txn), Subject::TakeoverChunk(&chunk.id), &chunk.encrypted);
        chunk.encrypted = fresh.map_err(|error| format!("takeover documents {}: {}", chunk.id, error.0))?;
        chunk.encode()
    } else if key.as_bytes().starts_with(DomainConfig::TABLE.as_bytes()) {
        let mut config = DomainConfig::decode(value).map_err(|error| error.to_string())?;
        if let Some(password) = &mut config.encrypted_password {
            let fresh = vault.reencrypt(world, (reader, txn), Subject::BindPassword(config.domain.as_str()), password);
            *password = fresh.map_err(|error| format!("directory of domain {}: {}", config.domain, error.0))?;
        }
        config.encode()
    } else if key.as_bytes().starts_with(Host::TABLE.as_bytes()) {
        let mut host = Host::decode(value).map_err(|error| error.to_string())?;
        if let Some(saved) = &mut host.settings {
            let fresh = vault.reencrypt(world, (reader, txn), Subject::HostSettings(&host.name), &saved.encrypted);
            saved.encrypted = fresh.map_err(|error| format!("host {}: {}", host.name, error.0))?;
        }
        host.encode()
    } else if key.as_bytes().starts_with(TlsFile::TABLE.as_bytes()) {
        let mut file = TlsFile::decode(value).map_err(|error| error.to_string())?;
        if let Some(encrypted) = &mut file.encrypted_key {
            let fresh = vault.reencrypt(world, (reader, txn), Subject::BalancerKey(&file.id.to_string()), encrypted);
            *encrypted = fresh.map_err(|error| format!("load balancer {}: {}", file.balancer, error.0))?;
        }
        file.encode()
    } else if key.as_bytes().starts_with(BinEntry::TABLE.as_bytes()) {
        let mut entry = BinEntry::decode(value).map_err(|error| error.to_string())?;
        for saved in entry.records.iter_mut().filter(|saved| saved_secrets::find_key_id(saved).is_some()) {
            let fresh = reencrypt_record(world, vault, (reader, txn), &saved.key, &saved.value);
            saved.value = fresh.map_err(|reason| format!("deleted {reason}"))?;
        }
        entry.encode()
    } else {
        let mut volume = VolumeRecord::decode(value).map_err(|error| error.to_string())?;
        if let Some(encryption) = &mut volume.encryption {
            let fresh = vault.reencrypt(world, (reader, txn), Subject::VolumeKey, &encryption.key);
            encryption.key = fresh.map_err(|error| format!("volume {}: {}", volume.id, error.0))?;
        }
        volume.encode()
    };
    Ok(record)
}

/// Drops the old keys, and those in `held`, that no stored secret needs. Returns their ids.
pub(crate) async fn drop_unused(view: &View, held: &[String]) -> Result<Vec<String>, RotationError> {
    let decided = view.decide(|reader, txn| {
        require_format(store_format::mark::level(reader).0)?;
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
