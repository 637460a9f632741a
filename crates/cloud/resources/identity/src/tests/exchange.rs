//! Tokens obtained with other tokens, and their dependencies.

use super::{Cloud, cloud, named};
use crate::login::{LoginError, Proof, Ref, ScopeRequest};
use crate::ops::credentials::NewCredential;
use crate::record::{Actor, Target};

impl Cloud {
    async fn exchange(&self, token: &str, requested: ScopeRequest) -> Result<String, LoginError> {
        let proof = Proof::Token(token.to_owned());
        self.identity.login(&[proof], &requested).await.map(|(token, _)| token)
    }
}

#[tokio::test]
async fn system_token_cannot_be_rescoped() {
    let cloud = cloud().await;
    let (user, ..) = cloud.member("member").await;
    cloud.assign(Actor::User(user.id), "reader", Target::System).await;
    let system = cloud.login("anna", "Secret-1", ScopeRequest::System).await.unwrap();
    let domain = crate::login::DomainRef::Id("default".to_owned());
    for requested in [ScopeRequest::Project(named("blue")), ScopeRequest::Domain(domain)] {
        let refused = cloud.exchange(&system, requested).await;
        assert!(matches!(refused, Err(LoginError::Forbidden(_))), "{refused:?}");
    }
    let again = cloud.exchange(&system, ScopeRequest::System).await.unwrap();
    assert_eq!(cloud.roles(&again).await.unwrap(), "reader");
}

#[tokio::test]
async fn exchanged_credential_token_keeps_its_limits() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let new = NewCredential {
        user: user.id.clone(),
        project: project.id.clone(),
        name: "robot".to_owned(),
        description: String::new(),
        secret: None,
        roles: None,
        expires: Some(cloud.identity.world().wall() + std::time::Duration::from_secs(600)),
        unrestricted: false,
        access_rules: Vec::new(),
        caller_roles: vec!["reader".to_owned()],
        parent: None,
    };
    let (robot, secret) = cloud.identity.create_credential(new).await.unwrap();
    let proof = Proof::ApplicationCredential(Ref::Id(robot.id.clone()), secret);
    let (first, _) = cloud.identity.login(&[proof], &ScopeRequest::Default).await.unwrap();
    let next = cloud.exchange(&first, ScopeRequest::Default).await.unwrap();
    let caller = cloud.identity.authenticate(&next).await.unwrap();
    assert_eq!((caller.roles.join(" "), caller.project().unwrap()), ("reader".to_owned(), &project.id));
    assert_eq!((caller.application_credential.as_ref(), Some(caller.expires)), (Some(&robot.id), robot.expires));
    for requested in [ScopeRequest::Unscoped, ScopeRequest::System, ScopeRequest::Project(named("blue"))] {
        assert!(matches!(cloud.exchange(&next, requested).await, Err(LoginError::Forbidden(_))));
    }
    cloud.identity.delete_credential(user.id.as_str(), &robot.id).await.unwrap();
    cloud.assert_rejected(&next, "its credential was removed").await;
}
