//! End-to-end identity tests over a memory store: logins, changing rights, deletion and bootstrap.

mod access_rules;
mod account;
mod assignments;
mod child_credentials;
mod clocks;
mod credentials;
mod directory_users;
mod domain_managers;
mod exchange;
mod inheritance;
mod keys;
mod lagging_watch;
mod links;
mod logins;
mod randomness;
mod request_rights;
mod trusts;

use std::sync::Arc;

use auth::{AuthError, GroupId, ProjectId};
use config::{Document, Scope, Settings, Slot, StoredValue};
use secrets::Vault;
use store::{Record, View};
use world::World;

use crate::login::{DomainRef, LoginError, Proof, Ref, ScopeRequest};
use crate::ops::credentials::NewCredential;
use crate::ops::project_limits::LimitFilter;
use crate::ops::users::{NewUser, UserPatch};
use crate::record::{
    Actor, Domain, Extra, Grant, Group, Limit, LimitOwner, LimitScope, Membership, Project, Role, Target, User,
};
use crate::{BootstrapParams, Error, Identity, Passwords, Signer};

pub(crate) struct Cloud {
    pub(crate) identity: Arc<Identity>,
}

fn params() -> BootstrapParams {
    BootstrapParams { admin_password: "Secret-0".to_owned(), region: "RegionOne".to_owned() }
}

fn os_world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir())
}

pub(crate) async fn cloud() -> Cloud {
    configured(&os_world(), &[]).await
}

async fn cloud_in(world: &World) -> Cloud {
    configured(world, &[]).await
}

fn settings_with(values: &[(&str, &str)]) -> Arc<Settings> {
    let settings = Settings::defaults();
    let value = |(key, text): &(&str, &str)| {
        let slot = Slot { key: (*key).to_owned(), scope: Scope::Cell };
        (slot, StoredValue { schema: 1, text: (*text).to_owned() })
    };
    settings.take(Document { revision: 1, values: values.iter().map(value).collect(), ..Document::default() });
    settings
}

/// A cloud with these values in its configuration.
async fn configured(world: &World, values: &[(&str, &str)]) -> Cloud {
    let store = Arc::new(store::memory::open(world));
    let view = View::open(world, store, crate::indexes()).await.unwrap();
    let settings = settings_with(values);
    let keys = (Signer::in_memory(world), Vault::in_memory(world));
    let identity = Identity::with(world, view, Passwords::start(1).unwrap(), keys, &[], &settings);
    identity.bootstrap(&params()).await.unwrap();
    Cloud { identity }
}

pub(crate) fn named(name: &str) -> Ref<DomainRef> {
    Ref::Name(name.to_owned(), DomainRef::Name("Default".to_owned()))
}

impl Cloud {
    async fn role(&self, name: &str) -> Role {
        self.identity.all::<Role>().await.unwrap().into_iter().find(|role| role.name == name).unwrap()
    }

    async fn project(&self, name: &str) -> Project {
        self.project_below(name, None).await
    }

    async fn project_below(&self, name: &str, parent: Option<&Project>) -> Project {
        let project = Project {
            parent: parent.map(|parent| parent.id.clone()),
            ..Project::minimal(ProjectId::random(self.identity.world()), "default".parse().unwrap(), name.to_owned())
        };
        self.identity.create_project(project).await.unwrap()
    }

    /// A group with these users.
    async fn group(&self, name: &str, users: &[&User]) -> Group {
        let group = Group::minimal(GroupId::random(self.identity.world()), "default".parse().unwrap(), name.to_owned());
        self.identity.create_group(group.clone()).await.unwrap();
        for user in users {
            self.identity.add_member(group.id.as_str(), user.id.as_str()).await.unwrap();
        }
        group
    }

    /// Assigns a role and returns the grant.
    async fn assign(&self, actor: Actor, role: &str, target: Target) -> Grant {
        let grant = Grant { actor, target, role: self.role(role).await.id };
        self.identity.grant(&grant).await.unwrap();
        grant
    }

    /// Writes any number of records, bypassing validation.
    async fn write(&self, records: impl IntoIterator<Item = (store::Key, bytes::Bytes)>) {
        let mut txn = store::Txn::new();
        let (mut records, mut revision) = (records.into_iter().peekable(), store::Revision::ZERO);
        while let Some((key, value)) = records.next() {
            txn.create(key, value);
            if txn.operations() + 2 > store::port::LIMITS.operations || records.peek().is_none() {
                revision = self.identity.view.store().commit(std::mem::take(&mut txn)).await.unwrap();
            }
        }
        self.identity.view.reach(revision).await.unwrap();
    }

    async fn user(&self, name: &str) -> User {
        let new = NewUser {
            name: name.to_owned(),
            enabled: true,
            password: Some("Secret-1".to_owned()),
            ..NewUser::default()
        };
        self.identity.create_user(&"default".parse().unwrap(), new).await.unwrap()
    }

    /// A user with a role in a project, and a token for it.
    async fn member(&self, role: &str) -> (User, Project, Grant, String) {
        let (user, project) = (self.user("anna").await, self.project("blue").await);
        let grant = Grant {
            actor: Actor::User(user.id.clone()),
            target: Target::Project(project.id.clone()),
            role: self.role(role).await.id,
        };
        self.identity.grant(&grant).await.unwrap();
        let token = self.login("anna", "Secret-1", ScopeRequest::Project(named("blue"))).await.unwrap();
        (user, project, grant, token)
    }

    async fn login(&self, user: &str, password: &str, requested: ScopeRequest) -> Result<String, LoginError> {
        let proof = Proof::Password(named(user), password.to_owned());
        self.identity.login(&[proof], &requested).await.map(|(token, _)| token)
    }

    async fn roles(&self, token: &str) -> Result<String, AuthError> {
        self.identity.authenticate(token).await.map(|caller| caller.roles.join(" "))
    }

    async fn assert_rejected(&self, token: &str, why: &str) {
        let outcome = self.identity.authenticate(token).await;
        assert!(matches!(outcome, Err(AuthError::Invalid(_))), "{why}: {outcome:?}");
    }
}

#[tokio::test]
async fn bootstrap_is_idempotent_and_address_independent() {
    let cloud = cloud().await;
    let token = cloud.login("admin", "Secret-0", ScopeRequest::Default).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "admin manager member reader");
    let before = cloud.identity.view.revision();
    cloud.identity.bootstrap(&params()).await.unwrap();
    assert_eq!(cloud.identity.all::<Role>().await.unwrap().len(), 5);
    assert_eq!(cloud.identity.view.revision(), before, "a second bootstrap writes nothing");
    let caller = cloud.identity.authenticate(&token).await.unwrap();
    let (catalog, _) = cloud.identity.catalog(&caller).await.unwrap();
    assert_eq!(catalog.len(), 7);
    let mut endpoints = catalog.iter().flat_map(|(_, endpoints)| endpoints);
    assert!(endpoints.all(|it| it.url_at("https://two:2").starts_with("https://two:2/")));
}

#[tokio::test]
async fn a_login_needs_the_password_and_a_role() {
    let cloud = cloud().await;
    cloud.user("anna").await;
    cloud.project("blue").await;
    let refused = |outcome: Result<String, LoginError>| assert!(matches!(outcome, Err(LoginError::Refused(_))));
    refused(cloud.login("anna", "wrong", ScopeRequest::Unscoped).await);
    refused(cloud.login("nobody", "Secret-1", ScopeRequest::Unscoped).await);
    refused(cloud.login("anna", "Secret-1", ScopeRequest::Project(named("blue"))).await);
    refused(cloud.login("anna", "Secret-1", ScopeRequest::Project(named("green"))).await);
    let token = cloud.login("anna", "Secret-1", ScopeRequest::Default).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "");
}

#[tokio::test]
async fn tokens_lose_the_rights_that_their_user_loses() {
    let cloud = cloud().await;
    let (user, project, grant, token) = cloud.member("member").await;
    assert_eq!(cloud.roles(&token).await.unwrap(), "member reader");
    cloud.identity.revoke_grant(&grant).await.unwrap();
    cloud.assert_rejected(&token, "the role was revoked").await;
    cloud.identity.grant(&grant).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "member reader");

    let disable = |enabled| crate::ops::projects::ProjectPatch { enabled: Some(enabled), ..Default::default() };
    cloud.identity.update_project(project.id.as_str(), &disable(false)).await.unwrap();
    cloud.assert_rejected(&token, "the project was disabled").await;
    cloud.identity.update_project(project.id.as_str(), &disable(true)).await.unwrap();

    let verified = cloud.identity.inspect(&token).await.unwrap();
    cloud.identity.revoke(&verified).await.unwrap();
    cloud.assert_rejected(&token, "the token was revoked").await;

    let token = cloud.login("anna", "Secret-1", ScopeRequest::Project(named("blue"))).await.unwrap();
    let patch = UserPatch { password: Some("Secret-2".to_owned()), ..UserPatch::default() };
    cloud.identity.update_user(user.id.as_str(), &patch).await.unwrap();
    cloud.assert_rejected(&token, "the password was changed").await;
    let token = cloud.login("anna", "Secret-2", ScopeRequest::Project(named("blue"))).await.unwrap();
    cloud.identity.delete_user(user.id.as_str()).await.unwrap();
    cloud.assert_rejected(&token, "the user was removed").await;
}

/// A revocation succeeds although the reply to its commit is lost.
#[tokio::test]
async fn revocation_succeeds_despite_lost_reply() {
    let cloud = cloud().await;
    let (_, _, grant, _) = cloud.member("reader").await;
    // Meanwhile another administrator changes rights, too.
    let epoch = crate::record::Epoch { reason: "something else".into() };
    let mut other = store::Txn::new();
    other.create("other".into(), "").put(crate::record::Epoch::key_of_rights(), epoch.encode());
    let losing = store::double::LostAnswer::new(Arc::clone(cloud.identity.view.store()), true, vec![other]);
    let view = View::open(&os_world(), Arc::new(losing), crate::indexes()).await.unwrap();
    let identity = Identity::new(&os_world(), view, Passwords::start(1).unwrap());
    identity.revoke_grant(&grant).await.unwrap();
    assert!(matches!(identity.revoke_grant(&grant).await, Err(Error::NotFound { .. })));
}

#[tokio::test]
async fn login_tolerates_clock_skew_after_password_change() {
    let cloud = cloud().await;
    let user = cloud.user("anna").await;
    let ahead = cloud.identity.world().wall() + std::time::Duration::from_secs(5);
    let (user, revision) =
        cloud.identity.view.read(|reader| reader.get::<User>(&user.id)).await.unwrap().unwrap().unwrap();
    let mut txn = store::Txn::new();
    txn.replace(user.key(), revision, User { tokens_valid_from: ahead, ..user }.encode());
    cloud.identity.view.store().commit(txn).await.unwrap();
    let token = cloud.login("anna", "Secret-1", ScopeRequest::Unscoped).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "");
}

#[tokio::test]
async fn rescoped_token_keeps_its_expiry() {
    let cloud = cloud().await;
    let (_, project, _, token) = cloud.member("reader").await;
    let requested = ScopeRequest::Project(Ref::Id(project.id.to_string()));
    let (next, verified) = cloud.identity.login(&[Proof::Token(token.clone())], &requested).await.unwrap();
    let first = cloud.identity.authenticate(&token).await.unwrap();
    assert_eq!(verified.caller.expires, first.expires);
    assert_eq!(verified.caller.audit_ids[1], first.audit_ids[0]);
    assert_eq!(verified.caller.methods, ["password", "token"]);
    assert_eq!(cloud.roles(&next).await.unwrap(), "reader");
}

#[tokio::test]
async fn new_process_verifies_tokens_and_lost_rights() {
    let world = os_world();
    let store: Arc<dyn store::Store> = Arc::new(store::memory::open(&world));
    let over = |view| Cloud { identity: Identity::new(&world, view, Passwords::start(1).unwrap()) };
    let one = over(View::open(&world, Arc::clone(&store), crate::indexes()).await.unwrap());
    one.identity.bootstrap(&params()).await.unwrap();
    let token = one.login("admin", "Secret-0", ScopeRequest::Unscoped).await.unwrap();
    // Each queries before its view is loaded, which needs the task to yield first.
    let fresh = || over(View::opening(&world, Arc::clone(&store), crate::indexes()));
    let two = fresh();
    assert!(!two.identity.view.is_complete());
    let caller = two.identity.authenticate(&token).await.unwrap();
    assert!(two.identity.catalog(&caller).await.unwrap().1.is_none());
    one.identity.revoke(&one.identity.inspect(&token).await.unwrap()).await.unwrap();
    two.assert_rejected(&token, "it was revoked").await;
    fresh().assert_rejected(&token, "it was revoked").await;
}

#[tokio::test]
async fn group_deletion_removes_grants_and_memberships() {
    let cloud = cloud().await;
    let (user, project) = (cloud.user("anna").await, cloud.project("blue").await);
    let group = cloud.group("staff", &[&user]).await;
    let role = cloud.role("member").await.id;
    let target = Target::Project(project.id.clone());
    let grant = Grant { actor: Actor::Group(group.id.clone()), target, role };
    cloud.identity.grant(&grant).await.unwrap();
    let token = cloud.login("anna", "Secret-1", ScopeRequest::Project(named("blue"))).await.unwrap();
    // More members than one transaction can remove.
    for number in 0..90 {
        let user = Membership { user: format!("u{number}").parse().unwrap(), group: group.id.clone() };
        let mut txn = store::Txn::new();
        txn.create(user.key(), user.encode());
        cloud.identity.view.store().commit(txn).await.unwrap();
    }
    cloud.identity.delete_group(group.id.as_str()).await.unwrap();
    cloud.assert_rejected(&token, "the group was removed").await;
    assert_eq!(cloud.identity.all::<Membership>().await.unwrap(), []);
    assert!(cloud.identity.all::<Grant>().await.unwrap().iter().all(|it| it.actor != grant.actor));
    assert!(cloud.identity.create_group(group).await.is_ok(), "its name is free again");
}

#[tokio::test]
async fn interrupted_deletion_is_finished_by_a_retry() {
    let cloud = cloud().await;
    let (_, project, _, token) = cloud.member("member").await;
    cloud.identity.begin_deletion::<Project>(project.id.as_str(), |_, _| Ok(())).await.unwrap();
    cloud.assert_rejected(&token, "the project is half removed").await;
    let again = cloud.identity.create_project(Project { id: "other".parse().unwrap(), ..project.clone() }).await;
    assert!(matches!(again, Err(Error::Duplicate { .. })), "the name is still taken");
    cloud.identity.delete_project(project.id.as_str()).await.unwrap();
    assert!(
        cloud.identity.all::<Grant>().await.unwrap().iter().all(|it| it.target != Target::Project(project.id.clone()))
    );
    let again = cloud.identity.create_project(Project { id: "other".parse().unwrap(), ..project }).await;
    assert!(again.is_ok());
}

#[tokio::test]
async fn project_with_children_cannot_be_deleted() {
    let cloud = cloud().await;
    let above = cloud.project("blue").await;
    let below =
        Project { id: "navy".parse().unwrap(), name: "navy".to_owned(), parent: Some(above.id.clone()), ..above };
    let below = cloud.identity.create_project(below).await.unwrap();
    let above = below.parent_id();
    assert!(matches!(cloud.identity.delete_project(above).await, Err(Error::Refused(_))));
    cloud.identity.delete_project(below.id.as_str()).await.unwrap();
    cloud.identity.delete_project(above).await.unwrap();
}

#[tokio::test]
async fn application_credential_is_limited_to_its_roles() {
    let cloud = cloud().await;
    let (user, project, grant, _) = cloud.member("admin").await;
    let new = NewCredential {
        user: user.id.clone(),
        project: project.id.clone(),
        name: "robot".to_owned(),
        description: String::new(),
        secret: None,
        roles: Some(vec!["member".to_owned()]),
        expires: None,
        unrestricted: false,
        access_rules: Vec::new(),
        caller_roles: ["admin", "member", "reader"].map(str::to_owned).into(),
        parent: None,
    };
    let (credential, secret) = cloud.identity.create_credential(new.clone()).await.unwrap();
    assert!(matches!(cloud.identity.create_credential(new).await, Err(Error::Duplicate { .. })));
    let proof = Proof::ApplicationCredential(Ref::Id(credential.id.clone()), secret);
    let (token, _) = cloud.identity.login(std::slice::from_ref(&proof), &ScopeRequest::Default).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "member reader");
    let elsewhere = cloud.identity.login(&[Proof::Token(token.clone())], &ScopeRequest::Unscoped).await;
    assert!(matches!(elsewhere, Err(LoginError::Forbidden(_))));
    cloud.identity.revoke_grant(&grant).await.unwrap();
    cloud.assert_rejected(&token, "the user has no role any more").await;
    cloud.identity.grant(&grant).await.unwrap();
    cloud.identity.delete_credential(user.id.as_str(), &credential.id).await.unwrap();
    cloud.assert_rejected(&token, "the credential was removed").await;
}

#[tokio::test]
async fn disabled_domain_is_deleted_with_its_contents() {
    let cloud = cloud().await;
    let domain = Domain {
        id: "d1".parse().unwrap(),
        name: "acme".to_owned(),
        description: String::new(),
        enabled: true,
        deleting: false,
        tags: Vec::new(),
        extra: Extra::default(),
        immutable: None,
    };
    cloud.identity.create_domain(domain.clone()).await.unwrap();
    let new = NewUser { name: "bob".to_owned(), enabled: true, ..NewUser::default() };
    let user = cloud.identity.create_user(&domain.id, new).await.unwrap();
    assert!(matches!(cloud.identity.delete_domain("d1").await, Err(Error::Refused(_))));
    let patch = crate::ops::domains::DomainPatch { enabled: Some(false), ..Default::default() };
    cloud.identity.update_domain("d1", &patch).await.unwrap();
    cloud.identity.delete_domain("d1").await.unwrap();
    let result = cloud.identity.get::<User>("user", user.id.as_str()).await;
    assert!(matches!(result, Err(Error::NotFound { .. })), "{result:?}");
}

#[tokio::test]
async fn immutable_content_blocks_domain_deletion() {
    let cloud = cloud().await;
    let domain = Domain {
        id: "d1".parse().unwrap(),
        name: "acme".to_owned(),
        description: String::new(),
        enabled: false,
        deleting: false,
        tags: Vec::new(),
        extra: Extra::default(),
        immutable: None,
    };
    cloud.identity.create_domain(domain.clone()).await.unwrap();
    let project = Project {
        id: "p1".parse().unwrap(),
        domain: domain.id.clone(),
        immutable: Some(true),
        ..cloud.project("blue").await
    };
    cloud.identity.create_project(project).await.unwrap();
    let role = Role {
        id: "r1".parse().unwrap(),
        name: "own".to_owned(),
        domain: Some(domain.id.clone()),
        immutable: Some(true),
        ..cloud.role("reader").await
    };
    cloud.identity.create_role(role).await.unwrap();
    let refused = async |named: &str| {
        let outcome = cloud.identity.delete_domain("d1").await;
        assert!(matches!(&outcome, Err(Error::Refused(text)) if text.contains(named)), "{outcome:?}");
        assert_eq!(cloud.identity.get::<Domain>("domain", "d1").await.as_ref(), Ok(&domain));
        cloud.identity.get::<Project>("project", "p1").await.unwrap();
    };
    refused("project p1").await;
    let patch = crate::ops::projects::ProjectPatch { immutable: Some(None), ..Default::default() };
    cloud.identity.update_project("p1", &patch).await.unwrap();
    refused("role r1").await;
    let patch = crate::ops::roles::RolePatch { immutable: Some(None), ..Default::default() };
    cloud.identity.update_role("r1", &patch).await.unwrap();
    cloud.identity.delete_domain("d1").await.unwrap();
}

/// More projects than one slice holds.
#[tokio::test]
async fn limits_of_many_projects_are_all_listed() {
    let cloud = cloud().await;
    let first = cloud.project("blue").await;
    let below = |number: usize| {
        let id: ProjectId = format!("p{number}").parse().unwrap();
        let of = LimitScope { service: "s".to_owned(), region: None, resource: "things".to_owned() };
        let holder = LimitOwner::Project(id.clone());
        let limit = Limit { id: id.to_string(), owner: holder, of, limit: Some(1), description: String::new() };
        let project = Project { name: id.to_string(), id, ..first.clone() };
        [(project.key(), project.encode()), (limit.key(), limit.encode())]
    };
    cloud.write((0..1100).flat_map(below)).await;
    for filter in [LimitFilter::All, LimitFilter::Within(first.domain.clone())] {
        let limits = cloud.identity.limits(&filter).await.unwrap();
        assert!(limits.len() == 1100 && limits.is_sorted_by(|one, next| one.id < next.id), "{filter:?}");
    }
}

#[tokio::test]
async fn expired_revocations_are_swept_by_later_commits() {
    let cloud = cloud().await;
    let ended = crate::record::RevokedToken {
        audit_id: "x".to_owned(),
        expires: world::Wall::from_micros(5_000_000),
        user: String::new(),
    };
    let mut txn = store::Txn::new();
    txn.create(ended.key(), ended.encode());
    let revision = cloud.identity.view.store().commit(txn).await.unwrap();
    cloud.identity.view.reach(revision).await.unwrap();
    cloud.project("blue").await;
    assert_eq!(cloud.identity.all::<crate::record::RevokedToken>().await.unwrap(), []);
}
