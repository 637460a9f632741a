//! Imports Keystone's documents into a scratch cell, repeatedly, while both sides change.

use identity::Identity;
use identity::login::{Proof, Ref, ScopeRequest};
use identity::ops::projects::ProjectPatch;
use identity::ops::users::NewUser;
use identity::record::{Actor, ApplicationCredential, Grant, Project, Role, Source, Target, User, UserCredential};
use importer::Action;
use serde_json::{Value, json};
use store::Record;

use super::{HASH, IS_SERVICE_USER, PROTOCOLS, SOURCE};
use crate::cell::Run;
use crate::document::{Document, Inventory, ItemKind};
use crate::manifest::Manifest;
use crate::options::Options;
use crate::prune::remove_deleted;
use crate::scratch::ScratchCell;

const FIRST: &str = "Größe-1";
const FIRST_HASH: &str = "$2b$04$ez7BlST2j0ljmrYJq6c90.LlrHDW9r97s8TdV9z4l4.uHbV787WMW";
const SECOND: &str = "second";
const SECOND_HASH: &str = "$2b$04$ZMgjjELOGu5nz3tBJnOANOqQQ9A.IpGF6yVqoob7fSSoEcLTQP5mu";

/// A source in which `anna` is a member of `shop`, which is below `company`. Names serve as ids.
struct Clouds {
    source: Inventory,
    scratch: ScratchCell,
    run: Run,
}

impl Clouds {
    fn start() -> Clouds {
        let scratch = ScratchCell::start().unwrap();
        let mut clouds = Clouds { source: Inventory::default(), run: scratch.begin().unwrap(), scratch };
        clouds.put(ItemKind::Domain, "default", json!({}));
        for role in ["admin", "manager", "Member", "_member_", "service"] {
            clouds.put(ItemKind::Role, role, json!({}));
        }
        clouds.put(ItemKind::Project, "company", json!({"domain_id": "default", "parent_id": "default"}));
        clouds.put(
            ItemKind::Project,
            "shop",
            json!({"domain_id": "default", "parent_id": "company", "options": {"immutable": true}}),
        );
        clouds.add_user("anna");
        clouds.assign("anna", "Member");
        clouds
    }

    fn put(&mut self, kind: ItemKind, id: &str, mut body: Value) {
        body["id"] = id.into();
        body[SOURCE] = "old".into();
        body.as_object_mut().unwrap().entry("name").or_insert(id.into());
        self.source.insert(Document { kind, id: id.to_owned(), project: None, body });
    }

    fn add_user(&mut self, id: &str) {
        self.put(ItemKind::User, id, json!({"domain_id": "default", HASH: FIRST_HASH}));
    }

    fn edit_anna(&mut self, name: &str, value: Value) {
        self.source.body_mut(ItemKind::User, "anna").unwrap()[name] = value;
    }

    fn assign(&mut self, user: &str, role: &str) {
        let body =
            json!({"user": {"id": user}, "role": {"id": role, "name": role}, "scope": {"project": {"id": "shop"}}});
        self.put(ItemKind::Assignment, &format!("user/{user}/project/shop/{role}"), body);
    }

    fn add_credential(&mut self, id: &str) {
        let rules = json!([{"id": "rule", "service": "compute", "method": "GET", "path": "/v2.1/**"}]);
        let body = json!({"user_id": "anna", "project_id": "shop", "roles": [{"id": "Member"}], "access_rules": rules, HASH: FIRST_HASH});
        self.put(ItemKind::ApplicationCredential, id, body);
    }

    /// Deletes the resources whose ids contain `part` in the source.
    fn delete(&mut self, part: &str) {
        self.source = self.source.select(|document| !document.id.contains(part));
    }

    fn apply(&self, documents: &Inventory, action: Action) -> Vec<String> {
        let options = Options::default();
        let manifest = Manifest::new(documents, &options);
        assert_eq!(manifest.findings.refusals().next(), None);
        let failures = manifest.apply(self.scratch.cell(), &self.run, action, &|_, _| {}).unwrap();
        failures.iter().map(|failure| failure.error.to_string()).collect()
    }

    /// Returns the lines about retained resources.
    #[track_caller]
    fn prepare(&self) -> Vec<String> {
        let retained = remove_deleted("old", self.scratch.cell(), &self.run, &self.source).unwrap();
        assert_eq!(self.apply(&self.source, Action::Create), [""; 0]);
        retained
    }

    fn switch_shop(&self, action: Action) {
        let access =
            Document { kind: ItemKind::ProjectAccess, ..self.source.get(ItemKind::Project, "shop").unwrap().clone() };
        assert_eq!(self.apply(&Inventory::from_iter([access]), action), [""; 0]);
    }

    fn cut_over(&self) {
        self.prepare();
        self.switch_shop(Action::Activate);
    }

    fn identity(&self) -> &Identity {
        &self.scratch.services().identity
    }

    fn find<R: Record>(&self, id: &str) -> Option<R> {
        self.scratch.block_on(self.identity().get::<R>("record", id)).ok()
    }

    /// The roles of a login; empty if it is refused.
    fn try_proof(&self, proof: Proof, scope: &ScopeRequest) -> String {
        let login = self.scratch.block_on(self.identity().login(&[proof], scope));
        login.map(|(_, token)| token.caller.roles.join(" ")).unwrap_or_default()
    }

    fn log_in(&self, user: &str, password: &str) -> String {
        self.try_proof(
            Proof::Password(Ref::Id(user.into()), password.into()),
            &ScopeRequest::Project(Ref::Id("shop".into())),
        )
    }

    fn use_credential(&self, id: &str, secret: &str) -> String {
        self.try_proof(Proof::ApplicationCredential(Ref::Id(id.into()), secret.into()), &ScopeRequest::Default)
    }

    fn describe_grant(&self, actor: Actor, role: &str) -> Grant {
        let roles = self.scratch.block_on(self.identity().all::<Role>()).unwrap();
        let role = roles.into_iter().find(|it| it.name == role).unwrap().id;
        Grant { actor, target: Target::Project("shop".parse().unwrap()), role }
    }
}

#[test]
fn project_accepts_logins_only_while_it_is_cut_over() {
    let mut clouds = Clouds::start();
    clouds.prepare();
    assert_eq!(clouds.log_in("anna", FIRST), "");
    let enable = ProjectPatch { enabled: Some(true), ..ProjectPatch::default() };
    let refusal = clouds.scratch.block_on(clouds.identity().update_project("company", &enable)).unwrap_err();
    assert!(refusal.to_string().contains("cutover"), "{refusal}");

    clouds.switch_shop(Action::Activate);
    clouds.source.body_mut(ItemKind::Project, "shop").unwrap()["enabled"] = false.into();
    let before = clouds.scratch.services().view.revision();
    clouds.prepare();
    assert_eq!(clouds.scratch.services().view.revision(), before, "the freeze is not a change to import");
    assert_eq!(clouds.log_in("anna", FIRST), "member reader");
    clouds.switch_shop(Action::Deactivate);
    assert_eq!(clouds.log_in("anna", FIRST), "");
}

#[test]
fn password_follows_the_source_until_it_is_changed_here() {
    let mut clouds = Clouds::start();
    clouds.cut_over();
    assert_eq!(clouds.log_in("anna", FIRST), "member reader");
    for hash in [Value::Null, FIRST_HASH.into()] {
        clouds.edit_anna(HASH, hash);
        clouds.prepare();
        assert!(clouds.find::<User>("anna").unwrap().password_hash.unwrap().starts_with("$argon2id$"));
    }
    clouds.edit_anna(HASH, SECOND_HASH.into());
    clouds.prepare();
    assert_eq!(clouds.log_in("anna", FIRST), "");
    assert_eq!(clouds.scratch.block_on(clouds.identity().change_password("anna", SECOND, "local")), Ok(true));

    clouds.edit_anna(HASH, FIRST_HASH.into());
    clouds.edit_anna("email", "anna@example.com".into());
    clouds.prepare();
    assert_eq!([FIRST, SECOND, "local"].map(|it| clouds.log_in("anna", it)), ["", "", "member reader"]);
    assert_eq!(clouds.find::<User>("anna").unwrap().email, "anna@example.com");
}

#[test]
fn import_gives_no_rights_over_the_cell() {
    let mut clouds = Clouds::start();
    clouds.add_user("admin");
    clouds.put(ItemKind::User, "nova", json!({"domain_id": "default", HASH: FIRST_HASH, IS_SERVICE_USER: true}));
    for (user, role) in [("admin", "admin"), ("admin", "service"), ("nova", "admin"), ("anna", "_member_")] {
        clouds.assign(user, role);
    }
    clouds.put(ItemKind::RoleImplication, "a", json!({"prior_role": {"id": "_member_"}, "implies": {"id": "service"}}));
    clouds.put(
        ItemKind::Assignment,
        "b",
        json!({"user": {"id": "admin"}, "role": {"id": "admin"}, "scope": {"system": {"all": true}}}),
    );
    clouds.put(ItemKind::Group, "staff", json!({"domain_id": "default"}));
    clouds.delete("shop/Member");
    clouds.cut_over();
    let roles = ["admin", "nova", "anna"].map(|user| clouds.log_in(user, FIRST));
    assert_eq!(roles, ["manager member reader", "", "_member_ member reader"]);
    assert_eq!(clouds.find::<User>("admin").unwrap().name, "admin-openstack");
    assert_eq!(clouds.scratch.block_on(clouds.identity().has_system_role("admin")), Ok(false));

    for actor in [Actor::Group("staff".parse().unwrap()), Actor::User("anna".parse().unwrap())] {
        clouds.scratch.block_on(clouds.identity().grant(&clouds.describe_grant(actor, "admin"))).unwrap();
    }
    clouds.put(ItemKind::Membership, "admin/staff", json!({"user_id": "admin", "group_id": "staff"}));
    clouds.edit_anna(HASH, SECOND_HASH.into());
    let failures = clouds.apply(&clouds.source, Action::Create);
    assert_eq!(failures.iter().filter(|it| it.contains("administers this cell")).count(), 2, "{failures:?}");
    assert_eq!(clouds.log_in("anna", SECOND), "");
}

#[test]
fn user_of_the_cell_is_never_taken_for_an_imported_one() {
    let mut clouds = Clouds::start();
    let new = NewUser { name: "anna".into(), enabled: true, ..NewUser::default() };
    let own = clouds.scratch.block_on(clouds.identity().create_user(&"default".parse().unwrap(), new)).unwrap();
    clouds.add_user(own.id.as_str());
    let failures = clouds.apply(&clouds.source, Action::Create).join("\n");
    assert!(failures.contains("another user named \"anna\"") && failures.contains("has its id"), "{failures}");
    assert_eq!(clouds.find::<User>(own.id.as_str()), Some(own));
}

#[test]
fn deletions_in_the_source_apply_only_before_the_cutover() {
    let mut clouds = Clouds::start();
    for user in ["bert", "carl"] {
        clouds.add_user(user);
        clouds.assign(user, "Member");
    }
    clouds.assign("anna", "admin");
    clouds.assign("anna", "manager");
    clouds.add_credential("leaked");
    clouds.put(ItemKind::Project, "trial", json!({"domain_id": "default"}));
    clouds.prepare();
    for part in ["bert", "user/carl", "leaked", "trial", "shop/admin"] {
        clouds.delete(part);
    }
    clouds.put(ItemKind::Project, "successor", json!({"domain_id": "default", "name": "trial"}));
    clouds.cut_over();
    assert_eq!(clouds.find::<User>("bert"), None);
    assert_eq!(clouds.find::<Project>("successor").unwrap().name, "trial");
    assert_eq!([clouds.log_in("carl", FIRST), clouds.use_credential("leaked", FIRST)], ["", ""]);

    clouds.delete("anna");
    clouds.delete("shop");
    assert_eq!(clouds.prepare().len(), 1);
    assert_eq!(clouds.log_in("anna", FIRST), "manager member reader");
}

#[test]
fn deletions_here_survive_a_repeated_prepare() {
    let mut clouds = Clouds::start();
    clouds.add_user("bert");
    clouds.add_credential("job");
    clouds.cut_over();
    let grant = clouds.describe_grant(Actor::User("anna".parse().unwrap()), "member");
    clouds.scratch.block_on(async {
        clouds.identity().revoke_grant(&grant).await.unwrap();
        clouds.identity().delete_credential("anna", "job").await.unwrap();
        clouds.identity().delete_user("bert").await.unwrap();
    });
    clouds.assign("bert", "Member");
    clouds.prepare();
    assert_eq!(clouds.log_in("anna", FIRST), "");
    assert_eq!((clouds.find::<User>("bert"), clouds.find::<ApplicationCredential>("job")), (None, None));
}

#[test]
fn credentials_retain_their_secrets_and_limits() {
    let mut clouds = Clouds::start();
    clouds.assign("anna", "manager");
    ["job", "expired", "unexported"].iter().for_each(|id| clouds.add_credential(id));
    clouds.source.body_mut(ItemKind::ApplicationCredential, "expired").unwrap()["expires_at"] =
        "2001-01-01T00:00:00.000000".into();
    clouds.source.body_mut(ItemKind::ApplicationCredential, "unexported").unwrap()[HASH] = Value::Null;
    let key = |member: &str| {
        let blob = json!({"access": "a", "secret": "b", member: "job"}).to_string();
        json!({"user_id": "anna", "project_id": "shop", "type": "ec2", "blob": blob})
    };
    clouds.put(ItemKind::Credential, "key", key("app_cred_id"));
    clouds.put(ItemKind::Credential, "delegated", key("trust_id"));
    clouds.cut_over();
    let roles = ["job", "job", "expired", "unexported"].map(|id| clouds.use_credential(id, FIRST));
    assert_eq!(roles, ["member reader", "member reader", "", ""]);
    assert_eq!(clouds.use_credential("unexported", ""), "");
    assert_eq!(clouds.find::<ApplicationCredential>("job").unwrap().access_rules[0].id, "rule");
    let stored = clouds.find::<UserCredential>("key").unwrap();
    assert_eq!(
        clouds.scratch.block_on(clouds.identity().decrypt_user_credential(&stored)).unwrap(),
        key("app_cred_id")["blob"]
    );
    assert_eq!((stored.parent.as_deref(), clouds.find::<UserCredential>("delegated")), (Some("job"), None));

    clouds.add_credential("unexported");
    clouds.prepare();
    assert_eq!(clouds.use_credential("unexported", FIRST), "member reader");
}

#[test]
fn external_users_are_imported_without_a_password() {
    let mut clouds = Clouds::start();
    let rules = json!([{"remote": [{"type": "sub"}], "local": [{"user": {"name": "{0}"}}]}]);
    clouds.put(ItemKind::Mapping, "all", json!({"rules": rules}));
    clouds.put(
        ItemKind::IdentityProvider,
        "corp",
        json!({"domain_id": "default", PROTOCOLS: [{"id": "openid", "mapping_id": "all"}]}),
    );
    let federated = json!([{"idp_id": "corp", "protocols": [{"protocol_id": "openid", "unique_id": "fay"}]}]);
    let ids = ["a".repeat(64), "b".repeat(64)];
    clouds.put(ItemKind::User, &ids[0], json!({"domain_id": "default", "federated": federated}));
    clouds.put(ItemKind::User, &ids[1], json!({"domain_id": "default"}));
    clouds.prepare();
    clouds.prepare();
    let users =
        ids.map(|id| clouds.find::<User>(&id).unwrap()).map(|it| (it.source, it.federated.len(), it.password_hash));
    assert_eq!(users, [(Source::Provider, 1, None), (Source::Directory, 0, None)]);
}

#[test]
fn project_deleted_here_returns_after_its_rollback() {
    let mut clouds = Clouds::start();
    clouds.put(ItemKind::Project, "shop", json!({"domain_id": "default"}));
    clouds.cut_over();
    clouds.scratch.block_on(clouds.identity().delete_project("shop")).unwrap();
    clouds.switch_shop(Action::Withdraw);
    clouds.cut_over();
    assert_eq!(clouds.log_in("anna", FIRST), "member reader");
}
