//! Access rules of application credentials, and validation of expired tokens.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use auth::AuthError;
use world::World;

use super::keys::SkewedClock;
use super::{Cloud, cloud, os_world};
use crate::Error;
use crate::login::{Proof, Ref, ScopeRequest};
use crate::ops::access_rules::RuleRequest;
use crate::ops::credentials::NewCredential;
use crate::record::{ApplicationCredential, Project, User};

fn rule_request(service: &str, method: &str, path: &str) -> RuleRequest {
    let [service, method, path] = [service, method, path].map(|text| Some(text.to_owned()));
    RuleRequest { id: None, service, method, path }
}

impl Cloud {
    async fn credential(
        &self,
        (user, project): (&User, &Project),
        name: &str,
        access_rules: Vec<RuleRequest>,
    ) -> Result<(ApplicationCredential, String), Error> {
        let new = NewCredential {
            user: user.id.clone(),
            project: project.id.clone(),
            name: name.to_owned(),
            description: String::new(),
            secret: None,
            roles: None,
            expires: None,
            unrestricted: false,
            access_rules,
            caller_roles: vec!["reader".to_owned()],
            parent: None,
        };
        self.identity.create_credential(new).await
    }
}

#[tokio::test]
async fn access_rule_is_shared_and_undeletable_in_use() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let id = user.id.as_str();
    let servers = || rule_request("compute", "GET", "/v2.1/servers");
    let (one, secret) = cloud.credential((&user, &project), "one", vec![servers(), servers()]).await.unwrap();
    assert_eq!((one.access_rules.len(), one.roles.len()), (1, 1), "no role that the caller does not have");
    let rule = one.access_rules[0].id.clone();
    let known = RuleRequest { id: Some(rule.clone()), ..RuleRequest::default() };
    let images = rule_request("image", "GET", "/v2/images");
    let (two, _) = cloud.credential((&user, &project), "two", vec![known, images]).await.unwrap();
    assert_eq!(two.access_rules[0], one.access_rules[0]);
    assert_eq!(cloud.identity.access_rules_of(id).await.unwrap().len(), 2);

    let proof = Proof::ApplicationCredential(Ref::Id(one.id.clone()), secret);
    let (_, verified) = cloud.identity.login(&[proof], &ScopeRequest::Default).await.unwrap();
    assert!(verified.caller.allows_request("compute", "GET", "/v2.1/servers"));
    assert!(!verified.caller.allows_request("compute", "DELETE", "/v2.1/servers/a"));

    let delete = || cloud.identity.delete_access_rule(id, &rule);
    for credential in [&one, &two] {
        assert!(matches!(delete().await, Err(Error::Refused(_))), "{} uses it", credential.name);
        cloud.identity.delete_credential(id, &credential.id).await.unwrap();
    }
    delete().await.unwrap();
    assert!(matches!(delete().await, Err(Error::NotFound { .. })));
    assert_eq!(cloud.identity.access_rules_of(id).await.unwrap().len(), 1);
    let unknown = RuleRequest { id: Some(rule), ..RuleRequest::default() };
    let outcome = cloud.credential((&user, &project), "three", vec![unknown]).await;
    assert!(matches!(outcome, Err(Error::Invalid(_))), "{outcome:?}");
    cloud.identity.delete_user(id).await.unwrap();
    assert_eq!(cloud.identity.all::<crate::record::AccessRules>().await.unwrap(), []);
}

#[tokio::test]
async fn expired_token_is_inspectable_for_two_days() {
    let clock = Arc::new(SkewedClock::new(os_world()));
    let world = World::new(Arc::clone(&clock) as Arc<dyn world::Host>);
    let cloud = super::cloud_in(&world).await;
    let tokens = [cloud.admin().await, cloud.admin().await];
    let [token, revoked] = &tokens;
    cloud.identity.revoke(&cloud.identity.inspect(revoked).await.unwrap()).await.unwrap();
    let hour = Duration::from_secs(3600);
    clock.ahead_secs.store(hour.as_secs() * 47, Ordering::Relaxed);
    cloud.assert_rejected(token, "it has expired").await;
    assert_eq!(cloud.identity.inspect_expired(token).await.unwrap().caller.user_name, "admin");
    // A revoked token stays revoked, even after later commits have swept.
    cloud.project("blue").await;
    let outcome = cloud.identity.inspect_expired(revoked).await;
    assert!(matches!(outcome, Err(AuthError::Invalid(_))), "{outcome:?}");
    clock.ahead_secs.store(hour.as_secs() * 50, Ordering::Relaxed);
    let outcome = cloud.identity.inspect_expired(token).await;
    assert!(matches!(outcome, Err(AuthError::Invalid(_))), "{outcome:?}");
}
