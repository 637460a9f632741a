//! Tokens for EC2- and S3-compatible services, in exchange for a client request signed with an EC2 credential.

use std::sync::Arc;
use std::time::Duration;

use auth::ProjectId;
use world::Wall;

use super::{Authentication, LoginError, ScopeRequest};
use crate::record::credential::{EC2, ec2_id, ec2_text};
use crate::record::{ApplicationCredential, UserCredential};
use crate::service::Identity;
use crate::signature::{SignedRequest, SignedText};
use crate::token::{Method, TokenScope};
use crate::verify::VerifiedToken;

/// How long a signed request is valid.
const SIGNED_SPAN: Duration = Duration::from_secs(15 * 60);

/// The signed data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignedPayload {
    /// An EC2 API request.
    Request(SignedRequest),
    /// S3's string to sign.
    Text(SignedText),
}

impl SignedPayload {
    fn is_signed_with(&self, secret: &str) -> Result<bool, &'static str> {
        match self {
            SignedPayload::Request(request) => request.is_signed_with(secret),
            SignedPayload::Text(text) => text.is_signed_with(secret),
        }
    }
}

impl Identity {
    /// The project of the EC2 credential with access key `access`, unless it has not signed `signed`. It reads only this
    /// process's view, so it serves for accounting and never for authentication.
    pub fn peek_key_project(&self, access: &str, signed: Option<&SignedPayload>) -> Option<ProjectId> {
        let credential = self.view.try_peek(|reader| reader.get::<UserCredential>(&ec2_id(access))).ok()?.ok()??.0;
        let is_signer = signed.is_none_or(|signed| self.check_signature(&credential, signed).is_ok());
        credential.project.filter(|_| is_signer)
    }

    fn check_signature(&self, credential: &UserCredential, signed: &SignedPayload) -> Result<(), LoginError> {
        let secret = ec2_text(
            &self.vault.decrypt(&credential.id, &credential.encrypted).map_err(crate::error::Error::from)?,
            "secret",
        );
        let secret = secret.ok_or(LoginError::Refused("its EC2 credential has no secret"))?;
        if !signed.is_signed_with(&secret).map_err(LoginError::Refused)? {
            return Err(LoginError::Refused("its signature is wrong"));
        }
        Ok(())
    }

    /// Issues a token for the project of the EC2 credential with access key `access`, if that credential signed
    /// `signed`. `at` is the signing time, if the client sent one.
    pub async fn login_signed(
        &self,
        access: &str,
        signed: &SignedPayload,
        at: Option<Wall>,
    ) -> Result<(String, Arc<VerifiedToken>), LoginError> {
        let found = self.view.read(|reader| reader.get::<UserCredential>(&ec2_id(access))).await??;
        let credential = found.map(|(found, _)| found).filter(|found| found.is(EC2)).ok_or(LoginError::NoAccessKey)?;
        self.check_signature(&credential, signed)?;
        if at.is_some_and(|at| self.world.time().may_have_passed(at + SIGNED_SPAN)) {
            return Err(LoginError::Refused("it was signed too long ago"));
        }
        let project = credential.project.clone().ok_or(LoginError::Refused("its EC2 credential has no project"))?;
        let parent = match &credential.parent {
            Some(id) => {
                let found = self.view.read(|reader| reader.get::<ApplicationCredential>(id)).await??;
                Some(found.ok_or(LoginError::Refused("its application credential was deleted"))?.0)
            }
            None => None,
        };
        let proven = Authentication {
            user: credential.user.clone(),
            methods: vec![Method::Ec2Credential],
            expires: self.token_expiry(parent.as_ref()),
            chain: None,
            credential: parent,
            signed_with: Some(credential),
            devices: Vec::new(),
            default_scope: Some(TokenScope::Project(project)),
            since: None,
            presented: Vec::new(),
            federation: None,
        };
        self.issue(proven, &ScopeRequest::Default).await
    }
}
