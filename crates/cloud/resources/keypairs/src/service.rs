//! Importing, generating and deleting key pairs.

use std::sync::Arc;

use auth::{ProjectId, UserId};
use placement::quota::{self, EffectiveLimits};
use store::{CommitHook, DecodeError, Hookable, Reader, Record, Txn, View, Writer};
use telemetry::Cx;

use crate::error::KeyPairError;
use crate::generator::KeyGenerator;
use crate::keypair::{KEY_PAIRS, KeyPair, KeyType, NewKeyPair, required};

/// The key pair service. Clones share the limits on key generation.
#[derive(Clone)]
pub struct KeyPairs {
    view: Writer,
    generator: KeyGenerator,
}

impl Hookable for KeyPairs {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> KeyPairs {
        KeyPairs { view: self.view.with_commit_hook(commit_hook), generator: self.generator.clone() }
    }
}

impl KeyPairs {
    /// A service that reads and writes `view`.
    pub fn new(view: &Arc<View>) -> KeyPairs {
        KeyPairs { view: Writer::new(view), generator: KeyGenerator::default() }
    }

    /// Stores a user's public key or certificate, in a request scoped to `project`.
    pub async fn import(
        &self,
        cx: &Cx,
        (user, project): (&UserId, Option<&ProjectId>),
        name: &str,
        kind: KeyType,
        text: &str,
    ) -> Result<KeyPair, KeyPairError> {
        let fingerprint = match kind {
            KeyType::Ssh => "fingerprint",
            KeyType::X509 => "X509 fingerprint",
        };
        let pair = KeyPair::import(user, name, kind, text, cx.world().wall()).ok_or_else(|| {
            KeyPairError::Invalid(format!("Keypair data is invalid: failed to generate {fingerprint}"))
        })?;
        self.commit(cx, |reader, txn| insert(reader, &pair, project, txn)).await?;
        Ok(pair)
    }

    /// Generates an RSA key pair and stores its public key, or a certificate for it.
    pub async fn generate(
        &self,
        cx: &Cx,
        (user, project): (&UserId, Option<&ProjectId>),
        name: &str,
        kind: KeyType,
    ) -> Result<NewKeyPair, KeyPairError> {
        // Spend no CPU time on a request that would be rejected anyway.
        self.view.read(|reader| check_quota(reader, user, project, name)).await??;
        let generated = self.generator.generate(cx, user, name, kind).await?;
        self.commit(cx, |reader, txn| insert(reader, &generated.pair, project, txn)).await?;
        Ok(generated)
    }

    /// Deletes a key pair. Servers created with it retain the key. `retain` may add its entry in the recycle bin.
    pub async fn delete(
        &self,
        cx: &Cx,
        user: &UserId,
        name: &str,
        retain: impl Fn(&Reader<'_>, &KeyPair, &mut Txn),
    ) -> Result<(), KeyPairError> {
        self.commit(cx, |reader, txn| {
            let (pair, revision) = required(reader, user, name)?;
            txn.remove(pair.key(), revision);
            quota::refund(user.as_str(), KEY_PAIRS, 1, txn);
            retain(reader, &pair, txn);
            Ok(())
        })
        .await
    }

    async fn commit(
        &self,
        cx: &Cx,
        plan: impl Fn(&Reader<'_>, &mut Txn) -> Result<(), KeyPairError>,
    ) -> Result<(), KeyPairError> {
        self.view.decide_until(cx.deadline(), plan).await.map(drop)
    }
}

/// Adds a new key pair to `txn`. All of the user's key pairs count against the project's per-user quota.
pub fn insert(
    reader: &Reader<'_>,
    pair: &KeyPair,
    project: Option<&ProjectId>,
    txn: &mut Txn,
) -> Result<(), KeyPairError> {
    check_name_free(reader, &pair.user, &pair.name)?;
    effective_limits(reader, project)?.charge_to(pair.user.as_str(), KEY_PAIRS, 1, txn);
    txn.create(pair.key(), pair.encode());
    Ok(())
}

fn check_name_free(reader: &Reader<'_>, user: &UserId, name: &str) -> Result<(), KeyPairError> {
    match reader.entry(&KeyPair::key_of(&KeyPair::record_id(user, name))) {
        Some(_) => Err(KeyPairError::Exists(name.to_owned())),
        None => Ok(()),
    }
}

/// The per-user quota in `project`; without a project, the default quota.
fn effective_limits(reader: &Reader<'_>, project: Option<&ProjectId>) -> Result<EffectiveLimits, DecodeError> {
    quota::effective_limits(reader, project.map_or("", ProjectId::as_str))
}

/// Rejects a key pair with a duplicate name or over quota.
fn check_quota(
    reader: &Reader<'_>,
    user: &UserId,
    project: Option<&ProjectId>,
    name: &str,
) -> Result<(), KeyPairError> {
    check_name_free(reader, user, name)?;
    let used = reader.counter(&quota::used_key(user.as_str(), KEY_PAIRS));
    match effective_limits(reader, project)?.limit(KEY_PAIRS).filter(|limit| used >= *limit) {
        Some(_) => Err(KeyPairError::OverQuota),
        None => Ok(()),
    }
}
