//! Application credentials created with another one: their rights and their deletion.

use std::time::Duration;

use store::{Record, Txn};

use super::{Cloud, cloud};
use crate::Error;
use crate::login::{LoginError, Proof, Ref, ScopeRequest};
use crate::ops::access_rules::RuleRequest;
use crate::ops::credentials::NewCredential;
use crate::ops::user_credentials::NewUserCredential;
use crate::record::credential::EC2;
use crate::record::{ApplicationCredential, NameClaim, NameOf, Project, User, UserCredential};

fn rule(path: &str) -> RuleRequest {
    let [service, method, path] = ["identity", "POST", path].map(|text| Some(text.to_owned()));
    RuleRequest { id: None, service, method, path }
}

/// An unrestricted credential, which may create others.
fn new(
    (user, project): (&User, &Project),
    name: &str,
    parent_credential: Option<&ApplicationCredential>,
) -> NewCredential {
    NewCredential {
        user: user.id.clone(),
        project: project.id.clone(),
        name: name.to_owned(),
        description: String::new(),
        secret: None,
        roles: None,
        expires: None,
        unrestricted: true,
        access_rules: Vec::new(),
        caller_roles: vec!["reader".to_owned()],
        parent: parent_credential.map(|parent| parent.id.clone()),
    }
}

impl Cloud {
    async fn can_log_in(&self, (credential, secret): &(ApplicationCredential, String)) -> bool {
        let proof = Proof::ApplicationCredential(Ref::Id(credential.id.clone()), secret.clone());
        match self.identity.login(&[proof], &ScopeRequest::Default).await {
            Ok(_) => true,
            Err(LoginError::Refused(_)) => false,
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test]
async fn child_credential_cannot_exceed_its_parent() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let (of, end) = ((&user, &project), cloud.identity.world().wall() + Duration::from_secs(600));
    let access_rules = vec![rule("/v3/users/*/application_credentials")];
    let parent = NewCredential { expires: Some(end), access_rules, ..new(of, "maker", None) };
    let (parent, _) = cloud.identity.create_credential(parent).await.unwrap();
    let plain = new(of, "plain", Some(&parent));
    let (child, _) = cloud.identity.create_credential(plain.clone()).await.unwrap();
    assert_eq!((child.expires, &child.access_rules), (parent.expires, &parent.access_rules));

    let less = [rule("/v3/users/me/application_credentials/")].into();
    let sooner = Some(cloud.identity.world().wall() + Duration::from_secs(60));
    let less = NewCredential { name: "less".to_owned(), access_rules: less, expires: sooner, ..plain.clone() };
    assert_eq!(cloud.identity.create_credential(less).await.unwrap().0.expires, sooner);
    let later = NewCredential { expires: Some(end + Duration::from_secs(1)), ..plain.clone() };
    let more = NewCredential { access_rules: vec![rule("/v3/users/**")], ..plain };
    for (request, expected) in [(later, "expires_at"), (more, "POST /v3/users/**")] {
        let request = NewCredential { name: "more".to_owned(), ..request };
        let refused = cloud.identity.create_credential(request).await;
        assert!(matches!(&refused, Err(Error::Refused(text)) if text.contains(expected)), "{refused:?}");
    }
}

#[tokio::test]
async fn credential_is_deleted_with_any_ancestor() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let create = async |name: &str, parent: Option<&ApplicationCredential>| {
        cloud.identity.create_credential(new((&user, &project), name, parent)).await.unwrap()
    };
    let first = create("first", None).await;
    let second = create("second", Some(&first.0)).await;
    let third = create("third", Some(&second.0)).await;
    let pair = NewUserCredential {
        user: user.id.clone(),
        project: Some(project.id.clone()),
        kind: EC2.to_owned(),
        blob: cloud.identity.new_ec2_pair(),
        extra: serde_json::Map::new(),
        parent: Some(third.0.id.clone()),
    };
    cloud.identity.create_user_credential(pair).await.unwrap();
    // More of them than one transaction can remove.
    let more = (0..60).flat_map(|number| {
        let id = format!("more{number}");
        let claim = NameClaim { name: id.clone(), id: id.clone() }.encode();
        let name = NameOf::ApplicationCredential.key(user.id.as_str(), &id);
        let more = ApplicationCredential { name: id.clone(), id, ..second.0.clone() };
        [(more.key(), more.encode()), (name, claim)]
    });
    cloud.write(more).await;
    assert!(cloud.can_log_in(&third).await);
    cloud.identity.delete_credential(user.id.as_str(), &first.0.id).await.unwrap();
    assert!(!cloud.can_log_in(&third).await);
    assert_eq!(cloud.identity.all::<ApplicationCredential>().await.unwrap(), []);
    assert_eq!(cloud.identity.all::<UserCredential>().await.unwrap(), []);
    create("third", None).await;
}

/// The state that an interrupted deletion of a user or project leaves.
#[tokio::test]
async fn orphaned_credential_cannot_log_in() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    let first = cloud.identity.create_credential(new((&user, &project), "first", None)).await.unwrap();
    let second = cloud.identity.create_credential(new((&user, &project), "second", Some(&first.0))).await.unwrap();
    assert!(cloud.can_log_in(&second).await);
    let mut txn = Txn::new();
    txn.exists(first.0.key()).delete(first.0.key());
    cloud.identity.view.store().commit(txn).await.unwrap();
    assert!(!cloud.can_log_in(&second).await);
}
