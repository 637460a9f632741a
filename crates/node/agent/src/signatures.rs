//! Verifies the signatures of mutating requests, and detects their replay.
//!
//! A coordinator signs each attempt separately, so a repeated sequence number is a replay. The numbers are held in memory. After a
//! restart, the log's epochs, steps and revisions make a repeated command harmless; only a password has none of these, so
//! it is bound to the agent's incarnation.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use pki::Identity;
use proto::agent::v1::{ApplyNetworksRequest, PerformRequest, SetPasswordRequest, SteerMoveRequest};
use proto::agent::v1::{QuiesceRequest, RevokeLeaseRequest, UnquiesceRequest};
use signing::command::SignedCommand;
use signing::operation::OperationClaims;
use signing::{Refusal, Verifier};

use crate::coverage;

/// The keys whose sequence numbers are retained; the oldest is forgotten first.
const KEYS_MAX: usize = 32;
/// Sequence numbers retained per key. A command that was overtaken by more than this many counts as a replay.
const SEQUENCES_MAX: usize = 256;

/// A request that carries a signature.
pub(crate) trait SignedRequest: prost::Name {
    /// Whether its signatures are written to the log.
    const IS_LOGGED: bool = true;
    /// Whether it is valid only for one incarnation of the agent.
    const NEEDS_INCARNATION: bool = false;

    /// Removes the signature, which leaves the signed content.
    fn take_signature(&mut self) -> Option<SignedCommand>;

    /// Whether it changes nothing, and so needs no signature.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Whether it may be sent on behalf of `operation`.
    fn is_covered_by(&self, _operation: &OperationClaims) -> bool {
        false
    }
}

impl SignedRequest for PerformRequest {
    fn take_signature(&mut self) -> Option<SignedCommand> {
        self.signature.take()
    }

    fn is_covered_by(&self, operation: &OperationClaims) -> bool {
        coverage::covers_step(operation, self)
    }
}

impl SignedRequest for SteerMoveRequest {
    fn take_signature(&mut self) -> Option<SignedCommand> {
        self.signature.take()
    }

    fn is_read_only(&self) -> bool {
        !self.abort && !self.force
    }

    fn is_covered_by(&self, operation: &OperationClaims) -> bool {
        coverage::covers_guest(operation, &self.guest)
    }
}

impl SignedRequest for RevokeLeaseRequest {
    fn take_signature(&mut self) -> Option<SignedCommand> {
        self.signature.take()
    }

    fn is_covered_by(&self, operation: &OperationClaims) -> bool {
        coverage::covers_fence(operation, &self.node)
    }
}

impl SignedRequest for QuiesceRequest {
    fn take_signature(&mut self) -> Option<SignedCommand> {
        self.signature.take()
    }

    fn is_covered_by(&self, operation: &OperationClaims) -> bool {
        coverage::covers_quiesce(operation, &self.guest, &self.volume) && (self.volume.is_empty() || !self.pauses)
    }
}

impl SignedRequest for UnquiesceRequest {
    fn take_signature(&mut self) -> Option<SignedCommand> {
        self.signature.take()
    }

    fn is_covered_by(&self, operation: &OperationClaims) -> bool {
        coverage::covers_quiesce(operation, &self.guest, &self.volume)
    }
}

impl SignedRequest for ApplyNetworksRequest {
    fn take_signature(&mut self) -> Option<SignedCommand> {
        self.signature.take()
    }

    fn is_read_only(&self) -> bool {
        *self == ApplyNetworksRequest::default()
    }
}

impl SignedRequest for SetPasswordRequest {
    // The request's digest would allow guessing the password.
    const IS_LOGGED: bool = false;
    const NEEDS_INCARNATION: bool = true;

    fn take_signature(&mut self) -> Option<SignedCommand> {
        self.signature.take()
    }
}

/// Verifies the commands to one node.
pub(crate) struct CommandVerifier {
    node: String,
    verifier: Arc<Verifier>,
    /// The highest sequence numbers received under each public key.
    received: Mutex<VecDeque<([u8; 32], BTreeSet<u64>)>>,
}

impl CommandVerifier {
    pub(crate) fn new(node: &str, verifier: &Arc<Verifier>) -> CommandVerifier {
        CommandVerifier { node: node.to_owned(), verifier: Arc::clone(verifier), received: Mutex::default() }
    }

    /// Returns `signed` if it is the first valid signature of `request` by `peer`.
    ///
    /// The signer must be the TLS peer: that rejects revoked and expired certificates, and makes a stolen signing key useless
    /// without the TLS key.
    pub(crate) fn verify<R: SignedRequest>(
        &self,
        peer: &Identity,
        incarnation: u64,
        request: &R,
        signed: Option<SignedCommand>,
    ) -> Result<SignedCommand, Refusal> {
        let signed = signed.ok_or(Refusal::Unsigned)?;
        let verified = signing::command::verify(&self.verifier, &self.node, request, &signed)?;
        if verified.signer.identity != *peer {
            return Err(Refusal::WrongSigner(verified.signer.identity.clone()));
        }
        if verified.operation.as_ref().is_some_and(|operation| !request.is_covered_by(operation)) {
            return Err(Refusal::NotCovered);
        }
        let is_stale = R::NEEDS_INCARNATION && verified.claims.incarnation != incarnation;
        if is_stale || !self.is_first(verified.signer.public_key, verified.claims.sequence) {
            return Err(Refusal::Replayed);
        }
        Ok(signed)
    }

    fn is_first(&self, key: [u8; 32], sequence: u64) -> bool {
        let mut received = self.received.lock();
        let Some((_, sequences)) = received.iter_mut().find(|(known, _)| *known == key) else {
            received.push_front((key, BTreeSet::from([sequence])));
            received.truncate(KEYS_MAX);
            return true;
        };
        sequences.insert(sequence) && (sequences.len() <= SEQUENCES_MAX || sequences.pop_first() != Some(sequence))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_may_be_reordered_but_not_repeated() {
        let commands = CommandVerifier::new("n1", &signing::simulated::verifier());
        let is_first = |sequence| commands.is_first([1; 32], sequence);
        assert_eq!([5, 3, 5, 3, 4].map(is_first), [true, true, false, false, true]);
        assert!((10..1000).all(is_first));
        assert_eq!([5, 10, 999, 1000].map(is_first), [false, false, false, true]);
        assert!(commands.is_first([2; 32], 5));
    }
}
