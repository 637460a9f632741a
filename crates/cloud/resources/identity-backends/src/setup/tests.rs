//! The set-up of providers, over a memory store and an issuer on loopback. Requests are written as the console sends them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use identity::federation::{Assertion, Federation};
use identity::ops::mappings::Mappings;
use identity::ops::users::NewUser;
use identity::record::{Authorization, Grant, Group, IdentityProvider, Mapping, OperatorRole, Project, User};
use identity::{BootstrapParams, Identity, Passwords};
use proto::operator::v1 as wire;
use serde_json::{Value, json};
use store::{CommitError, CommitHook, Hookable, Record, Revision, Store, Txn, View};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use world::World;

use super::{SetupError, SsoSetup};

fn create_world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir())
}

/// A provider that accepts the client `cell` with the secret `right`.
#[derive(Clone)]
struct Issuer {
    url: String,
    requests: Arc<AtomicUsize>,
}

impl Issuer {
    async fn start(path: &str) -> Issuer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer =
            Issuer { url: format!("http://{}{path}", listener.local_addr().unwrap()), requests: Arc::default() };
        let serving = issuer.clone();
        create_world().spawn("issuer", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _client_has_left = serving.respond(BufReader::new(stream)).await;
            }
        });
        issuer
    }

    async fn respond(&self, mut stream: BufReader<TcpStream>) -> std::io::Result<usize> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        let status = if head.starts_with("POST") { 400 } else { 200 };
        // One document serves as the metadata, the key set and the token endpoint's error.
        let body = json!({
            "issuer": self.url, "jwks_uri": self.url, "token_endpoint": self.url,
            "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": "A".repeat(43) }],
            "error": if head.contains("Basic Y2VsbDpyaWdodA==") { "invalid_grant" } else { "invalid_client" },
        });
        stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}").as_bytes()).await?;
        stream.shutdown().await?;
        // Closing with unread data would reset the connection.
        stream.read_to_end(&mut Vec::new()).await
    }

    /// The usual `sso add`, with `changes`.
    fn build_request(&self, changes: Value) -> Value {
        let mut request = json!({
            "create": true, "issuer": self.url, "client_id": "cell", "client_secret": "right",
            "add": { "grants": [{ "group": "devs", "role": "member", "project": "web" }], "operators": ["ops"] },
        });
        request.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        request
    }
}

fn grant(group: &str, project: &str) -> Value {
    json!({ "grants": [{ "group": group, "role": "member", "project": project }] })
}

fn build_claims(groups: &[&str]) -> Value {
    json!({ "sub": "17", "preferred_username": "alice", "groups": groups })
}

/// Refuses all commits after a number of them.
pub(super) struct CommitLimit(pub(super) AtomicUsize);

#[async_trait::async_trait]
impl CommitHook for CommitLimit {
    async fn commit(&self, store: &dyn Store, txn: Txn) -> Result<Revision, CommitError> {
        if self.0.load(Ordering::Relaxed) == 0 {
            return Err(CommitError::NotNow { reason: "killed".to_owned() });
        }
        self.0.fetch_sub(1, Ordering::Relaxed);
        store.commit(txn).await
    }
}

#[derive(Clone)]
struct Cell {
    view: Arc<View>,
    sso: SsoSetup,
}

impl Cell {
    async fn start() -> Cell {
        let world = create_world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), identity::indexes()).await.unwrap();
        let identity = Identity::new(&world, Arc::clone(&view), Passwords::simulated());
        let params = BootstrapParams { admin_password: "Secret-0".to_owned(), region: "RegionOne".to_owned() };
        Box::pin(identity.bootstrap(&params)).await.unwrap();
        Cell { view, sso: SsoSetup { identity, public_url: Arc::new(|| "https://cell.test".to_owned()) } }
    }

    async fn with_provider(issuer: &Issuer) -> Cell {
        let cell = Cell::start().await;
        cell.put(issuer.build_request(json!({}))).await.unwrap();
        cell
    }

    fn limit_commits(&self, count: usize) -> Cell {
        let hook: Arc<dyn CommitHook> = Arc::new(CommitLimit(count.into()));
        let mut limited = self.clone();
        limited.sso.identity = self.sso.identity.with_commit_hook(Some(&hook));
        limited
    }

    async fn put(&self, mut request: Value) -> Result<wire::PutProviderResponse, SetupError> {
        request.as_object_mut().unwrap().entry("name").or_insert(json!("corp"));
        self.sso.put(&serde_json::from_value(request).unwrap()).await
    }

    async fn assert_refused(&self, request: Value, expected: &str) {
        let before = self.view.revision();
        let error = self.put(request).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(self.view.revision(), before, "{error}");
    }

    async fn test(&self, claims: Value) -> wire::LoginReport {
        let before = self.view.revision();
        let request =
            wire::TestProviderRequest { name: "corp".to_owned(), token: String::new(), claims: claims.to_string() };
        let report = self.sso.test(&request).await.unwrap().report.unwrap();
        assert_eq!(self.view.revision(), before);
        report
    }

    async fn log_in(&self, claims: Value) {
        let provider = self.all::<IdentityProvider>().await.remove(0);
        let assertion = Assertion {
            provider: &provider,
            protocol: "openid",
            claims: claims.as_object().unwrap(),
            is_partial: false,
        };
        Box::pin(Federation::new(&self.sso.identity).login(assertion)).await.unwrap();
    }

    async fn list_projects(&self, claims: Value) -> Vec<String> {
        self.test(claims).await.roles.into_iter().map(|role| role.project).collect()
    }

    async fn all<R: Record>(&self) -> Vec<R> {
        self.sso.identity.all().await.unwrap()
    }
}

#[tokio::test]
async fn add_is_repeatable_and_equal_in_two_cells() {
    let issuer = Issuer::start("/tenant/").await;
    let north = Cell::with_provider(&issuer).await;
    let south = Cell::start().await;
    let pasted =
        issuer.build_request(json!({ "issuer": format!(" {}.well-known/openid-configuration\n", issuer.url) }));
    let added = south.put(pasted.clone()).await.unwrap();
    assert_eq!(added.changes.len(), 8);
    assert_eq!(added.provider.as_ref().unwrap().issuer, issuer.url);

    let before = north.view.revision();
    assert_eq!(north.put(pasted).await.unwrap(), wire::PutProviderResponse { changes: Vec::new(), ..added });
    assert_eq!(north.view.revision(), before);
    assert_eq!(north.all::<Group>().await, south.all::<Group>().await);
    let projects = south.all::<Project>().await;
    assert!(north.all::<Project>().await.contains(projects.iter().find(|it| it.name == "web").unwrap()));
}

#[tokio::test]
async fn add_and_remove_resume_after_every_commit() {
    let issuer = Issuer::start("").await;
    let cell = Cell::start().await;
    let grants = cell.all::<Grant>().await;
    for _ in 0..7 {
        cell.limit_commits(1).put(issuer.build_request(json!({}))).await.unwrap_err();
        assert!(!cell.test(build_claims(&["devs"])).await.passed);
    }
    cell.limit_commits(1).put(issuer.build_request(json!({}))).await.unwrap();

    let claims = build_claims(&["devs", "ops"]);
    let report = cell.test(claims.clone()).await;
    assert_eq!((report.passed, report.roles.len(), report.operator_role.as_str()), (true, 1, "full"));
    cell.log_in(claims).await;
    assert_eq!(cell.sso.identity.projects_of(&report.user_id).await.unwrap()[0].name, "web");

    let request = wire::RemoveProviderRequest { name: "corp".to_owned() };
    for attempt in 0.. {
        let Err(error) = cell.limit_commits(1).sso.remove(&request).await else { break };
        assert!(attempt < 30, "{error}");
        assert!(!cell.all::<IdentityProvider>().await[0].is_active());
    }
    assert_eq!(cell.all::<Grant>().await, grants);
    assert_eq!(cell.all::<OperatorRole>().await.len() + cell.all::<Mapping>().await.len(), 0);
    assert_eq!(cell.all::<User>().await.iter().filter(|user| user.is_external()).count(), 0);
    let again = cell.put(issuer.build_request(json!({}))).await.unwrap();
    assert_eq!(again.changes.len(), 7, "the project has remained");
}

#[tokio::test]
async fn invalid_request_changes_nothing() {
    let issuer = Issuer::start("").await;
    let cell = Cell::start().await;
    let cases = [
        (json!({ "create": false }), "no identity provider"),
        (json!({ "name": "default" }), "belongs to other users"),
        (json!({ "name": "a/b" }), "ASCII letters"),
        (json!({ "client_secret": "wrong" }), "refuses the client"),
        (json!({ "issuer": format!("{}/other", issuer.url) }), "calls itself"),
        (json!({ "lifetime": "90s" }), "whole minutes"),
        (json!({ "lifetime": "0m" }), "whole minutes"),
        (json!({ "personal_project_role": "membr" }), "\"member\""),
        (json!({ "personal_project_role": "Admin" }), "whole cloud"),
        (json!({ "personal_project_role": "member", "add": {} }), "--allow-everyone"),
        (json!({ "add": grant("*", "web") }), "--allow-everyone"),
        (json!({ "add": grant(" ", "web") }), "cannot name a group"),
        (json!({ "add": grant("devs", "web,api") }), "cannot name a project"),
        (json!({ "add": grant("devs", "absent/web") }), "no project"),
        (json!({ "add": grant("devs", &"a".repeat(32)) }), "no project"),
        (json!({ "add": { "operators": ["*"] }, "allow_everyone": true }), "cannot name a group"),
        (json!({ "add": { "operators": ["ops"], "read_only_operators": ["ops"] } }), "contradictory"),
        (json!({ "add_conditions": [{ "claim": "sub", "value": "repo:acme/*" }] }), "literally"),
    ];
    for (changes, expected) in cases {
        cell.assert_refused(issuer.build_request(changes), expected).await;
    }
}

#[tokio::test]
async fn concurrent_grants_match_only_their_group() {
    let cell = Cell::with_provider(&Issuer::start("").await).await;
    let long = format!("CN=Ü {},DC=", "x".repeat(70));
    let groups = ["/a/b c", "a@b=c;d", "{0}", ".*", "開発", &format!("{long}one"), &format!("{long}two")];
    let requests =
        groups.iter().enumerate().map(|(index, group)| cell.put(json!({ "add": grant(group, &format!("p{index}")) })));
    futures_util::future::try_join_all(requests).await.unwrap();
    let listed = cell.put(json!({})).await.unwrap().provider.unwrap().access.unwrap().grants;
    for (index, group) in groups.into_iter().enumerate() {
        assert_eq!(cell.list_projects(build_claims(&[group])).await, [format!("corp/p{index}")]);
        assert_eq!(listed.iter().filter(|grant| grant.group == group).count(), 1);
    }
    assert!(!cell.test(build_claims(&["/ops", "Ops", "*", "b c"])).await.passed);
}

#[tokio::test]
async fn report_names_the_missing_part() {
    let cell = Cell::with_provider(&Issuer::start("/realms/corp").await).await;
    assert_eq!(cell.list_projects(build_claims(&["/devs"])).await, ["corp/web"]);
    let guid = "0f8fad5b-d9cb-469f-a165-70867728950e";
    let cases = [
        (json!({ "sub": "17", "preferred_username": "alice" }), "Group Membership"),
        (json!({ "sub": "17", "groups": ["devs"] }), "--user-claim email"),
        (json!({ "sub": "17", "_claim_names": { "groups": "src1" } }), "too many"),
        (build_claims(&["/teams/Devs"]), "provider's spelling"),
        (build_claims(&["CN=devs,DC=corp"]), "provider's spelling"),
        (build_claims(&[guid]), "object id"),
    ];
    for (claims, expected) in cases {
        let report = cell.test(claims).await;
        assert!(!report.passed);
        assert!(format!("{}{}", report.problems[0].cause, report.problems[0].fix).contains(expected), "{report:?}");
    }
    cell.put(json!({ "add": grant(&guid.to_uppercase(), "default/shared") })).await.unwrap();
    assert_eq!(cell.list_projects(build_claims(&[guid])).await, ["Default/shared"]);
}

#[tokio::test]
async fn revocation_needs_no_provider_and_admits_no_user() {
    let issuer = Issuer::start("").await;
    let cell = Cell::with_provider(&issuer).await;
    let requests = issuer.requests.load(Ordering::Relaxed);
    cell.put(json!({ "personal_project_role": "member", "groups_claim": "realm.roles" })).await.unwrap();
    let claims = json!({ "sub": "17", "preferred_username": "alice", "realm": { "roles": ["devs", "ops"] } });
    assert_eq!(cell.list_projects(claims.clone()).await, ["corp/user-17", "corp/web"]);

    cell.assert_refused(json!({ "remove": grant("dvs", "web") }), "no group").await;
    let all = json!({ "remove": issuer.build_request(json!({}))["add"] });
    assert_eq!(cell.put(all.clone()).await.unwrap().changes.len(), 3);
    assert_eq!(cell.put(all).await.unwrap().changes.len(), 0);
    assert_eq!(cell.test(claims.clone()).await.user, "");
    cell.put(json!({ "add": grant("devs", "api") })).await.unwrap();
    assert_eq!(cell.list_projects(claims).await, ["corp/api", "corp/user-17"]);
    assert_eq!(issuer.requests.load(Ordering::Relaxed), requests);
}

#[tokio::test]
async fn platform_needs_a_condition_on_its_customer() {
    let issuer = Issuer::start("").await;
    let cell = Cell::start().await;
    let branch = json!({ "claim": "ref", "value": "main" });
    let repository = json!({ "claim": "repository", "value": "acme/app" });
    let mut request =
        json!({ "create": true, "issuer": issuer.url, "audiences": ["cloud"], "add_conditions": [branch] });
    request["groups_claim"] = json!("environment");
    for group in ["production", "*"] {
        request["add"] = grant(group, "ci");
        cell.assert_refused(request.clone(), "--allow-everyone").await;
    }
    request["add_conditions"] = json!([branch, repository]);
    cell.put(request).await.unwrap();
    let job = |repository: &str, branch: &str| json!({ "sub": "job", "repository": repository, "ref": branch });
    assert_eq!(cell.list_projects(job("acme/app", "main")).await, ["corp/ci"]);
    assert!(!cell.test(job("acme/app2", "main")).await.passed);
    assert!(!cell.test(job("acme/app", "fork")).await.passed);

    cell.assert_refused(json!({ "remove_conditions": [repository] }), "--allow-everyone").await;
    cell.put(json!({ "remove_conditions": [repository], "allow_everyone": true })).await.unwrap();
    cell.put(json!({ "lifetime": "1h" })).await.unwrap();
    assert!(cell.test(job("other/app", "main")).await.passed);
    cell.assert_refused(json!({ "add": grant("*", "production") }), "--allow-everyone").await;
}

#[tokio::test]
async fn edited_mapping_is_replaced_only_on_request() {
    let cell = Cell::with_provider(&Issuer::start("").await).await;
    let mut rules = cell.all::<Mapping>().await[0].rules();
    rules[1]["remote"][3]["any_one_of"] = json!(["ops", "sre"]);
    let edited = Mappings::new(&cell.sso.identity).update("corp", &rules, None).await.unwrap();
    cell.assert_refused(json!({ "add": grant("qa", "web") }), "hand-written").await;
    cell.assert_refused(json!({ "user_claim": "email" }), "hand-written").await;
    assert_eq!(cell.put(json!({ "add": grant("ops", "web") })).await.unwrap().warnings.len(), 1);
    assert_eq!(cell.all::<Mapping>().await, [edited]);
    assert_eq!(cell.list_projects(build_claims(&["sre"])).await, ["corp/web"]);

    cell.put(json!({ "add": grant("qa", "web"), "replace_mapping": true })).await.unwrap();
    assert_eq!(cell.test(build_claims(&["qa", "sre"])).await.groups, ["qa"]);
}

#[tokio::test]
async fn secret_and_operator_role_do_not_spread() {
    let cell = Cell::with_provider(&Issuer::start("").await).await;
    let other = Issuer::start("").await;
    cell.assert_refused(json!({ "issuer": other.url }), "Enter it again").await;
    cell.assert_refused(other.build_request(json!({})), "exists already").await;
    assert_eq!(other.requests.load(Ordering::Relaxed), 0);

    let group = cell.all::<Group>().await.into_iter().find(|group| group.name == "devs").unwrap();
    let promotion = json!({ "add": { "operators": ["devs"] } });
    cell.log_in(build_claims(&["ops"])).await;
    let users = cell.all::<User>().await;
    for name in ["admin", "alice"] {
        let user = users.iter().find(|user| user.name == name).unwrap();
        cell.sso.identity.add_member(group.id.as_str(), user.id.as_str()).await.unwrap();
        cell.assert_refused(promotion.clone(), "would become an operator").await;
        cell.sso.identity.remove_member(group.id.as_str(), user.id.as_str()).await.unwrap();
    }
    cell.log_in(build_claims(&["devs"])).await;
    assert_eq!(cell.put(promotion).await.unwrap().changes.len(), 1);
}

#[tokio::test]
async fn replaced_mapping_retains_its_users() {
    let cell = Cell::with_provider(&Issuer::start("").await).await;
    let mappings = Mappings::new(&cell.sso.identity);
    let write_rules =
        |name: &str| json!([{ "remote": [{ "type": "OIDC-email" }], "local": [{ "user": { "name": name } }] }]);
    mappings.update("corp", &write_rules("{0}"), None).await.unwrap();
    let claims = json!({ "sub": "17", "preferred_username": "kim", "email": "kim@example.test", "groups": ["qa"] });
    cell.log_in(claims.clone()).await;
    let before = cell.test(claims.clone()).await.user_id;

    let replacement = json!({ "add": grant("qa", "web"), "replace_mapping": true });
    mappings.update("corp", &write_rules("{0}-staff"), None).await.unwrap();
    cell.assert_refused(replacement.clone(), "new users").await;
    mappings.update("corp", &write_rules("{0}"), None).await.unwrap();
    assert!(!cell.put(replacement).await.unwrap().provider.unwrap().has_custom_mapping);
    assert_eq!(cell.test(claims).await.user_id, before);
}

#[tokio::test]
async fn personal_projects_differ_by_case() {
    let cell = Cell::with_provider(&Issuer::start("").await).await;
    cell.put(json!({ "personal_project_role": "member" })).await.unwrap();
    for (subject, name) in [("aB", "alice"), ("Ab", "bob")] {
        let claims = json!({ "sub": subject, "preferred_username": name, "groups": ["devs"] });
        cell.log_in(claims.clone()).await;
        assert_eq!(cell.list_projects(claims).await, [format!("corp/user-{subject}"), "corp/web".to_owned()]);
    }
}

#[tokio::test]
async fn mapping_finds_names_in_another_case() {
    let cell = Cell::with_provider(&Issuer::start("").await).await;
    let project = json!({ "name": "WEB", "roles": [{ "name": "Reader" }] });
    let local = json!({ "user": { "name": "{0}" }, "group": { "name": "{1}", "domain": { "name": "Corp" } }, "projects": [project] });
    let rules = json!([{ "remote": [{ "type": "email" }, { "type": "team" }], "local": [local] }]);
    Mappings::new(&cell.sso.identity).update("corp", &rules, None).await.unwrap();
    let projects = cell.all::<Project>().await;
    for email in ["kim@example.test", "Kim@Example.test"] {
        let claims = json!({ "sub": "17", "email": email, "team": "Devs" });
        cell.log_in(claims.clone()).await;
        let roles: BTreeSet<String> = cell.test(claims).await.roles.into_iter().map(|it| it.role).collect();
        assert!(roles.contains("member") && roles.contains("reader"), "{roles:?}");
    }
    assert_eq!(cell.all::<Project>().await, projects);
    assert_eq!(cell.all::<User>().await.iter().filter(|user| user.is_federated()).count(), 1);
}

#[tokio::test]
async fn name_of_a_local_user_takes_precedence_over_the_providers_id() {
    let cell = Cell::with_provider(&Issuer::start("").await).await;
    let domain = cell.all::<IdentityProvider>().await.remove(0).domain;
    let new = NewUser { name: "alice".to_owned(), enabled: true, ..NewUser::default() };
    let alice = cell.sso.identity.create_user(&domain, new).await.unwrap();
    let user = json!({ "type": "local", "id": "{0}", "name": "{1}", "domain": { "name": "corp" } });
    let rules = json!([{ "remote": [{ "type": "OIDC-sub" }, { "type": "OIDC-preferred_username" }], "local": [{ "user": user }] }]);
    Mappings::new(&cell.sso.identity).update("corp", &rules, None).await.unwrap();
    cell.log_in(build_claims(&[])).await;
    assert_eq!(cell.test(build_claims(&[])).await.user_id, alice.id.as_str());
}

#[tokio::test]
async fn token_that_may_omit_the_groups_ends_no_authorization() {
    let cell = Cell::with_provider(&Issuer::start("").await).await;
    cell.log_in(build_claims(&["devs"])).await;
    let authorized = cell.all::<Authorization>().await;
    let provider = cell.all::<IdentityProvider>().await.remove(0);
    let claims = json!({ "sub": "17", "preferred_username": "alice" });
    for is_partial in [true, false] {
        let assertion =
            Assertion { provider: &provider, protocol: "openid", claims: claims.as_object().unwrap(), is_partial };
        assert!(Box::pin(Federation::new(&cell.sso.identity).login(assertion)).await.is_err());
        assert_eq!(cell.all::<Authorization>().await == authorized, is_partial);
    }
}
