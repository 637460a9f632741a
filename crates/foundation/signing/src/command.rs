//! The coordinator's signature on a request to a node.
//!
//! It covers the node, the method, the whole request, and the claims of the operation that the request belongs to.

use std::sync::Arc;

use bytes::Bytes;
use pki::Role;
use prost::{Message, Name};
pub use proto::signing::v1::{CommandClaims, SignedCommand};

use crate::operation::{self, OperationClaims, SignedOperation};
use crate::refusal::Refusal;
use crate::scheme::{Domain, SignerInfo, VerifyError, sha256};
use crate::signer::Signer;
use crate::verifier::Verifier;

/// The justification of a command.
#[derive(Clone, Copy, Debug)]
pub enum Basis<'a> {
    /// A signed operation.
    Operation(&'a SignedOperation),
    /// The coordinator's own reason.
    Reason(&'a str),
}

impl<'a> Basis<'a> {
    /// The basis for a command of an operation that the coordinator has verified.
    pub fn of_operation(signed: Option<&'a SignedOperation>) -> Basis<'a> {
        signed.map_or(Basis::Reason("the operation was accepted before signatures were required"), Basis::Operation)
    }
}

/// A command whose signatures are valid.
#[derive(Debug)]
pub struct VerifiedCommand {
    /// The coordinator's statement.
    pub claims: CommandClaims,
    /// The coordinator.
    pub signer: Arc<SignerInfo>,
    /// The statement about its operation, if that is signed.
    pub operation: Option<OperationClaims>,
}

/// The method that takes a request of type `R`.
pub fn method<R: Name>() -> &'static str {
    R::NAME.strip_suffix("Request").unwrap_or(R::NAME)
}

/// Signs `request`, whose signature field must be unset, for the agent of `node` in its `incarnation`.
pub fn sign<R: Name>(signer: &Signer, node: &str, incarnation: u64, request: &R, basis: Basis<'_>) -> SignedCommand {
    let (operation, reason) = match basis {
        Basis::Operation(operation) => (Some(operation.clone()), ""),
        Basis::Reason(reason) => (None, reason),
    };
    let claims = CommandClaims {
        node: node.to_owned(),
        incarnation,
        method: method::<R>().to_owned(),
        request_digest: digest(&request.encode_to_vec()),
        sequence: signer.next_sequence(),
        operation_digest: operation_digest(operation.as_ref()),
        reason: reason.to_owned(),
        at_us: signer.now().as_micros(),
    };
    let claims = claims.encode_to_vec();
    SignedCommand { signature: Some(signer.sign(Domain::Command, &claims)), claims: claims.into(), operation }
}

/// Verifies that a coordinator signed `request`, whose signature field must be unset, for `node`; and verifies the
/// signature of its operation.
pub fn verify<R: Name>(
    verifier: &Verifier,
    node: &str,
    request: &R,
    signed: &SignedCommand,
) -> Result<VerifiedCommand, Refusal> {
    let signature = signed.signature.as_ref().ok_or(Refusal::Unsigned)?;
    let signer = verifier.verify(Domain::Command, &signed.claims, signature)?;
    if !matches!(signer.identity.role, Role::Control | Role::Coordinator) {
        return Err(Refusal::WrongSigner(signer.identity.clone()));
    }
    let claims = CommandClaims::decode(signed.claims.clone())
        .map_err(|_| VerifyError::Malformed("the claims cannot be decoded"))?;
    if claims.node != node {
        return Err(Refusal::WrongNode);
    }
    if claims.method != method::<R>()
        || claims.request_digest != digest(&request.encode_to_vec())
        || claims.operation_digest != operation_digest(signed.operation.as_ref())
    {
        return Err(Refusal::Altered);
    }
    let operation = signed.operation.as_ref().map(|signed| operation::verify(verifier, signed)).transpose()?;
    Ok(VerifiedCommand { claims, signer, operation: operation.map(|(claims, _)| claims) })
}

fn digest(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&sha256(bytes))
}

fn operation_digest(operation: Option<&SignedOperation>) -> Bytes {
    operation.map(|operation| digest(&operation.claims)).unwrap_or_default()
}
