//! A scheme for tests and the simulator: a keyed hash with a public key, and an identity in place of a certificate.
//!
//! It detects changed content, but any party can forge it. A real verifier rejects its signatures.

use std::sync::Arc;

use bytes::Bytes;
use pki::{Identity, KeyHash};
use proto::signing::v1::CertifiedKey;
use telemetry::metrics::Metrics;
use world::{Wall, World};

use crate::scheme::{KeyCheck, KeySource, PrivateKey, SignError, SignerInfo, VerifyError, public_key, sha256};
use crate::{Refusals, Signatures, Signer, Verifier};

/// The CA of every simulated signer.
pub const AUTHORITY: [u8; 32] = [1; 32];

/// A signer for `identity`.
pub fn signer(world: &World, identity: Identity) -> Arc<Signer> {
    let source = Box::new(NamedKey(identity.uri().into()));
    Signer::with_source(world, identity, source).expect("a simulated key needs no certificate")
}

/// A verifier for the signatures of [`signer`].
pub fn verifier() -> Arc<Verifier> {
    Verifier::with_check(Box::new(KeyedHash), None)
}

/// Both, for a control process.
pub fn signatures(world: &World, identity: Identity) -> Signatures {
    let refusals = Refusals::new(world, &Metrics::default());
    Signatures { signer: signer(world, identity), verifier: verifier(), refusals }
}

fn keyed_hash(key: &[u8; 32], payload: &[u8]) -> [u8; 32] {
    sha256(&[key.as_slice(), payload].concat())
}

struct NamedKey(Bytes);

impl KeySource for NamedKey {
    fn generate(&self, seed: [u8; 32], period: u64) -> Result<(CertifiedKey, PrivateKey), SignError> {
        let public_key = Bytes::copy_from_slice(&seed);
        let key = CertifiedKey { certificate: self.0.clone(), public_key, period, endorsement: Bytes::new() };
        Ok((key, Box::new(move |payload: &[u8]| keyed_hash(&seed, payload).to_vec())))
    }

    fn is_current(&self, _certificate: &[u8]) -> bool {
        true
    }
}

struct KeyedHash;

impl KeyCheck for KeyedHash {
    fn owner(&self, key: &CertifiedKey, _earlier: Option<&SignerInfo>) -> Result<SignerInfo, VerifyError> {
        let identity = str::from_utf8(&key.certificate).ok().and_then(|uri| uri.parse().ok());
        Ok(SignerInfo {
            identity: identity.ok_or(VerifyError::UnknownAuthority)?,
            certificate_key: KeyHash(sha256(&key.certificate)),
            authority: AUTHORITY,
            expires: Wall::from_micros(u64::MAX),
            period: key.period,
            public_key: public_key(key)?,
        })
    }

    fn matches(&self, public_key: &[u8; 32], payload: &[u8], value: &[u8]) -> bool {
        keyed_hash(public_key, payload) == value
    }
}
