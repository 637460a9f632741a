//! The coordinator's signature on a request to a node.
//!
//! It covers the node, the method, the whole request, and the claims of the operation that the request belongs to.
//!
//! If one key signs both the operation and the command, the command states that. Its signature then proves the operation's
//! too, and the node verifies only one.

use std::sync::Arc;

use bytes::Bytes;
use pki::Role;
use prost::{Message, Name};
pub use proto::signing::v1::{CommandClaims, SignedCommand};

use crate::Signature;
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
    let (claims, operation) = claims_of(signer, node, incarnation, request, basis);
    assemble(signer.sign(Domain::Command, &claims), claims, operation)
}

/// As [`sign`], but yields once, and shares one signature with the commands that other tasks sign meanwhile.
pub async fn sign_batched<R: Name>(
    signer: &Signer,
    node: &str,
    incarnation: u64,
    request: &R,
    basis: Basis<'_>,
) -> SignedCommand {
    let (claims, operation) = claims_of(signer, node, incarnation, request, basis);
    let signature = signer.sign_in_batch(&claims).await;
    assemble(signature, claims, operation)
}

/// The encoded claims about `request`, and its operation.
fn claims_of<'a, R: Name>(
    signer: &Signer,
    node: &str,
    incarnation: u64,
    request: &R,
    basis: Basis<'a>,
) -> (Vec<u8>, Option<&'a SignedOperation>) {
    let mut claims = CommandClaims {
        node: node.to_owned(),
        incarnation,
        method: method::<R>().to_owned(),
        request_digest: Bytes::copy_from_slice(&sha256(&request.encode_to_vec())),
        sequence: signer.next_sequence(),
        at_us: signer.now().as_micros(),
        ..CommandClaims::default()
    };
    let operation = match basis {
        Basis::Operation(operation) => {
            let digest = sha256(&operation.claims);
            claims.operation_digest = Bytes::copy_from_slice(&digest);
            let own = operation.signature.as_ref().filter(|signature| signer.has_signed_operation(&digest, signature));
            claims.own_operation_signature = own.map(|signature| signature.value.clone()).unwrap_or_default();
            Some(operation)
        }
        Basis::Reason(reason) => {
            claims.reason = reason.to_owned();
            None
        }
    };
    (claims.encode_to_vec(), operation)
}

/// The signed command, which contains each certified key once.
fn assemble(signature: Signature, claims: Vec<u8>, operation: Option<&SignedOperation>) -> SignedCommand {
    let mut operation = operation.cloned();
    if let Some(of_operation) = operation.as_mut().and_then(|operation| operation.signature.as_mut())
        && of_operation.key == signature.key
    {
        of_operation.key = Bytes::new();
    }
    SignedCommand { signature: Some(signature), claims: claims.into(), operation }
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
    let operation_digest = signed.operation.as_ref().map(|operation| sha256(&operation.claims));
    if claims.method != method::<R>()
        || claims.request_digest[..] != sha256(&request.encode_to_vec())
        || claims.operation_digest[..] != *operation_digest.as_ref().map_or(&[][..], |digest| &digest[..])
    {
        return Err(Refusal::Altered);
    }
    let Some(operation) = &signed.operation else { return Ok(VerifiedCommand { claims, signer, operation: None }) };
    let mut of_operation = operation.signature.clone().ok_or(Refusal::Unsigned)?;
    let has_same_key = of_operation.key.is_empty();
    if has_same_key {
        of_operation.key = signature.key.clone();
    }
    let is_own = has_same_key
        && of_operation.path.is_empty()
        && !of_operation.value.is_empty()
        && of_operation.value == claims.own_operation_signature;
    let accepted_by = match is_own {
        true => Arc::clone(&signer),
        false => verifier.verify(Domain::Operation, &operation.claims, &of_operation)?,
    };
    Ok(VerifiedCommand { claims, signer, operation: Some(operation::claims_by(&accepted_by, operation)?) })
}
