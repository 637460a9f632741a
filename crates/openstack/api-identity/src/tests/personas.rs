//! Permissions of domain and system roles, and isolation between domains.

use serde_json::{Value, json};

use super::{Cloud, cloud};

/// Two domains, each with a project `shop`, a user `ann` and a group `staff`.
struct TwoDomains {
    cloud: Cloud,
    admin: String,
    acme: DomainFixture,
    beta: DomainFixture,
}

struct DomainFixture {
    domain: String,
    project: String,
    user: String,
    group: String,
}

async fn two_domains() -> TwoDomains {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let create_domain = async |name: &str| {
        let domain = cloud.create(&admin, "/domains", "domain", json!({ "name": name })).await;
        let create = async |path: &str, kind: &str, name: &str| {
            let body = json!({ "name": name, "domain_id": domain });
            cloud.create(&admin, path, kind, body).await
        };
        let project = create("/projects", "project", "shop").await;
        let (user, group) = (create("/users", "user", "ann").await, create("/groups", "group", "staff").await);
        DomainFixture { domain, project, user, group }
    };
    let (acme, beta) = (create_domain("acme").await, create_domain("beta").await);
    TwoDomains { cloud, admin, acme, beta }
}

impl TwoDomains {
    /// A token for `scope` of a new acme user that has `role` on `target`.
    async fn person(&self, role: &str, target: &str, scope: Value) -> String {
        let new = json!({ "name": role, "password": "Secret-1", "domain_id": self.acme.domain });
        let user = self.cloud.create(&self.admin, "/users", "user", new).await;
        self.put(&format!("{target}/users/{user}"), role).await;
        self.login(&user, scope).await
    }

    async fn login(&self, user: &str, scope: Value) -> String {
        let password = json!({ "user": { "id": user, "password": "Secret-1" } });
        let identity = json!({ "methods": ["password"], "password": password });
        let login = json!({ "auth": { "identity": identity, "scope": scope } });
        let answer = self.cloud.call("", "POST", "/auth/tokens", login).await;
        assert_eq!(answer.status, 201, "{}", answer.body);
        answer.headers["x-subject-token"].to_str().unwrap().to_owned()
    }

    /// Assigns a role as the cloud's administrator.
    async fn put(&self, target: &str, role: &str) {
        let role = self.cloud.role(&self.admin, role).await;
        self.cloud.check(&self.admin, &format!("PUT {target}/roles/{role}"), Value::Null, 204).await;
    }

    async fn of_acme(&self, role: &str) -> String {
        let domain = &self.acme.domain;
        self.person(role, &format!("/domains/{domain}"), json!({ "domain": { "id": domain } })).await
    }

    async fn of_system(&self, role: &str) -> String {
        self.person(role, "/system", json!({ "system": { "all": true } })).await
    }

    /// The number of entries in a list.
    async fn count(&self, token: &str, list: &str) -> usize {
        let found = self.cloud.check(token, &format!("GET /{list}"), Value::Null, 200).await;
        found[list.split('?').next().unwrap()].as_array().unwrap().len()
    }
}

#[tokio::test]
async fn domain_admin_and_manager_manage_its_contents() {
    let two_domains = two_domains().await;
    let TwoDomains { cloud, admin, acme, .. } = &two_domains;
    let member = cloud.role(admin, "member").await;
    for role in ["admin", "manager"] {
        let token = two_domains.of_acme(role).await;
        let check = async |call: String, body: Value, status: u16| cloud.check(&token, &call, body, status).await;
        // The domain defaults to that of the token.
        let user = cloud.create(&token, "/users", "user", json!({ "name": "bob", "password": "Secret-1" })).await;
        let group = cloud.create(&token, "/groups", "group", json!({ "name": "new" })).await;
        let below = json!({ "name": "new", "parent_id": acme.project });
        let project = cloud.create(&token, "/projects", "project", below).await;
        let shown = check(format!("GET /projects/{project}"), Value::Null, 200).await;
        assert_eq!(shown["project"]["domain_id"], acme.domain.as_str());
        check(format!("PUT /groups/{group}/users/{user}"), Value::Null, 204).await;
        check(format!("PUT /projects/{project}/tags/x"), Value::Null, 201).await;
        for target in [format!("/projects/{project}"), format!("/domains/{}", acme.domain)] {
            for actor in [format!("users/{user}"), format!("groups/{group}")] {
                check(format!("PUT {target}/{actor}/roles/{member}"), Value::Null, 204).await;
                check(format!("HEAD {target}/{actor}/roles/{member}"), Value::Null, 204).await;
                check(format!("DELETE {target}/{actor}/roles/{member}"), Value::Null, 204).await;
            }
        }
        check("GET /roles?name=member".to_owned(), Value::Null, 200).await;
        check(format!("PATCH /users/{user}"), json!({ "user": { "password": "Secret-2" } }), 200).await;
        check(format!("DELETE /groups/{group}/users/{user}"), Value::Null, 204).await;
        for resource in [format!("users/{user}"), format!("groups/{group}"), format!("projects/{project}")] {
            check(format!("DELETE /{resource}"), Value::Null, 204).await;
            check(format!("GET /{resource}"), Value::Null, 404).await;
        }
    }
}

#[tokio::test]
async fn manager_cannot_change_other_domains() {
    let two_domains = two_domains().await;
    let TwoDomains { cloud, admin, acme, beta } = &two_domains;
    let member = cloud.role(admin, "member").await;
    for role in ["admin", "manager"] {
        let token = two_domains.of_acme(role).await;
        let change = |kind: &str| json!({ kind: { "description": "x", "enabled": false } });
        let new = json!({ "name": "x", "domain_id": beta.domain });
        for (call, body, status) in [
            (format!("PATCH /users/{}", beta.user), json!({ "user": { "password": "Secret-2" } }), 404),
            (format!("DELETE /users/{}", beta.user), Value::Null, 404),
            (format!("PATCH /groups/{}", beta.group), json!({ "group": { "name": "x" } }), 404),
            (format!("DELETE /groups/{}", beta.group), Value::Null, 404),
            (format!("PATCH /projects/{}", beta.project), change("project"), 404),
            (format!("DELETE /projects/{}", beta.project), Value::Null, 404),
            (format!("PUT /projects/{}/tags/x", beta.project), Value::Null, 404),
            // Nor the domains themselves, not even as projects.
            (format!("PATCH /domains/{}", beta.domain), change("domain"), 403),
            (format!("PATCH /domains/{}", acme.domain), change("domain"), 403),
            (format!("PATCH /projects/{}", beta.domain), change("project"), 404),
            (format!("PATCH /projects/{}", acme.domain), change("project"), 403),
            (format!("DELETE /projects/{}", acme.domain), Value::Null, 403),
            (format!("PUT /projects/{}/tags/x", acme.domain), Value::Null, 403),
            ("POST /domains".to_owned(), json!({ "domain": { "name": "x" } }), 403),
            ("POST /projects".to_owned(), json!({ "project": { "name": "x", "is_domain": true } }), 403),
            // Nothing can be created in or transferred to the other domain.
            ("POST /users".to_owned(), json!({ "user": new }), 403),
            ("POST /groups".to_owned(), json!({ "group": new }), 403),
            ("POST /projects".to_owned(), json!({ "project": new }), 403),
            ("POST /projects".to_owned(), json!({ "project": { "name": "x", "parent_id": beta.project } }), 404),
            ("POST /projects".to_owned(), json!({ "project": { "name": "x", "parent_id": beta.domain } }), 404),
            (format!("PATCH /users/{}", acme.user), json!({ "user": { "domain_id": beta.domain } }), 400),
            // No memberships or grants across domains, in either direction.
            (format!("PUT /groups/{}/users/{}", acme.group, beta.user), Value::Null, 404),
            (format!("PUT /groups/{}/users/{}", beta.group, acme.user), Value::Null, 404),
            (format!("PUT /projects/{}/users/{}/roles/{member}", acme.project, beta.user), Value::Null, 404),
            (format!("PUT /projects/{}/users/{}/roles/{member}", beta.project, acme.user), Value::Null, 404),
            (format!("PUT /domains/{}/groups/{}/roles/{member}", beta.domain, acme.group), Value::Null, 404),
            // Cloud-wide resources.
            ("POST /roles".to_owned(), json!({ "role": { "name": "x" } }), 403),
            ("POST /regions".to_owned(), json!({ "region": { "id": "x" } }), 403),
            ("GET /services".to_owned(), Value::Null, 403),
            (format!("GET /users/{}/application_credentials", acme.user), Value::Null, 403),
            (format!("GET /users/{}/credentials/OS-EC2", acme.user), Value::Null, 403),
            ("GET /OS-TRUST/trusts".to_owned(), Value::Null, 403),
        ] {
            cloud.check(&token, &call, body, status).await;
        }
        // A resource in another domain is reported like a missing one.
        let foreign = cloud.check(&token, &format!("GET /users/{}", beta.user), Value::Null, 404).await.to_string();
        let missing = cloud.check(&token, "GET /users/nobody", Value::Null, 404).await.to_string();
        assert_eq!(foreign.replace(&beta.user, "nobody"), missing);
    }
}

#[tokio::test]
async fn manager_of_a_domain_never_administers_the_cloud() {
    let two_domains = two_domains().await;
    let TwoDomains { cloud, admin, acme, beta } = &two_domains;
    let (role, member) = (cloud.role(admin, "admin").await, cloud.role(admin, "member").await);
    // Some users of the domain have rights outside it: directly, through a group, and through a trust.
    let person = async |name: &str| {
        let new = json!({ "name": name, "password": "Secret-1", "domain_id": acme.domain });
        cloud.create(admin, "/users", "user", new).await
    };
    let (chief, ruler, friend) = (person("chief").await, person("ruler").await, person("friend").await);
    two_domains.put(&format!("/projects/{}/users/{chief}", acme.project), "admin").await;
    two_domains.put(&format!("/domains/{}/users/{ruler}", beta.domain), "manager").await;
    two_domains.put(&format!("/system/groups/{}", acme.group), "reader").await;
    let trust = json!({ "trust": {
        "trustor_user_id": chief, "trustee_user_id": friend, "project_id": acme.project, "impersonation": false,
        "roles": [{ "name": "admin" }],
    } });
    let token = two_domains.login(&chief, json!({ "project": { "id": acme.project } })).await;
    cloud.check(&token, "POST /OS-TRUST/trusts", trust, 201).await;
    // An operator makes a role imply a broader one.
    let clerk = cloud.create(admin, "/roles", "role", json!({ "name": "clerk" })).await;
    cloud.check(admin, &format!("PUT /roles/{clerk}/implies/{role}"), Value::Null, 201).await;

    let tokens = [two_domains.of_acme("admin").await, two_domains.of_acme("manager").await];
    for token in &tokens {
        let me = cloud.check(token, "GET /users?name__startswith=ann", Value::Null, 200).await;
        let me = me["users"][0]["id"].as_str().unwrap();
        assert_eq!(me, acme.user);
        let (domain, project) = (&acme.domain, &acme.project);
        for target in [
            format!("/system/users/{me}/roles/{role}"),
            format!("/system/users/{me}/roles/{member}"),
            format!("/system/groups/{}/roles/{role}", acme.group),
            format!("/domains/{domain}/users/{me}/roles/{role}"),
            format!("/projects/{project}/users/{me}/roles/{role}"),
            format!("/projects/{project}/groups/{}/roles/{role}", acme.group),
            format!("/projects/{project}/users/{me}/roles/{clerk}"),
            format!("/OS-INHERIT/domains/{domain}/users/{me}/roles/{role}/inherited_to_projects"),
            format!("/OS-INHERIT/projects/{project}/users/{me}/roles/{role}/inherited_to_projects"),
        ] {
            cloud.check(token, &format!("PUT {target}"), Value::Null, 403).await;
        }
        for user in [&chief, &ruler, &friend] {
            let password = json!({ "user": { "password": "Secret-2" } });
            cloud.check(token, &format!("PATCH /users/{user}"), password, 403).await;
            cloud.check(token, &format!("DELETE /users/{user}"), Value::Null, 403).await;
        }
        cloud.check(token, &format!("PUT /groups/{}/users/{me}", acme.group), Value::Null, 403).await;
        cloud.check(token, &format!("DELETE /groups/{}", acme.group), Value::Null, 403).await;
        cloud.check(token, &format!("PUT /roles/{member}/implies/{role}"), Value::Null, 403).await;
        let credential = json!({ "credential": { "type": "totp", "blob": "GEZDGNBV", "user_id": chief } });
        cloud.check(token, "POST /credentials", credential, 403).await;
        let pair = json!({ "tenant_id": acme.project });
        cloud.check(token, &format!("POST /users/{chief}/credentials/OS-EC2"), pair, 403).await;
        let credential = json!({ "application_credential": { "name": "x" } });
        cloud.check(token, &format!("POST /users/{chief}/application_credentials"), credential, 403).await;
    }
    // A managed role can later come to imply a broader one.
    let manager = cloud.role(admin, "manager").await;
    cloud.check(admin, &format!("DELETE /roles/{role}/implies/{manager}"), Value::Null, 204).await;
    cloud.check(admin, &format!("PUT /roles/{manager}/implies/{clerk}"), Value::Null, 201).await;
    let target = format!("/projects/{}/users/{}/roles", acme.project, acme.user);
    cloud.check(&tokens[1], &format!("PUT {target}/{manager}"), Value::Null, 403).await;
    cloud.check(&tokens[1], &format!("PUT {target}/{member}"), Value::Null, 204).await;
}

#[tokio::test]
async fn manager_cannot_change_bootstrap_resources() {
    let two_domains = two_domains().await;
    let TwoDomains { cloud, admin, .. } = &two_domains;
    let scope = json!({ "domain": { "id": "default" } });
    let token = two_domains.person("manager", "/domains/default", scope).await;
    let own = async |kind: &str| {
        let found = cloud.check(admin, &format!("GET /{kind}s?name=admin"), Value::Null, 200).await;
        format!("/{kind}s/{}", found[format!("{kind}s")][0]["id"].as_str().unwrap())
    };
    // That project owns the shared network: the manager can assign no role on it, and cannot take over a user that has
    // one.
    let member = cloud.role(admin, "member").await;
    let bob = cloud.create(&token, "/users", "user", json!({ "name": "bob" })).await;
    for target in [
        format!("{}/users/{bob}/roles/{member}", own("project").await),
        format!("/OS-INHERIT/domains/default/users/{bob}/roles/{member}/inherited_to_projects"),
    ] {
        let password = json!({ "user": { "password": "Secret-2" } });
        cloud.check(&token, &format!("PUT {target}"), Value::Null, 403).await;
        cloud.check(&token, &format!("PATCH /users/{bob}"), password.clone(), 200).await;
        cloud.check(admin, &format!("PUT {target}"), Value::Null, 204).await;
        cloud.check(&token, &format!("PATCH /users/{bob}"), password, 403).await;
        cloud.check(admin, &format!("DELETE {target}"), Value::Null, 204).await;
    }
    for (kind, path) in [("user", own("user").await), ("project", own("project").await)] {
        cloud.check(&token, &format!("GET {path}"), Value::Null, 200).await;
        cloud.check(&token, &format!("PATCH {path}"), json!({ kind: { "enabled": false } }), 403).await;
        cloud.check(&token, &format!("DELETE {path}"), Value::Null, 403).await;
        // After a rename, the next start would grant rights to a new one with that name.
        cloud.check(admin, &format!("PATCH {path}"), json!({ kind: { "name": "root" } }), 200).await;
        cloud.check(&token, &format!("POST /{kind}s"), json!({ kind: { "name": "admin" } }), 403).await;
        let other = cloud.create(&token, &format!("/{kind}s"), kind, json!({ "name": "other" })).await;
        cloud.check(&token, &format!("PATCH /{kind}s/{other}"), json!({ kind: { "name": "admin" } }), 403).await;
    }
}

#[tokio::test]
async fn cloud_administrator_keeps_its_power_in_a_domain() {
    let two_domains = two_domains().await;
    let TwoDomains { cloud, admin, beta, .. } = &two_domains;
    let scope = json!({ "domain": { "id": "default" } });
    let rescope = json!({ "auth": { "identity": { "methods": ["token"], "token": { "id": admin } }, "scope": scope } });
    let answer = cloud.call("", "POST", "/auth/tokens", rescope).await;
    let token = answer.headers["x-subject-token"].to_str().unwrap();
    assert_eq!(answer.body["token"]["domain"]["name"], "Default");
    let disabled = json!({ "user": { "enabled": false } });
    cloud.check(token, &format!("PATCH /users/{}", beta.user), disabled, 200).await;
    cloud.check(token, "POST /domains", json!({ "domain": { "name": "more" } }), 201).await;
    assert_eq!(two_domains.count(token, "users").await, 3);
}

#[tokio::test]
async fn domain_reader_sees_only_its_domain() {
    let two_domains = two_domains().await;
    let TwoDomains { cloud, admin, acme, beta } = &two_domains;
    let reader = cloud.role(admin, "reader").await;
    for DomainFixture { domain, project, user, group } in [acme, beta] {
        two_domains.put(&format!("/projects/{project}/users/{user}"), "member").await;
        cloud.check(admin, &format!("PUT /groups/{group}/users/{user}"), Value::Null, 204).await;
        let inherited = format!("/OS-INHERIT/domains/{domain}/groups/{group}/roles/{reader}/inherited_to_projects");
        cloud.check(admin, &format!("PUT {inherited}"), Value::Null, 204).await;
    }
    let token = two_domains.of_acme("reader").await;
    for (list, expected) in [
        // Includes the reader itself.
        ("users".to_owned(), 2),
        ("users?name=ann".to_owned(), 1),
        (format!("users?domain_id={}", beta.domain), 0),
        ("groups".to_owned(), 1),
        ("projects".to_owned(), 1),
        ("projects?is_domain=true".to_owned(), 1),
        (format!("projects?parent_id={}", beta.domain), 0),
        ("domains".to_owned(), 1),
        ("domains?name=beta".to_owned(), 0),
        ("role_assignments?include_names".to_owned(), 3),
        // On the project ann is a member, hence a reader, and also inherits the reader role.
        ("role_assignments?effective".to_owned(), 4),
        (format!("role_assignments?scope.domain.id={}", acme.domain), 2),
        (format!("role_assignments?scope.project.id={}", acme.project), 1),
        (format!("role_assignments?scope.project.id={}", beta.project), 0),
        (format!("role_assignments?scope.domain.id={}&effective", beta.domain), 0),
        (format!("role_assignments?user.id={}", beta.user), 0),
        ("role_assignments?scope.system=all".to_owned(), 0),
    ] {
        assert_eq!(two_domains.count(&token, &list).await, expected, "{list}");
    }
    let paths = |target: &DomainFixture| {
        let DomainFixture { domain, project, user, group } = target;
        [
            format!("/users/{user}"),
            format!("/users/{user}/groups"),
            format!("/users/{user}/projects"),
            format!("/groups/{group}"),
            format!("/groups/{group}/users"),
            format!("/projects/{project}"),
            format!("/projects/{project}/tags"),
            format!("/projects/{project}/users/{user}/roles"),
            format!("/domains/{domain}"),
            format!("/domains/{domain}/groups/{group}/roles"),
        ]
    };
    for (target, status) in [(acme, 200), (beta, 404)] {
        for path in paths(target) {
            cloud.check(&token, &format!("GET {path}"), Value::Null, status).await;
        }
    }
    for call in [
        format!("DELETE /users/{}", acme.user),
        format!("PUT /projects/{}/users/{}/roles/{reader}", acme.project, acme.user),
        format!("GET /system/users/{}/roles", acme.user),
        "GET /roles".to_owned(),
    ] {
        cloud.check(&token, &call, Value::Null, 403).await;
    }
}

#[tokio::test]
async fn reader_of_the_system_sees_all_but_secrets() {
    let two_domains = two_domains().await;
    let TwoDomains { cloud, admin, beta, .. } = &two_domains;
    let secret = json!({ "credential": { "type": "x", "blob": "b", "user_id": beta.user } });
    cloud.check(admin, "POST /credentials", secret, 201).await;
    let token = two_domains.of_system("reader").await;
    for list in ["users", "groups", "projects", "domains", "roles", "role_assignments", "services", "endpoints"] {
        assert_eq!(two_domains.count(&token, list).await, two_domains.count(admin, list).await, "{list}");
    }
    cloud.check(&token, &format!("GET /users/{}/application_credentials", beta.user), Value::Null, 200).await;
    assert_eq!(two_domains.count(&token, "credentials").await, 0);
    for call in [
        format!("GET /users/{}/credentials/OS-EC2", beta.user),
        format!("DELETE /users/{}", beta.user),
        format!("DELETE /domains/{}", beta.domain),
    ] {
        cloud.check(&token, &call, Value::Null, 403).await;
    }
}

#[tokio::test]
async fn manager_cannot_take_over_roles_in_other_domains() {
    let two_domains = two_domains().await;
    let TwoDomains { cloud, admin, acme, beta } = &two_domains;
    let (token, member) = (two_domains.of_acme("manager").await, cloud.role(admin, "member").await);
    let (user, group) = (&acme.user, &acme.group);
    let (reset, join) = (format!("PATCH /users/{user}"), format!("PUT /groups/{group}/users/{user}"));
    let password = json!({ "user": { "password": "Secret-2" } });
    for (actor, call, body) in
        [(format!("users/{user}"), &reset, password.clone()), (format!("groups/{group}"), &join, Value::Null)]
    {
        for grant in [
            format!("/projects/{}/{actor}/roles/{member}", beta.project),
            format!("/domains/{}/{actor}/roles/{member}", beta.domain),
            format!("/OS-INHERIT/domains/{}/{actor}/roles/{member}/inherited_to_projects", beta.domain),
            format!("/OS-INHERIT/projects/{}/{actor}/roles/{member}/inherited_to_projects", beta.project),
        ] {
            cloud.check(admin, &format!("PUT {grant}"), Value::Null, 204).await;
            cloud.check(&token, call, body.clone(), 403).await;
            cloud.check(admin, &format!("DELETE {grant}"), Value::Null, 204).await;
        }
    }
    // A user of the other domain delegates a role there, or lets the user impersonate her.
    let known = json!({ "user": { "password": "Secret-1" } });
    cloud.check(admin, &format!("PATCH /users/{}", beta.user), known, 200).await;
    for (project, impersonation) in [(&beta.project, false), (&acme.project, true)] {
        two_domains.put(&format!("/projects/{project}/users/{}", beta.user), "member").await;
        let trustor = two_domains.login(&beta.user, json!({ "project": { "id": project } })).await;
        let trust = json!({
            "trustor_user_id": beta.user, "trustee_user_id": user, "project_id": project,
            "impersonation": impersonation, "roles": [{ "name": "member" }],
        });
        let trust = cloud.create(&trustor, "/OS-TRUST/trusts", "trust", trust).await;
        cloud.check(&token, &reset, password.clone(), 403).await;
        cloud.check(&trustor, &format!("DELETE /OS-TRUST/trusts/{trust}"), Value::Null, 204).await;
    }
    two_domains.put(&format!("/projects/{}/groups/{group}", acme.project), "member").await;
    cloud.check(&token, &join, Value::Null, 204).await;
    cloud.check(&token, &reset, password, 200).await;
}
