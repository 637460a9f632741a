//! The role `admin` on a domain, and the role `manager` in new and upgraded cells.

use std::collections::BTreeSet;

use super::{Cloud, cloud, configured, named, os_world, params};
use crate::login::{DomainRef, ScopeRequest};
use crate::privilege;
use crate::record::{Actor, Domain, Extra, Implication, Role, Target};

async fn domain(cloud: &Cloud, name: &str) -> Target {
    let domain = Domain {
        id: name.parse().unwrap(),
        name: name.to_owned(),
        description: String::new(),
        enabled: true,
        deleting: false,
        tags: Vec::new(),
        extra: Extra::default(),
        immutable: None,
    };
    Target::Domain(cloud.identity.create_domain(domain).await.unwrap().id)
}

#[tokio::test]
async fn admin_of_a_domain_counts_as_its_manager() {
    let cloud = cloud().await;
    let acme = domain(&cloud, "acme").await;
    let anna = Actor::User(cloud.user("anna").await.id);
    cloud.assign(anna.clone(), "admin", acme).await;
    let requested = ScopeRequest::Domain(DomainRef::Name("acme".to_owned()));
    let token = cloud.login("anna", "Secret-1", requested.clone()).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "manager member reader");
    let shown = cloud.identity.inspect(&token).await.unwrap();
    assert!(shown.roles.iter().any(|(_, name)| name == "admin"), "the token lists the assigned role");

    let own = cloud.project("own").await;
    cloud.assign(anna.clone(), "admin", Target::Project(own.id)).await;
    assert_eq!(cloud.roles(&token).await.unwrap(), "manager member reader");
    let project = cloud.login("anna", "Secret-1", ScopeRequest::Project(named("own"))).await.unwrap();
    assert_eq!(cloud.roles(&project).await.unwrap(), "admin manager member reader");

    let system = cloud.assign(anna, "admin", Target::System).await;
    assert_eq!(cloud.roles(&token).await.unwrap(), "admin manager member reader");
    cloud.identity.revoke_grant(&system).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "manager member reader");
}

#[tokio::test]
async fn operator_adds_grantable_roles_but_no_admin_rights() {
    let plain = cloud().await;
    let extended = configured(&os_world(), &[("identity.domain_grantable_roles", "heat_stack_user, clerk")]).await;
    for (cloud, expected) in [(plain, "member"), (extended, "heat_stack_user member")] {
        let admin = cloud.role("admin").await;
        for name in ["heat_stack_user", "clerk", "other"] {
            let role = Role {
                id: name.replace('_', "").parse().unwrap(),
                name: name.to_owned(),
                immutable: None,
                ..admin.clone()
            };
            cloud.identity.create_role(role).await.unwrap();
        }
        cloud.identity.imply("clerk", admin.id.as_str()).await.unwrap();
        let (managed, mut grantable) = (cloud.identity.managed_roles(), Vec::new());
        for name in ["admin", "clerk", "heat_stack_user", "member", "other"] {
            let role = cloud.role(name).await;
            if cloud.identity.query(|reader| Ok(privilege::is_managed(reader, &role, &managed)?)).await.unwrap() {
                grantable.push(name);
            }
        }
        assert_eq!(grantable.join(" "), expected);
    }
}

/// The implied roles, by name.
async fn implications(cloud: &Cloud) -> BTreeSet<String> {
    let roles = cloud.identity.all::<Role>().await.unwrap();
    let name = |id| roles.iter().find(|role| role.id == id).map_or("?", |role| role.name.as_str());
    let all = cloud.identity.all::<Implication>().await.unwrap().into_iter();
    all.map(|it| format!("{} {}", name(it.prior), name(it.implied))).collect()
}

#[tokio::test]
async fn cells_of_earlier_releases_get_the_role_manager() {
    let cloud = cloud().await;
    let new = ["admin manager", "manager member", "member reader"].map(str::to_owned);
    assert_eq!(implications(&cloud).await, new.clone().into());
    let id = async |name: &str| cloud.role(name).await.id.to_string();
    let [admin, member, reader] = [id("admin").await, id("member").await, id("reader").await];
    // The state of an earlier release, minus an implication that an administrator deleted.
    cloud.identity.delete_role(&id("manager").await).await.unwrap();
    cloud.identity.imply(&admin, &member).await.unwrap();
    cloud.identity.unimply(&member, &reader).await.unwrap();
    cloud.identity.bootstrap(&params()).await.unwrap();
    let old = ["admin manager", "admin member", "manager member"].map(str::to_owned);
    assert_eq!(implications(&cloud).await, old.into());

    // An existing role `manager` is left unchanged.
    let manager = cloud.role("manager").await;
    cloud.identity.unimply(manager.id.as_str(), &member).await.unwrap();
    cloud.identity.bootstrap(&params()).await.unwrap();
    assert_eq!(cloud.role("manager").await, manager);
    assert_eq!(implications(&cloud).await.len(), 2);
}
