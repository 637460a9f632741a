//! Verifies signatures, and caches the keys and the signatures that it has checked.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::signing::v1::{CertifiedKey, Signature};

use crate::batch;
use crate::ed25519::Authorities;
use crate::recent::{RecentSignatures, SignatureId};
use crate::scheme::{Domain, KeyCheck, SignerInfo, VerifyError, sha256};
use crate::signer::Signer;

/// The most cached keys, in all and with one certificate. The least recently used one is dropped.
const CACHED_KEYS_MAX: usize = 64;
const CACHED_KEYS_PER_CERTIFICATE: usize = 4;
/// The latest signatures that need no second verification: those of a batch, or of an operation with several commands.
const CACHED_SIGNATURES: usize = 14;
/// The maximum size of a certified key. One with a control host's certificate has about 900 bytes.
const KEY_BYTES_MAX: usize = 8 * 1024;

/// Verifies the signatures of a cell's processes.
pub struct Verifier {
    check: Box<dyn KeyCheck>,
    /// The most recently used first.
    keys: Mutex<VecDeque<VerifiedKey>>,
    verified: RecentSignatures,
    /// The operations that this process has signed.
    own: Option<Arc<RecentSignatures>>,
}

struct VerifiedKey {
    encoded: Bytes,
    certificate: Bytes,
    signer: Arc<SignerInfo>,
}

impl Verifier {
    /// `authorities` returns the cell's CA certificates as PEM, including retired ones. It is called for each new key.
    pub fn new(authorities: impl Fn() -> String + Send + Sync + 'static) -> Arc<Verifier> {
        Verifier::with_check(Box::new(Authorities::new(authorities)), None)
    }

    /// As [`Verifier::new`], in the process of `signer`. It recognizes the operations that `signer` has recently signed, and
    /// checks only their keys.
    pub fn for_signer(signer: &Signer, authorities: impl Fn() -> String + Send + Sync + 'static) -> Arc<Verifier> {
        Verifier::with_check(Box::new(Authorities::new(authorities)), Some(Arc::clone(signer.operations())))
    }

    pub(crate) fn with_check(check: Box<dyn KeyCheck>, own: Option<Arc<RecentSignatures>>) -> Arc<Verifier> {
        Arc::new(Verifier { check, keys: Mutex::default(), verified: RecentSignatures::new(CACHED_SIGNATURES), own })
    }

    /// The process that signed `message` for the purpose `domain`. Its certificate may have expired since.
    pub fn verify(
        &self,
        domain: Domain,
        message: &[u8],
        signature: &Signature,
    ) -> Result<Arc<SignerInfo>, VerifyError> {
        let signer = self.signer(&signature.key)?;
        let payload = match domain {
            _ if signature.path.is_empty() => domain.payload(&sha256(message)),
            Domain::Command => batch::signed_payload(&sha256(message), &signature.path)?,
            Domain::Operation | Domain::AuditSegment => {
                return Err(VerifyError::Malformed("only commands are signed in batches"));
            }
        };
        let id = SignatureId::of(&signer.public_key, &payload, &signature.value);
        if self.own.as_ref().is_some_and(|own| own.contains(&id)) || self.verified.contains(&id) {
            return Ok(signer);
        }
        if !self.check.matches(&signer.public_key, &payload, &signature.value) {
            return Err(VerifyError::Mismatch);
        }
        self.verified.insert(id);
        Ok(signer)
    }

    fn signer(&self, key: &[u8]) -> Result<Arc<SignerInfo>, VerifyError> {
        if let Some(signer) = self.cached(key) {
            return Ok(signer);
        }
        if key.len() > KEY_BYTES_MAX {
            return Err(VerifyError::Malformed("the key is too large"));
        }
        // A copy, since the key is a slice of a whole request.
        let encoded = Bytes::copy_from_slice(key);
        let decoded =
            CertifiedKey::decode(encoded.clone()).map_err(|_| VerifyError::Malformed("the key cannot be decoded"))?;
        let is_sibling = |other: &VerifiedKey| other.certificate == decoded.certificate;
        let earlier = self.keys.lock().iter().find(|other| is_sibling(other)).map(|other| Arc::clone(&other.signer));
        let signer = Arc::new(self.check.owner(&decoded, earlier.as_deref())?);
        let (mut keys, mut siblings) = (self.keys.lock(), 0);
        keys.retain(|other| {
            siblings += usize::from(is_sibling(other));
            siblings < CACHED_KEYS_PER_CERTIFICATE || !is_sibling(other)
        });
        keys.truncate(CACHED_KEYS_MAX - 1);
        keys.push_front(VerifiedKey { encoded, certificate: decoded.certificate, signer: Arc::clone(&signer) });
        Ok(signer)
    }

    fn cached(&self, key: &[u8]) -> Option<Arc<SignerInfo>> {
        let mut keys = self.keys.lock();
        let index = keys.iter().position(|known| known.encoded == key)?;
        let known = keys.remove(index)?;
        let signer = Arc::clone(&known.signer);
        keys.push_front(known);
        Some(signer)
    }
}
