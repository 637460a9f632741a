//! The signature on an accepted operation.

use std::sync::Arc;

use pki::Role;
use prost::Message;
pub use proto::signing::v1::{OperationClaims, SignedOperation};

use crate::refusal::Refusal;
use crate::scheme::{Domain, SignerInfo, VerifyError};
use crate::signer::Signer;
use crate::verifier::Verifier;

/// Signs `claims`.
pub fn sign(signer: &Signer, claims: &OperationClaims) -> SignedOperation {
    let claims = claims.encode_to_vec();
    SignedOperation { signature: Some(signer.sign(Domain::Operation, &claims)), claims: claims.into() }
}

/// The claims and their signer, if the signature is valid and the signer's role may make them. Only a process that serves
/// the API may speak for a user.
pub fn verify(verifier: &Verifier, signed: &SignedOperation) -> Result<(OperationClaims, Arc<SignerInfo>), Refusal> {
    let signature = signed.signature.as_ref().ok_or(Refusal::Unsigned)?;
    let signer = verifier.verify(Domain::Operation, &signed.claims, signature)?;
    Ok((claims_by(&signer, signed)?, signer))
}

/// The claims that `signer` has made in `signed`, if its role may make them.
pub(crate) fn claims_by(signer: &SignerInfo, signed: &SignedOperation) -> Result<OperationClaims, Refusal> {
    let claims = OperationClaims::decode(signed.claims.clone())
        .map_err(|_| VerifyError::Malformed("the claims cannot be decoded"))?;
    let is_entitled = match signer.identity.role {
        Role::Control | Role::Api => true,
        Role::Coordinator => !claims.is_user,
        Role::Store | Role::Scheduler | Role::Liveness | Role::Names | Role::Agent | Role::Operator => false,
    };
    if is_entitled { Ok(claims) } else { Err(Refusal::WrongSigner(signer.identity.clone())) }
}
