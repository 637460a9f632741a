//! A balancer's copies of certificates, CAs and revocation lists. With them, a failover needs no key manager.
//!
//! The id of a file is derived from its balancer and its content. So the content of an id never changes, and naming an unchanged
//! secret again writes nothing. A balancer may have more files than fit into a transaction: the excess of new files is stored
//! before the change that refers to them, and the excess of unused files is removed by its operation. The balancer's record
//! orders these commits, so a file that it refers to always exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use networks::{NetError, ProjectId};
use ring::digest::{Context, SHA256};
use secrets::{Subject, Vault, VaultError};
use store::{Index, Reader, Record, Txn};
use world::ids::uuid::Uuid;
use world::{Wall, World};

use crate::error::BalancerError;
use crate::id::BalancerId;
use crate::model::Balancer;
use crate::tls::{Content, Summary, TlsFileId};

/// Files by the id of the secrets key that encrypts their private key.
pub const BY_SECRETS_KEY: &str = "balancer TLS files by secrets key";
/// Files by balancer.
const BY_BALANCER: &str = "balancer TLS files";
/// Files by [`format_expiry`].
const BY_EXPIRY: &str = "balancer TLS files by expiry";

/// Files fill a transaction up to this many operations. The rest is for the VIP port, the operation and the audit log.
const OPERATIONS_MAX: usize = 68;
/// The most new files of one commit.
pub(crate) const BATCH_FILES_MAX: usize = 50;
/// Their bytes. The rest of a transaction suffices for the largest record of a balancer.
const BATCH_BYTES_MAX: usize = 240 * 1024;

/// A copy of the content of a reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFile {
    /// Its id.
    pub id: TlsFileId,
    /// The project of its balancer.
    pub project: ProjectId,
    /// Its balancer.
    pub balancer: BalancerId,
    /// The certificates or revocation lists.
    pub public_pem: String,
    /// The private key, encrypted for [`Subject::BalancerKey`] with the file's id.
    pub encrypted_key: Option<String>,
    /// Its subject, names and expiry.
    pub summary: Summary,
}

impl TlsFile {
    /// The file for the balancer's node, with the key in clear text.
    pub fn decrypt(&self, vault: &Vault) -> Result<node_spec::balancer::TlsFile, VaultError> {
        let mut pem = self.public_pem.clone();
        if let Some(key) = &self.encrypted_key {
            pem.push_str(&vault.decrypt_in_step(Subject::BalancerKey(&self.id.to_string()), key)?);
        }
        Ok(node_spec::balancer::TlsFile { id: self.id, pem })
    }
}

pub(crate) fn indexes() -> [Index; 3] {
    [
        Index::of::<TlsFile>(BY_BALANCER, |file, terms| terms.add(file.balancer)),
        Index::of::<TlsFile>(BY_EXPIRY, |file, terms| terms.extend(file.summary.expires.map(format_expiry))),
        Index::of::<TlsFile>(BY_SECRETS_KEY, |file, terms| {
            terms.extend(file.encrypted_key.as_deref().map(secrets::key_id));
        }),
    ]
}

/// A term that sorts by time.
fn format_expiry(expires: Wall) -> String {
    format!("{:016x}", expires.sort_key())
}

/// The files that expired before `now`, the most recent first.
pub fn list_expired(reader: &Reader<'_>, now: Wall, limit: usize) -> Vec<TlsFile> {
    let expired = reader.terms_under(BY_EXPIRY, "", (None, Some(&format_expiry(now)))).rev().take(limit);
    expired.filter_map(|(_, key)| Some(TlsFile::decode_entry(reader.entry(key)?).ok()?.0)).collect()
}

/// The id of a balancer's copy of `content`.
pub(crate) fn derive_id(balancer: BalancerId, content: &Content) -> TlsFileId {
    let mut hash = Context::new(&SHA256);
    hash.update(balancer.as_uuid().as_bytes());
    hash.update(content.public_pem.as_bytes());
    hash.update(content.key_pem.as_deref().unwrap_or_default().as_bytes());
    let bytes = *hash.finish().as_ref().first_chunk().expect("SHA-256 is longer than an id");
    TlsFileId::from_uuid(Uuid::from_bytes(bytes))
}

/// Whether a transaction has all new files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// It has all.
    Complete,
    /// It is full, and more remain.
    Partial,
}

/// Deletes a batch of files that `balancer` does not refer to. If that adds to `txn`, the caller must replace the balancer's record in
/// it, so that it conflicts with a request that uses one of them again.
pub fn remove_unused(reader: &Reader<'_>, txn: &mut Txn, balancer: &Balancer) {
    let used: BTreeSet<_> = balancer.list_tls_files().iter().map(TlsFile::key_of).collect();
    let capacity = OPERATIONS_MAX.saturating_sub(txn.operations());
    for key in reader.keys_by(BY_BALANCER, &balancer.id.to_string()).filter(|key| !used.contains(*key)).take(capacity) {
        txn.delete(key.clone());
    }
}

/// Encrypts and stores new files.
#[derive(Clone, Copy)]
pub struct FileWriter<'a> {
    /// The source of nonces.
    pub world: &'a World,
    /// The vault for private keys.
    pub vault: &'a Vault,
}

impl FileWriter<'_> {
    /// Adds one batch of those `contents` that are not stored yet.
    pub(crate) fn write_batch(
        self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        balancer: &Balancer,
        contents: &BTreeMap<TlsFileId, Arc<Content>>,
    ) -> Result<Progress, BalancerError> {
        let mut bytes = 0;
        let missing = contents.iter().filter(|(id, _)| reader.entry_of::<TlsFile>(id).is_none());
        for (index, (id, content)) in missing.enumerate() {
            let subject = id.to_string();
            let encrypt =
                |key| self.vault.encrypt(self.world, (reader, &mut *txn), Subject::BalancerKey(&subject), key);
            let encrypted_key = content.key_pem.as_deref().map(encrypt).transpose();
            let file = TlsFile {
                id: *id,
                project: balancer.project.clone(),
                balancer: balancer.id,
                public_pem: content.public_pem.clone(),
                encrypted_key: encrypted_key.map_err(|error| NetError::Busy(error.to_string()))?,
                summary: content.summary.clone(),
            };
            let value = file.encode();
            bytes += value.len();
            if index == 0 {
                // One precondition that the commit makes false suffices to resolve a lost response.
                txn.absent(file.key());
            } else if index >= BATCH_FILES_MAX || bytes > BATCH_BYTES_MAX || txn.operations() >= OPERATIONS_MAX {
                return Ok(Progress::Partial);
            }
            txn.put(file.key(), value);
        }
        Ok(Progress::Complete)
    }
}
