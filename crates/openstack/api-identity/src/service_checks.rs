//! Attributes the checks that a service makes for its clients to those clients, for admission control.
//!
//! A check is queued as a read of the tenant whose token or signature it presents. A claim alone is not enough: access keys
//! appear in presigned URLs, so any client could fill their owners' queues. Failed checks share one queue for each service.

use std::sync::Arc;

use api::Authenticator;
use api::admit::flow_of;
use api::extract::{SMALL_BODY_BYTES_MAX, TOKEN_BYTES_MAX};
use api::platform::ServiceRequest;
use api_admission::Flow;
use auth::{AuthError, Caller};
use identity::Identity;

use crate::signed_requests::SignatureCheck;
use crate::tokens::SUBJECT;

/// The authenticator of a site that serves the identity API.
pub struct AttributingAuthenticator(pub Arc<Identity>);

#[async_trait::async_trait]
impl Authenticator for AttributingAuthenticator {
    async fn authenticate(&self, token: &str) -> Result<Arc<Caller>, AuthError> {
        Ok(Arc::clone(&self.0.authorize(token).await?.caller))
    }

    async fn attribute(&self, request: ServiceRequest<'_>) -> Option<Flow> {
        let route = request.route.strip_prefix("/identity/v3")?;
        // This work precedes admission, so its size is bounded.
        let parse_body = || {
            let body = Some(request.body).filter(|body| body.len() <= SMALL_BODY_BYTES_MAX)?;
            serde_json::from_slice::<serde_json::Value>(body).ok()
        };
        let tenant = match (request.head.method.as_str(), route) {
            ("GET" | "HEAD", "/auth/tokens") => self.find_token_owner(request).await,
            ("POST", "/s3tokens") => self.find_signer(parse_body().and_then(SignatureCheck::read_s3)),
            ("POST", "/ec2tokens") => self.find_signer(parse_body().and_then(SignatureCheck::read_ec2)),
            // radosgw asks for the secret only after the signature was accepted.
            ("GET", "/users/{user_id}/credentials/OS-EC2/{access_key}") => {
                let access = request.head.uri.path().rsplit('/').next()?;
                self.0.peek_key_project(access, None).map(|project| Flow::Project(project.to_string()))
            }
            _ => return None,
        };
        Some(tenant.unwrap_or_else(|| Flow::User(request.caller.user_id.to_string())))
    }
}

impl AttributingAuthenticator {
    async fn find_token_owner(&self, request: ServiceRequest<'_>) -> Option<Flow> {
        let token = request.head.headers.get(SUBJECT)?.to_str().ok().filter(|token| token.len() <= TOKEN_BYTES_MAX)?;
        let owner = Identity::authenticate(&self.0, token).await.ok()?;
        Some(flow_of(&owner))
    }

    fn find_signer(&self, check: Option<SignatureCheck>) -> Option<Flow> {
        let check = check?;
        self.0.peek_key_project(&check.access, Some(&check.payload)).map(|project| Flow::Project(project.to_string()))
    }
}
