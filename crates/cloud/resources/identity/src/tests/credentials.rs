//! Stored user credentials, and tokens for requests signed with them.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::Map;

use super::{Cloud, cloud};
use crate::login::{LoginError, Proof, SignedPayload};
use crate::ops::credentials::NewCredential;
use crate::ops::user_credentials::{NewUserCredential, UserCredentialPatch};
use crate::record::credential::{EC2, TOTP, ec2_text};
use crate::record::{Project, User, UserCredential};
use crate::signature::SignedText;
use crate::{Error, VerifiedToken};

impl Cloud {
    pub(super) async fn ec2(
        &self,
        user: &User,
        project: &Project,
        parent: Option<String>,
    ) -> (UserCredential, String, String) {
        let blob = self.identity.new_ec2_pair();
        let new = NewUserCredential {
            user: user.id.clone(),
            project: Some(project.id.clone()),
            kind: EC2.to_owned(),
            blob: blob.clone(),
            extra: Map::new(),
            parent,
        };
        let text = |name: &str| ec2_text(&blob, name).unwrap();
        (self.identity.create_user_credential(new).await.unwrap(), text("access"), text("secret"))
    }

    pub(super) async fn signed(&self, access: &str, secret: &str) -> Result<(String, Arc<VerifiedToken>), LoginError> {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        let signature = STANDARD.encode(hmac::sign(&key, b"GET /photo"));
        let signed = SignedPayload::Text(SignedText { signature, text: b"GET /photo".to_vec() });
        self.identity.login_signed(access, &signed, None).await
    }
}

#[tokio::test]
async fn ec2_tokens_end_on_credential_change_or_deletion() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let (credential, access, secret) = cloud.ec2(&user, &project, None).await;
    assert!(!credential.encrypted.contains(&secret) && !credential.encrypted.contains(&hex::encode(&secret)));
    assert!(matches!(cloud.signed(&access, "other").await, Err(LoginError::Refused(_))));
    assert!(matches!(cloud.signed("other", &secret).await, Err(LoginError::NoAccessKey)));
    let (token, verified) = cloud.signed(&access, &secret).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "member reader");
    assert_eq!(verified.caller.methods, ["ec2credential"]);
    let other = cloud.identity.login(&[Proof::Token(token.clone())], &crate::login::ScopeRequest::Unscoped).await;
    assert!(matches!(other, Err(LoginError::Forbidden(_))));

    let blob = Some(r#"{"access":"a","secret":"new"}"#.to_owned());
    let patch = UserCredentialPatch { blob, ..UserCredentialPatch::default() };
    cloud.identity.update_user_credential(&credential.id, &patch).await.unwrap();
    cloud.assert_rejected(&token, "the secret was changed").await;
    assert!(cloud.signed(&access, &secret).await.is_err());
    let (token, _) = cloud.signed(&access, "new").await.unwrap();
    cloud.identity.delete_user_credential(&credential.id).await.unwrap();
    cloud.assert_rejected(&token, "the credential was removed").await;
}

#[tokio::test]
async fn old_signed_requests_get_no_token() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let (_, access, secret) = cloud.ec2(&user, &project, None).await;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    let signature = STANDARD.encode(hmac::sign(&key, b"x"));
    let signed = SignedPayload::Text(SignedText { signature, text: b"x".to_vec() });
    let now = cloud.identity.world().wall().as_secs();
    let at = |secs: u64| Some(world::Wall::from_micros(secs * 1_000_000));
    assert!(cloud.identity.login_signed(&access, &signed, at(now - 600)).await.is_ok());
    assert!(cloud.identity.login_signed(&access, &signed, at(now - 1000)).await.is_err());
}

#[tokio::test]
async fn ec2_credential_is_limited_by_its_parent() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("admin").await;
    let new = NewCredential {
        user: user.id.clone(),
        project: project.id.clone(),
        name: "robot".to_owned(),
        description: String::new(),
        secret: None,
        roles: Some(vec!["reader".to_owned()]),
        expires: Some(cloud.identity.world().wall() + std::time::Duration::from_secs(600)),
        unrestricted: true,
        access_rules: Vec::new(),
        caller_roles: vec!["reader".to_owned()],
        parent: None,
    };
    let (robot, _) = cloud.identity.create_credential(new).await.unwrap();
    let (credential, access, secret) = cloud.ec2(&user, &project, Some(robot.id.clone())).await;
    let (token, verified) = cloud.signed(&access, &secret).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "reader");
    assert_eq!(Some(verified.caller.expires), robot.expires);
    // More of them than one transaction can remove.
    for _ in 0..80 {
        cloud.ec2(&user, &project, Some(robot.id.clone())).await;
    }
    cloud.identity.delete_credential(user.id.as_str(), &robot.id).await.unwrap();
    cloud.assert_rejected(&token, "the application credential was removed").await;
    let result = cloud.identity.get::<UserCredential>("credential", &credential.id).await;
    assert!(matches!(result, Err(Error::NotFound { .. })), "{result:?}");
    assert_eq!(cloud.identity.all::<UserCredential>().await.unwrap(), []);
}

#[tokio::test]
async fn credentials_are_deleted_with_project_and_user() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let (credential, ..) = cloud.ec2(&user, &project, None).await;
    let device = NewUserCredential {
        user: user.id.clone(),
        project: None,
        kind: TOTP.to_owned(),
        blob: "GEZDGNBVGY3TQOJQ".to_owned(),
        extra: Map::new(),
        parent: None,
    };
    let device = cloud.identity.create_user_credential(device).await.unwrap();
    let left = async || cloud.identity.user_credentials_of(user.id.as_str()).await.unwrap();
    assert_eq!(left().await.len(), 2);
    cloud.identity.delete_project(project.id.as_str()).await.unwrap();
    assert_eq!(left().await, std::slice::from_ref(&device), "{credential:?}");
    cloud.identity.delete_user(user.id.as_str()).await.unwrap();
    assert_eq!(cloud.identity.all::<UserCredential>().await.unwrap(), []);
}

#[tokio::test]
async fn invalid_credentials_are_rejected() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let create = async |kind: &str, blob: &str, with_project: bool| {
        let new = NewUserCredential {
            user: user.id.clone(),
            project: with_project.then(|| project.id.clone()),
            kind: kind.to_owned(),
            blob: blob.to_owned(),
            extra: Map::new(),
            parent: None,
        };
        cloud.identity.create_user_credential(new).await
    };
    let pair = r#"{"access":"a","secret":"b"}"#;
    for (kind, blob, with_project, expected) in [
        ("ec2", "{", true, "JSON object"),
        ("ec2", r#"{"secret":"b"}"#, true, "access"),
        ("ec2", r#"{"access":"a","secret":"b","trust_id":"t"}"#, true, "trust_id"),
        ("ec2", pair, false, "project_id"),
        ("totp", "not base32!", false, "base32"),
        ("", "x", false, "type"),
    ] {
        let refused = create(kind, blob, with_project).await;
        assert!(matches!(&refused, Err(Error::Invalid(text)) if text.contains(expected)), "{kind} {blob}: {refused:?}");
    }
    let device = UserCredentialPatch { kind: Some(TOTP.to_owned()), ..UserCredentialPatch::default() };
    let robot = NewUserCredential {
        user: user.id.clone(),
        project: Some(project.id.clone()),
        kind: TOTP.to_owned(),
        blob: "GEZDGNBVGY3TQOJQ".to_owned(),
        extra: Map::new(),
        parent: Some("robot".to_owned()),
    };
    let refused = cloud.identity.create_user_credential(robot).await;
    assert!(matches!(&refused, Err(Error::Invalid(text)) if text.contains("application credential")), "{refused:?}");
    let word = create("cert", "no base32!", false).await.unwrap();
    assert!(cloud.identity.update_user_credential(&word.id, &device).await.is_err(), "it is not a TOTP secret");
    create("ec2", pair, true).await.unwrap();
    assert!(matches!(create("EC2", pair, true).await, Err(Error::Duplicate { .. })), "the access key is taken");
    create("cert", "anything", false).await.unwrap();
}
