//! Tests of the API through the router, over a memory store.

mod access_rules;
mod catalog;
mod credentials;
mod inheritance;
mod limits;
mod operators;
mod personas;
mod projects;
mod providers;
mod service_checks;
mod sso;
mod stored_data;
mod trusts;

use std::sync::Arc;

use api::conformance::{Case, Family, assert_idempotent, without_case};
use api::{Dialect, Platform, Route, Routes, Site};
use axum::Router;
use axum::body::Body;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use identity::{BootstrapParams, Identity, Passwords};
use serde_json::{Value, json};
use store::View;
use tower::ServiceExt;

struct Cloud {
    store: store::engine::Engine,
    router: Router,
    view: Arc<View>,
    routes: Vec<Route>,
    identity: Arc<Identity>,
}

struct TestResponse {
    status: StatusCode,
    headers: http::HeaderMap,
    body: Value,
}

async fn cloud() -> Cloud {
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
    start_cloud(world, Passwords::start(1).unwrap()).await
}

async fn start_cloud(world: world::World, passwords: Passwords) -> Cloud {
    let store = store::memory::open(&world);
    let view = View::open(&world, Arc::new(store.clone()), identity::indexes()).await.unwrap();
    let shared_view = Arc::clone(&view);
    let identity = Identity::new(&world, view, passwords);
    let identity = identity.with_ledgers(&[&networks::NetworkQuotas]);
    let region = "RegionOne".to_owned();
    let public_url = "https://here:1".into();
    let params = BootstrapParams { admin_password: "Secret-0".to_owned(), region };
    identity.bootstrap(&params).await.unwrap();
    let auth = Arc::clone(&identity) as Arc<_>;
    let platform = Platform { public_url, ..api::fixture::platform(&world, &shared_view, auth) };
    // Another service that accepts the same tokens.
    let compute = Routes::new(Dialect::Nova).get("/servers", async |_: api::Caller| "{}");
    let site = Site::new(&platform)
        .nest("/identity", crate::discovery(), Arc::clone(&identity))
        .nest("/identity/v3", crate::routes(), Arc::clone(&identity))
        .nest("/compute/v2.1", compute, ());
    let (router, routes) = site.build();
    Cloud { store, router, routes, view: shared_view, identity }
}

fn login(user: &str, password: &str, project: &str) -> Value {
    let domain = json!({ "name": "Default" });
    json!({ "auth": {
        "identity": {
            "methods": ["password"],
            "password": { "user": { "name": user, "domain": domain, "password": password } },
        },
        "scope": { "project": { "name": project, "domain": domain } },
    } })
}

impl Cloud {
    async fn raw(&self, request: Request<Body>) -> TestResponse {
        let (head, body) = self.router.clone().oneshot(request).await.unwrap().into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        let body = if bytes.is_empty() { Value::Null } else { serde_json::from_slice(&bytes).unwrap() };
        TestResponse { status: head.status, headers: head.headers, body }
    }

    async fn call(&self, token: &str, method: &str, path: &str, body: Value) -> TestResponse {
        let request =
            Request::builder().method(method).uri(format!("/identity/v3{path}")).header("x-auth-token", token);
        let request = request.header("content-type", "application/json");
        let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
        self.raw(request.body(body).unwrap()).await
    }

    async fn check(&self, token: &str, call: &str, body: Value, expected: u16) -> Value {
        let (method, path) = call.split_once(' ').unwrap();
        let answer = self.call(token, method, path, body).await;
        assert_eq!(answer.status, expected, "{call}: {}", answer.body);
        answer.body
    }

    async fn token(&self, user: &str, password: &str, project: &str) -> String {
        let answer = self.call("", "POST", "/auth/tokens", login(user, password, project)).await;
        assert_eq!(answer.status, 201, "{}", answer.body);
        answer.headers["x-subject-token"].to_str().unwrap().to_owned()
    }

    async fn admin(&self) -> String {
        self.token("admin", "Secret-0", "admin").await
    }

    /// A GET with extra headers, such as a subject or service token.
    async fn get_with(&self, token: &str, path: &str, headers: &[(&str, &str)]) -> TestResponse {
        let mut request = Request::builder().uri(path).header("x-auth-token", token);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.raw(request.body(Body::empty()).unwrap()).await
    }

    /// Creates a resource and returns its id.
    async fn create(&self, admin: &str, path: &str, kind: &str, body: Value) -> String {
        id(&self.check(admin, &format!("POST {path}"), json!({ kind: body }), 201).await, kind)
    }

    async fn role(&self, admin: &str, name: &str) -> String {
        let roles = self.check(admin, &format!("GET /roles?name={name}"), Value::Null, 200).await;
        roles["roles"][0]["id"].as_str().unwrap().to_owned()
    }
}

fn id(body: &Value, kind: &str) -> String {
    body[kind]["id"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn versions_are_found_without_a_token() {
    let cloud = cloud().await;
    let get = |path: &str| Request::builder().uri(path).body(Body::empty()).unwrap();
    let root = cloud.raw(get("/identity")).await;
    assert_eq!(root.status, 300);
    assert_eq!(root.body["versions"]["values"][0]["links"][0]["href"], "https://here:1/identity/v3/");
    for path in ["/identity/v3", "/identity/v3/"] {
        let v3 = cloud.raw(get(path)).await;
        assert_eq!((v3.status.as_u16(), v3.body["version"]["status"].as_str()), (200, Some("stable")), "{path}");
        assert!(v3.headers["x-openstack-request-id"].to_str().unwrap().starts_with("req-"));
    }
}

#[tokio::test]
async fn token_can_be_validated_and_revoked() {
    let cloud = cloud().await;
    let token = cloud.admin().await;
    let ask = |method: &'static str| {
        let request = Request::builder().method(method).uri("/identity/v3/auth/tokens").header("x-auth-token", &token);
        cloud.raw(request.header("x-subject-token", &token).body(Body::empty()).unwrap())
    };
    let shown = ask("GET").await;
    assert_eq!(shown.status, 200);
    assert_eq!(shown.body["token"]["project"]["name"], "admin");
    assert_eq!(shown.body["token"]["catalog"].as_array().unwrap().len(), 7);
    let roles: Vec<_> = shown.body["token"]["roles"].as_array().unwrap().iter().map(|role| &role["name"]).collect();
    assert!(roles.contains(&&json!("admin")) && roles.contains(&&json!("reader")));
    assert_eq!(ask("HEAD").await.status, 200);
    let scope = json!({ "system": { "all": true } });
    let system = json!({ "auth": { "identity": { "methods": ["token"], "token": { "id": token } }, "scope": scope } });
    let system = cloud.call("", "POST", "/auth/tokens", system).await;
    assert_eq!((system.status.as_u16(), &system.body["token"]["system"]["all"]), (201, &json!(true)));
    let scope = json!({ "project": { "id": "none" } });
    let rescope = json!({ "auth": { "identity": { "methods": ["token"], "token": { "id": token } }, "scope": scope } });
    assert_eq!(cloud.call("", "POST", "/auth/tokens", rescope.clone()).await.status, 401, "no role there");
    assert_eq!(ask("DELETE").await.status, 204);
    assert_eq!(cloud.call("", "POST", "/auth/tokens", rescope).await.status, 404, "a revoked token");
    let refused = ask("GET").await;
    assert_eq!(refused.status, 401);
    assert_eq!(refused.headers["www-authenticate"], "Keystone uri=\"https://here:1/identity/v3\"");
    assert_eq!(refused.body["error"]["title"], "Unauthorized");
}

#[tokio::test]
async fn user_lifecycle() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.check(&admin, "POST /projects", json!({ "project": { "name": "blue" } }), 201).await;
    let again = cloud.check(&admin, "POST /projects", json!({ "project": { "name": "blue" } }), 409).await;
    assert_eq!(again["error"]["title"], "Conflict");
    let user = json!({ "user": { "name": "anna", "password": "Secret-1", "email": "a@b.c", "team": "x" } });
    let user = cloud.check(&admin, "POST /users", user, 201).await;
    assert_eq!(user["user"]["team"], "x", "extra attributes are stored");
    let (project, user) = (id(&project, "project"), id(&user, "user"));
    let roles = cloud.check(&admin, "GET /roles?name=member", Value::Null, 200).await;
    assert_eq!(roles["roles"].as_array().unwrap().len(), 1);
    let role = roles["roles"][0]["id"].as_str().unwrap().to_owned();
    let grant = format!("/projects/{project}/users/{user}/roles/{role}");
    cloud.check(&admin, &format!("HEAD {grant}"), Value::Null, 404).await;
    cloud.check(&admin, &format!("PUT {grant}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("HEAD {grant}"), Value::Null, 204).await;

    let anna = cloud.token("anna", "Secret-1", "blue").await;
    cloud.check(&anna, "GET /users", Value::Null, 403).await;
    cloud.check(&anna, &format!("GET /users/{user}"), Value::Null, 200).await;
    let projects = cloud.check(&anna, "GET /auth/projects", Value::Null, 200).await;
    assert_eq!(projects["projects"][0]["id"], project.as_str());

    let direct = format!("GET /role_assignments?user.id={user}&include_names");
    let direct = cloud.check(&admin, &direct, Value::Null, 200).await;
    assert_eq!(direct["role_assignments"][0]["role"]["name"], "member");
    assert_eq!(direct["role_assignments"][0]["scope"]["project"]["domain"]["name"], "Default");
    let effective = format!("GET /role_assignments?user.id={user}&effective");
    let effective = cloud.check(&admin, &effective, Value::Null, 200).await;
    assert_eq!(effective["role_assignments"].as_array().unwrap().len(), 2, "member implies reader");

    let new = json!({ "user": { "original_password": "wrong", "password": "Secret-2" } });
    cloud.check(&anna, &format!("POST /users/{user}/password"), new, 401).await;
    let new = json!({ "user": { "original_password": "Secret-1", "password": "Secret-2" } });
    cloud.check(&anna, &format!("POST /users/{user}/password"), new, 204).await;
    cloud.check(&anna, "GET /auth/projects", Value::Null, 401).await;
    cloud.check(&admin, &format!("DELETE /users/{user}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("DELETE /users/{user}"), Value::Null, 404).await;
    cloud.check(&admin, &format!("DELETE /projects/{project}"), Value::Null, 204).await;
}

#[tokio::test]
async fn names_match_in_another_case_if_only_one_does() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.create(&admin, "/projects", "project", json!({ "name": "Shop" })).await;
    let user = cloud.create(&admin, "/users", "user", json!({ "name": "Kim.Lee", "password": "Secret-1" })).await;
    let member = cloud.role(&admin, "Member").await;
    cloud.check(&admin, &format!("PUT /projects/{project}/users/{user}/roles/{member}"), Value::Null, 204).await;
    let token = cloud.check("", "POST /auth/tokens", login("kim.lee", "Secret-1", "shop"), 201).await;
    assert_eq!([&token["token"]["user"]["id"], &token["token"]["project"]["id"]], [&json!(user), &json!(project)]);

    cloud.create(&admin, "/users", "user", json!({ "name": "KIM.LEE", "password": "Secret-1" })).await;
    cloud.check("", "POST /auth/tokens", login("kim.lee", "Secret-1", "shop"), 401).await;
    cloud.check("", "POST /auth/tokens", login("Kim.Lee", "Secret-1", "shop"), 201).await;
}

#[tokio::test]
async fn roles_take_effect_through_groups_and_other_roles() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let create = async |path: &str, kind: &str| {
        let body = json!({ kind: { "name": "anna" } });
        id(&cloud.check(&admin, &format!("POST {path}"), body, 201).await, kind)
    };
    let (user, group) = (create("/users", "user").await, create("/groups", "group").await);
    let project = create("/projects", "project").await;
    let (member, reader) = (cloud.role(&admin, "member").await, cloud.role(&admin, "reader").await);
    cloud.check(&admin, &format!("PUT /groups/{group}/users/{user}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("HEAD /groups/{group}/users/{user}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("PUT /projects/{project}/groups/{group}/roles/{member}"), Value::Null, 204).await;
    for (filter, expected) in [
        (format!("scope.project.id={project}"), 1),
        (format!("group.id={group}&role.id={member}"), 1),
        (format!("group.id={group}&role.id={reader}"), 0),
        (format!("user.id={user}"), 0),
        (format!("user.id={user}&effective"), 2),
        (format!("scope.project.id={project}&effective&include_names"), 2),
        (format!("scope.project.id={project}&role.id={reader}&effective"), 1),
        // The administrator has it in a project, a domain and the system.
        (format!("role.id={reader}&effective"), 4),
        (format!("user.id={user}&group.id={group}"), 0),
        ("scope.domain.id=%2F".to_owned(), 0),
    ] {
        let found = cloud.check(&admin, &format!("GET /role_assignments?{filter}"), Value::Null, 200).await;
        assert_eq!(found["role_assignments"].as_array().unwrap().len(), expected, "{filter}: {found}");
    }
}

#[tokio::test]
async fn pages_cover_a_filtered_list() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let mut above = String::new();
    for number in 0..5 {
        let domain = json!({ "domain": { "name": format!("d{number}") } });
        let domain = id(&cloud.check(&admin, "POST /domains", domain, 201).await, "domain");
        for name in ["web", "Web 2", "other"] {
            let project = json!({ "project": { "name": name, "domain_id": domain, "tags": [name] } });
            above = id(&cloud.check(&admin, "POST /projects", project, 201).await, "project");
        }
    }
    for name in ["a", "b", "c"] {
        let project = json!({ "project": { "name": name, "parent_id": above } });
        cloud.check(&admin, "POST /projects", project, 201).await;
    }
    let ids = |list: &Value| -> Vec<String> {
        list["projects"].as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect()
    };
    let domain = cloud.check(&admin, "GET /domains?name=d4", Value::Null, 200).await;
    let domain = domain["domains"][0]["id"].as_str().unwrap();
    for (filter, expected) in [
        ("unknown=x".to_owned(), 19),
        ("name=web".to_owned(), 5),
        ("name__istartswith=WEB".to_owned(), 10),
        ("mainstay:search=EB%202&sort_key=name".to_owned(), 5),
        (format!("mainstay:search={}", above[..12].to_uppercase()), 1),
        ("name=web&sort_key=id&sort_dir=desc".to_owned(), 5),
        ("tags=Web%202&sort_key=name".to_owned(), 5),
        (format!("domain_id={domain}"), 6),
        (format!("domain_id={domain}&name=web"), 1),
        (format!("parent_id={domain}"), 3),
        (format!("parent_id={above}"), 3),
        ("name=nothing".to_owned(), 0),
    ] {
        let whole = ids(&cloud.check(&admin, &format!("GET /projects?{filter}"), Value::Null, 200).await);
        let (mut found, mut next) = (Vec::new(), Some(format!("/projects?{filter}&limit=2")));
        while let Some(path) = next {
            let page = cloud.check(&admin, &format!("GET {path}"), Value::Null, 200).await;
            assert!(ids(&page).len() <= 2 && page.get("truncated").is_some() == page["links"]["next"].is_string());
            found.extend(ids(&page));
            let link = page["links"]["next"].as_str();
            next = link.map(|link| link.strip_prefix("https://here:1/identity/v3").unwrap().to_owned());
        }
        assert_eq!((found.len(), &found), (expected, &whole), "{filter}");
    }
    // The marker exists, but does not match the name filter.
    cloud.check(&admin, &format!("GET /projects?name=web&marker={above}"), Value::Null, 400).await;
}

#[tokio::test]
async fn an_application_credential_logs_in() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let users = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await;
    let path = format!("/users/{}/application_credentials", users["users"][0]["id"].as_str().unwrap());
    let new = json!({ "application_credential": { "name": "robot", "roles": [{ "name": "reader" }] } });
    let created = cloud.check(&admin, &format!("POST {path}"), new, 201).await;
    let created = &created["application_credential"];
    let login = json!({ "auth": { "identity": {
        "methods": ["application_credential"],
        "application_credential": { "id": created["id"], "secret": created["secret"] },
    } } });
    let answer = cloud.call("", "POST", "/auth/tokens", login).await;
    assert_eq!(answer.status, 201, "{}", answer.body);
    assert_eq!(answer.body["token"]["roles"].as_array().unwrap().len(), 1);
    let token = answer.headers["x-subject-token"].to_str().unwrap();
    cloud.check(token, "GET /users", Value::Null, 403).await;
    let path = format!("DELETE {path}/{}", created["id"].as_str().unwrap());
    cloud.check(token, &path, Value::Null, 403).await;
    cloud.check(&admin, &path, Value::Null, 204).await;
    cloud.check(token, "GET /auth/projects", Value::Null, 401).await;
}

#[tokio::test]
async fn invalid_requests_yield_4xx() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let check = async |call: &str, body: Value, expected: u16, expected_text: &str| {
        let body = cloud.check(&admin, call, body, expected).await;
        let message = body["error"]["message"].as_str().unwrap().to_owned();
        assert!(message.contains(expected_text), "{call}: {message}");
    };
    check("POST /projects", json!({ "project": { "name": 5 } }), 400, "project/name").await;
    check("POST /projects", json!({ "project": {} }), 400, "name").await;
    check("POST /projects", json!({ "project": { "name": " " } }), 400, "too short").await;
    check("POST /projects", json!({ "project": { "name": "a".repeat(65) } }), 400, "too long").await;
    check("POST /projects", json!("x".repeat(2_000_000)), 413, "larger than").await;
    check("PATCH /domains/default", json!({ "domain": { "enabled": "yes" } }), 400, "domain/enabled").await;
    check("DELETE /domains/default", Value::Null, 403, "disable it first").await;
    check("GET /nothing", Value::Null, 404, "could not be found").await;
    check("PUT /projects", Value::Null, 405, "not allowed").await;
    check("GET /projects/a%20b", Value::Null, 404, "Could not find project").await;
    check("POST /auth/tokens", json!({ "auth": {} }), 400, "auth").await;
    check("POST /auth/tokens", login("admin", "wrong", "admin"), 401, "requires authentication").await;
    let system = json!({ "auth": { "identity": { "methods": ["password"], "password": { "user":
        { "name": "admin", "domain": { "id": "default" }, "password": "Secret-0" } } }, "scope": { "system": { "all": false } } } });
    check("POST /auth/tokens", system, 400, "system scope").await;
}

#[tokio::test]
async fn unknown_members_are_stored_and_null_clears() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = json!({ "name": "p", "description": null, "enabled": null, "domain_id": null, "colour": "red" });
    let project = json!({ "project": project, "more": 1 });
    let project = cloud.check(&admin, "POST /projects", project, 201).await["project"].clone();
    assert_eq!((&project["description"], &project["enabled"]), (&json!(""), &json!(true)));
    assert_eq!(project["colour"], "red", "unknown members are stored");
    let path = format!("PATCH /projects/{}", project["id"].as_str().unwrap());
    let changes = json!({ "project": { "colour": null, "shape": { "corners": 3 }, "links": 1, "is_domain": false } });
    let project = cloud.check(&admin, &path, changes, 200).await["project"].clone();
    assert_eq!((project.get("colour"), &project["shape"]["corners"]), (None, &json!(3)));
    assert_eq!((&project["is_domain"], project["links"].is_object()), (&json!(false), true));
    let user = json!({ "user": { "name": "u", "email": "a@b.c", "default_project_id": project["id"], "team": "x" } });
    let user = cloud.check(&admin, "POST /users", user, 201).await["user"].clone();
    assert_eq!(user["default_project_id"], project["id"]);
    let nothing = json!({ "user": { "name": null, "email": null, "default_project_id": null, "team": null } });
    let path = format!("PATCH /users/{}", user["id"].as_str().unwrap());
    let user = cloud.check(&admin, &path, nothing, 200).await["user"].clone();
    assert_eq!(user["name"], "u");
    for cleared in ["email", "default_project_id", "team"] {
        assert_eq!(user.get(cleared), None, "{cleared}");
    }
}

/// Every route, including future ones, requires a token and survives malformed input.
#[tokio::test]
async fn every_route_needs_a_token_and_is_robust() {
    let open = ["POST /identity/v3/auth/tokens", "GET /identity", "GET /identity/v3", "GET /identity/v3/openapi.json"];
    let open_for_passwords = "POST /identity/v3/users/{user_id}/password";
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    assert!(cloud.routes.len() > 80, "{}", cloud.routes.len());
    for route in cloud.routes.iter().filter(|route| !providers::is_saml(route)) {
        let call = format!("{} {}", route.method, route.path);
        let path = route.path.replace(['{', '}'], "");
        let request = |token: &str, body: &'static str| {
            let request = Request::builder().method(route.method.clone()).uri(&path).header("x-auth-token", token);
            request.header("content-type", "application/json").body(Body::from(body)).unwrap()
        };
        if !open.contains(&call.as_str()) {
            for token in ["", "nonsense", &"A".repeat(300)] {
                let body = r#"{"user":{"original_password":"x","password":"y"}}"#;
                assert_eq!(cloud.raw(request(token, body)).await.status, 401, "{call} with {token:?}");
            }
        }
        for body in ["", "{", "[]", "null", r#"{"project":null}"#, "\u{0}", r#"{"auth":{"identity":{"methods":[{}]}}}"#]
        {
            let answer = cloud.raw(request(&admin, body)).await;
            assert!(answer.status.as_u16() < 500, "{call} with {body:?}: {}", answer.status);
            if [Method::POST, Method::PATCH].contains(&route.method) || call == open_for_passwords {
                assert_eq!(answer.status, 400, "{call} with {body:?}");
            }
        }
    }
}

#[tokio::test]
async fn store_outage_validates_tokens_but_fails_crud() {
    let cloud = cloud().await;
    let token = cloud.token("admin", "Secret-0", "admin").await;
    cloud.store.close().await;

    let request = Request::builder().uri("/identity/v3/auth/tokens").header("x-auth-token", &token);
    let answer = cloud.raw(request.header("x-subject-token", &token).body(Body::empty()).unwrap()).await;
    assert_eq!((answer.status, &answer.body["token"]["user"]["name"]), (StatusCode::OK, &json!("admin")));
    assert!(answer.body["token"]["catalog"].is_array());
    assert!(answer.headers.contains_key("age") && answer.headers.contains_key("warning"), "{:?}", answer.headers);
    let answer = cloud.call("", "GET", "", Value::Null).await;
    assert_eq!(answer.status, StatusCode::OK, "discovery");

    let project = json!({ "project": { "name": "later" } });
    for (method, body) in [("GET", Value::Null), ("POST", project)] {
        let answer = cloud.call(&token, method, "/projects", body).await;
        assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE, "{method}: {}", answer.body);
        assert!(answer.headers.contains_key("retry-after") && answer.body["error"]["message"].is_string());
    }
}

#[tokio::test]
async fn every_post_is_idempotent_with_a_key() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let user = json!({ "user": { "name": "anna", "password": "Secret-1" } });
    let user = id(&cloud.check(&admin, "POST /users", user, 201).await, "user");
    let me = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await["users"][0]["id"].clone();
    let case = |path: &str, body: Value, id: &'static str| Case {
        path: format!("/identity/v3{path}"),
        token: admin.clone(),
        headers: Vec::new(),
        body,
        id,
    };
    let secret = json!({ "user": { "original_password": "Secret-1", "password": "Secret-2" } });
    let credentials = format!("/users/{}/application_credentials", me.as_str().unwrap());
    let key_pairs = format!("/users/{}/credentials/OS-EC2", me.as_str().unwrap());
    let project = cloud.check(&admin, "GET /projects?name=admin", Value::Null, 200).await["projects"][0]["id"].clone();
    let service = json!({ "service": { "type": "x", "name": "x" } });
    let service_id = id(&cloud.check(&admin, "POST /services", service.clone(), 201).await, "service");
    let endpoint = json!({ "endpoint": { "service_id": service_id, "interface": "public", "url": "https://x" } });
    let limit = json!({ "service_id": service_id, "resource_name": "things", "default_limit": 5 });
    let projects = cloud.check(&admin, "GET /projects?name=admin", Value::Null, 200).await;
    let trust = json!({ "trust": {
        "trustor_user_id": me, "trustee_user_id": user, "project_id": projects["projects"][0]["id"],
        "roles": [{ "name": "reader" }], "impersonation": false,
    } });
    let own_limit = json!({ "limits": [
        { "service_id": service_id, "resource_name": "things", "resource_limit": 7, "domain_id": "default" },
    ] });
    let endpoints = json!({ "endpoint_group": { "name": "g", "filters": { "interface": "public" } } });
    let cases = [
        case("/registered_limits", json!({ "registered_limits": [limit] }), "/registered_limits/0/id"),
        // Depends on the previous case.
        case("/limits", own_limit, "/limits/0/id"),
        case("/OS-EP-FILTER/endpoint_groups", endpoints, "/endpoint_group/id"),
        case("/OS-OAUTH1/consumers", json!({ "consumer": { "description": "c" } }), "/consumer/id"),
        case("/users", json!({ "user": { "name": "berta", "password": "Secret-1" } }), "/user/id"),
        case(&format!("/users/{user}/password"), secret.clone(), ""),
        // The replay also works without a token, since the password change invalidated it.
        Case { token: String::new(), ..case(&format!("/users/{user}/password"), secret, "") },
        case("/regions", json!({ "region": { "id": "zwölf" } }), "/region/id"),
        case("/regions", json!({ "region": { "description": "its id is drawn" } }), "/region/id"),
        case("/services", service, "/service/id"),
        case("/endpoints", endpoint, "/endpoint/id"),
        case(&credentials, json!({ "application_credential": { "name": "c" } }), "/application_credential/id"),
        case("/OS-TRUST/trusts", trust, "/trust/id"),
        case("/credentials", json!({ "credential": { "type": "x", "blob": "b", "user_id": me } }), "/credential/id"),
        case(&key_pairs, json!({ "tenant_id": project }), "/credential/access"),
        case("/ec2tokens", json!({ "credentials": { "access": "nobody's" } }), ""),
        case("/s3tokens", json!({ "credentials": { "access": "nobody's", "token": "eA==" } }), ""),
        case("/groups", json!({ "group": { "name": "g" } }), "/group/id"),
        case("/projects", json!({ "project": { "name": "p" } }), "/project/id"),
        case("/projects", json!({ "project": { "name": "p", "description": "is there" } }), ""),
        case("/projects", json!({ "project": { "name": "top", "is_domain": true } }), "/project/id"),
        case("/roles", json!({ "role": { "name": "r" } }), "/role/id"),
        case("/domains", json!({ "domain": { "name": "d" } }), "/domain/id"),
        case("/auth/OS-FEDERATION/saml2", json!({}), ""),
        case("/auth/OS-FEDERATION/saml2/ecp", json!({}), ""),
        // Tokens are not stored, so each request issues a new one.
        case("/auth/tokens", login("admin", "Secret-0", "admin"), ""),
    ];
    let family = Family { router: cloud.router.clone(), view: Arc::clone(&cloud.view) };
    for case in cases.iter().filter(|case| !case.token.is_empty()) {
        assert_idempotent(&family, case).await;
    }
    for case in cases.iter().filter(|case| case.token.is_empty()) {
        assert_eq!(family.repeat(case).await, (204, true));
    }
    let paths: Vec<String> = cases.iter().map(|case| case.path.clone()).collect();
    assert_eq!(without_case(&cloud.routes, &paths), Vec::<&str>::new());
}
