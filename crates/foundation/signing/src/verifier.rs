//! Verifies signatures, and caches the keys whose certification it has checked.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;
use proto::signing::v1::{CertifiedKey, Signature};

use crate::ed25519::Authorities;
use crate::scheme::{Domain, KeyCheck, SignerInfo, VerifyError};

/// The cache is emptied when it has this many keys.
const CACHED_KEYS_MAX: usize = 256;
/// The maximum size of a certified key. One with a control host's certificate has about 900 bytes.
const KEY_BYTES_MAX: usize = 8 * 1024;

/// Verifies the signatures of a cell's processes.
pub struct Verifier {
    check: Box<dyn KeyCheck>,
    signers: Mutex<BTreeMap<Vec<u8>, Arc<SignerInfo>>>,
}

impl Verifier {
    /// `authorities` returns the cell's CA certificates as PEM, including retired ones. It is called for each new key.
    pub fn new(authorities: impl Fn() -> String + Send + Sync + 'static) -> Arc<Verifier> {
        Verifier::with_check(Box::new(Authorities(Box::new(authorities))))
    }

    pub(crate) fn with_check(check: Box<dyn KeyCheck>) -> Arc<Verifier> {
        Arc::new(Verifier { check, signers: Mutex::default() })
    }

    /// The process that signed `message` for the purpose `domain`. Its certificate may have expired since.
    pub fn verify(
        &self,
        domain: Domain,
        message: &[u8],
        signature: &Signature,
    ) -> Result<Arc<SignerInfo>, VerifyError> {
        let signer = self.signer(&signature.key)?;
        let is_valid = self.check.matches(&signer.public_key, &domain.payload(message), &signature.value);
        is_valid.then_some(signer).ok_or(VerifyError::Mismatch)
    }

    fn signer(&self, key: &[u8]) -> Result<Arc<SignerInfo>, VerifyError> {
        if let Some(signer) = self.signers.lock().get(key) {
            return Ok(Arc::clone(signer));
        }
        if key.len() > KEY_BYTES_MAX {
            return Err(VerifyError::Malformed("the key is too large"));
        }
        let decoded = CertifiedKey::decode(key).map_err(|_| VerifyError::Malformed("the key cannot be decoded"))?;
        let signer = Arc::new(self.check.owner(&decoded)?);
        let mut signers = self.signers.lock();
        if signers.len() >= CACHED_KEYS_MAX {
            signers.clear();
        }
        signers.insert(key.to_vec(), Arc::clone(&signer));
        Ok(signer)
    }
}
