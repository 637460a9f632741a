//! Inherited roles: where and for how long they apply.

use super::{Cloud, cloud, named};
use crate::login::ScopeRequest;
use crate::record::{Actor, Target};

/// The roles that a user gets in each project; "-" where it gets no token.
async fn roles(cloud: &Cloud, user: &str, projects: &[&str]) -> Vec<String> {
    let mut all = Vec::new();
    for project in projects {
        all.push(match cloud.login(user, "Secret-1", ScopeRequest::Project(named(project))).await {
            Ok(token) => cloud.roles(&token).await.unwrap(),
            Err(_) => "-".to_owned(),
        });
    }
    all
}

#[tokio::test]
async fn inherited_role_applies_only_below_its_target() {
    let cloud = cloud().await;
    let (anna, bob) = (cloud.user("anna").await, cloud.user("bob").await);
    let staff = cloud.group("staff", &[&bob]).await;
    let top = cloud.project("top").await;
    let middle = cloud.project_below("middle", Some(&top)).await;
    cloud.project_below("leaf", Some(&middle)).await;
    cloud.project("other").await;
    let all = ["top", "middle", "leaf", "other"];

    let below_top = Target::Project(top.id.clone()).inherited();
    let for_anna = cloud.assign(Actor::User(anna.id.clone()), "member", below_top.clone()).await;
    assert_eq!(roles(&cloud, "anna", &all).await, ["-", "member reader", "member reader", "-"]);
    let everywhere = Target::Domain(top.domain.clone()).inherited();
    let for_staff = cloud.assign(Actor::Group(staff.id), "reader", everywhere.clone()).await;
    assert_eq!(roles(&cloud, "bob", &all).await, ["reader"; 4]);
    cloud.assign(Actor::User(bob.id), "member", Target::ProjectsBelow(middle.id.clone())).await;
    assert_eq!(roles(&cloud, "bob", &all).await, ["reader", "reader", "member reader", "reader"]);
    let default = ScopeRequest::Domain(crate::login::DomainRef::Id("default".to_owned()));
    assert!(cloud.login("bob", "Secret-1", default).await.is_err(), "the domain itself inherits nothing");

    let mut projects = cloud.identity.projects_of(anna.id.as_str()).await.unwrap();
    projects.sort_by_cached_key(|project| project.name.clone());
    let names: Vec<_> = projects.iter().map(|project| project.name.as_str()).collect();
    assert_eq!(names, ["leaf", "middle"]);

    // A new project inherits immediately, and a revocation affects all projects.
    cloud.project_below("late", Some(&middle)).await;
    let token = cloud.login("anna", "Secret-1", ScopeRequest::Project(named("late"))).await.unwrap();
    cloud.identity.revoke_grant(&for_anna).await.unwrap();
    cloud.assert_rejected(&token, "the role was revoked on the ancestor").await;
    cloud.identity.revoke_grant(&for_staff).await.unwrap();
    assert_eq!(roles(&cloud, "bob", &all).await, ["-", "-", "member reader", "-"]);
}

#[tokio::test]
async fn direct_and_inherited_grants_coexist() {
    let cloud = cloud().await;
    let anna = cloud.user("anna").await;
    let top = cloud.project("top").await;
    cloud.project_below("leaf", Some(&top)).await;
    let here = Target::Project(top.id.clone());
    let own = cloud.assign(Actor::User(anna.id.clone()), "reader", here.clone()).await;
    cloud.assign(Actor::User(anna.id.clone()), "reader", here.clone().inherited()).await;
    assert_eq!(roles(&cloud, "anna", &["top", "leaf"]).await, ["reader", "reader"]);
    cloud.identity.revoke_grant(&own).await.unwrap();
    assert_eq!(roles(&cloud, "anna", &["top", "leaf"]).await, ["-", "reader"]);
    let actor = Actor::User(anna.id);
    assert_eq!(cloud.identity.assigned_roles(&actor, &here).await.unwrap(), []);
    assert_eq!(cloud.identity.assigned_roles(&actor, &here.inherited()).await.unwrap().len(), 1);
}
