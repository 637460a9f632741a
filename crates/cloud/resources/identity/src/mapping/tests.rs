//! Tests of the rule engine. The suite `sso` also compares it with Keystone's.

use serde_json::json;

use super::*;

fn evaluate_as(version: SchemaVersion, rules: Value, claims: Value) -> Evaluation {
    let mut members = claims.as_object().unwrap().clone();
    members.entry("sub").or_insert(json!("42"));
    members.entry("iss").or_insert(json!("https://sso.test/corp"));
    Rules::parse(&rules, version).unwrap().evaluate(&Claims::new(&members))
}

fn evaluate(rules: Value, claims: Value) -> Evaluation {
    evaluate_as(SchemaVersion::V3, rules, claims)
}

/// Applies one `local` entry, in which `{0}` and `{1}` are these values.
fn apply(local: Value, first: Value, second: Value) -> Result<MappedIdentity, MappingError> {
    let rules = json!([{ "remote": [{ "type": "a" }, { "type": "b" }], "local": [local] }]);
    evaluate(rules, json!({ "a": first, "b": second })).result
}

/// The sorted values that a condition captures; `None`: it does not hold.
fn capture(condition: Value, claims: Value) -> Option<Vec<String>> {
    let rules = json!([{ "remote": [condition], "local": [{ "group_ids": "{0}" }] }]);
    Some(evaluate(rules, claims).result.ok()?.group_ids.into_iter().collect())
}

fn holds(mut condition: Value, value: Value) -> bool {
    condition["type"] = json!("a");
    evaluate(json!([{ "remote": [condition], "local": [{}] }]), json!({ "a": value })).result.is_ok()
}

fn list_roles(mapped: &MappedIdentity) -> Vec<String> {
    mapped.projects.iter().map(|project| format!("{}={}", project.name, project.roles.join("+"))).collect()
}

#[test]
fn claims_have_plain_nested_and_apache_names() {
    let claims = json!({
        "given_name": "Ann", "cognito:groups": ["x", "y"], "verified": true, "level": 3,
        "realm": { "roles": ["r"] }, "kubernetes.io": { "namespace": "n" }, "https://a.test/team": "t",
        "REMOTE_USER": "forged", "OIDC-given_name": "forged",
    });
    for (name, expected) in [
        ("given_name", "Ann"),
        ("OIDC-given_name", "Ann"),
        ("OIDC_CLAIM_given_name", "Ann"),
        ("HTTP_OIDC_GIVEN_NAME", "Ann"),
        ("HTTP_OIDC_CLAIM_GIVEN_NAME", "Ann"),
        ("OIDC-cognito-groups", "x y"),
        ("HTTP_OIDC_COGNITO_GROUPS", "x y"),
        ("verified", "true"),
        ("OIDC-verified", "1"),
        ("level", "3"),
        ("realm.roles", "r"),
        ("OIDC-realm", r#"{"roles":["r"]}"#),
        ("kubernetes.io.namespace", "n"),
        ("https://a.test/team", "t"),
        ("REMOTE_USER", "42@sso.test/corp"),
    ] {
        assert_eq!(capture(json!({ "type": name }), claims.clone()).unwrap().join(" "), expected, "{name}");
    }
    assert_eq!(capture(json!({ "type": "Given_Name" }), claims), None);
}

#[test]
fn ambiguous_claim_name_matches_nothing() {
    let claims = json!({ "groups": "a", "Groups": "b", "x.y": "c", "x": { "y": "d" } });
    for name in ["HTTP_OIDC_GROUPS", "x.y"] {
        let evaluation = evaluate(json!([{ "remote": [{ "type": name }], "local": [{}] }]), claims.clone());
        assert_eq!(evaluation.rules[0].mismatch, Some(Mismatch::AmbiguousClaim { claim: name.to_owned() }));
    }
}

#[test]
fn value_is_never_syntax() {
    let json_group = r#"JSON:{"name":"admin","domain":{"id":"default"}}"#;
    for text in ["dev;admin", "dev,admin", "['dev', 'admin']", r#"["admin"]"#, "x', 'admin", "{1}", json_group] {
        for value in [json!(text), json!([text])] {
            assert!(!holds(json!({ "any_one_of": ["admin"] }), value.clone()), "{value}");
            let local = json!({ "groups": "{0}", "group_ids": "['{0}']", "domain": { "id": "d" } });
            let mapped = apply(local, value, json!("admin")).unwrap();
            let group = GroupName { name: text.to_owned(), domain: DomainRef::Id("d".to_owned()) };
            assert_eq!(Vec::from_iter(mapped.group_names), [group]);
            assert_eq!(Vec::from_iter(mapped.group_ids), [text]);
        }
    }
}

#[test]
fn exclusion_denies_all_that_keystone_denies() {
    for condition in [json!({ "not_any_of": ["guest"] }), json!({ "not_any_of": ["^guest$"], "regex": true })] {
        for denied in [json!("guest"), json!(["a", "guest"]), json!("a;guest"), json!("guest\n"), Value::Null] {
            assert!(!holds(condition.clone(), denied.clone()), "{denied}");
        }
        for allowed in [json!("guests"), json!([]), json!(["a;guest"])] {
            assert!(holds(condition.clone(), allowed.clone()), "{allowed}");
        }
    }
    for spelling in [json!(false), json!("false"), json!("0")] {
        assert!(!holds(json!({ "not_any_of": [spelling] }), json!(false)));
        assert!(holds(json!({ "not_any_of": [spelling] }), json!(true)));
    }
}

#[test]
fn filters_select_values_and_always_match() {
    let filter = |condition: Value| capture(condition, json!({ "a": ["dev", "ops", "devops"] })).unwrap();
    assert_eq!(filter(json!({ "type": "a", "whitelist": ["dev", "x"] })), ["dev"]);
    assert_eq!(filter(json!({ "type": "a", "whitelist": ["dev"], "regex": true })), ["dev", "devops"]);
    assert_eq!(filter(json!({ "type": "a", "blacklist": ["ops$"], "regex": true })), ["dev"]);
    assert!(filter(json!({ "type": "a", "whitelist": [] })).is_empty());
}

#[test]
fn regular_expressions_have_python_syntax() {
    for (pattern, accepted, refused) in [
        (r"^a\Z", "a", "ab"),
        (r"\<a\>", "<a>", "a"),
        ("^a{,2}$", "aa", "aaa"),
        (r#"{"a":.}"#, r#"{"a":1}"#, "a"),
        ("^[a&&b[ ]+$", "a& [", "c"),
        ("^[^]a]$", "b", "]"),
        ("^[+--]$", ",", "."),
        (r"(?i)^\É\w{1,64}$", "éü", "é-"),
    ] {
        let condition = json!({ "any_one_of": [pattern], "regex": true });
        assert!(holds(condition.clone(), json!(accepted)) && !holds(condition, json!(refused)), "{pattern}");
    }
}

#[test]
fn first_user_all_groups_and_last_projects_count() {
    let rule = |name: &str| {
        let projects = json!([{ "name": name, "roles": [{ "name": "member" }] }]);
        let local = json!({ "user": { "name": name }, "group": { "id": name }, "projects": projects });
        json!({ "remote": [{ "type": "team", "any_one_of": [name] }], "local": [local] })
    };
    let missing = json!({ "remote": [{ "type": "mail" }], "local": [] });
    let evaluation =
        evaluate(json!([rule("a"), rule("b"), rule("c"), missing]), json!({ "team": ["c", "a", "\u{1b}"] }));
    let mapped = evaluation.result.unwrap();
    assert_eq!(mapped.user.display_name(), "a");
    assert_eq!(list_roles(&mapped), ["c=member"]);
    assert_eq!(Vec::from_iter(mapped.group_ids), ["a", "c"]);
    let expected = [
        "rule 1 matches; the last projects of rule 3 replace its projects",
        r#"rule 2 does not match: claim "team" needs one of ["b"], but has ["c", "a", "\u{1b}"]"#,
        "rule 3 matches",
        r#"rule 4 does not match: claim "mail" is missing"#,
    ];
    assert_eq!(Vec::from_iter(evaluation.rules.iter().map(ToString::to_string)), expected);
}

#[test]
fn user_needs_exactly_one_identity() {
    let map = |user: Value, id: Value| apply(json!({ "user": user }), id, json!(["x", "y"])).map(|mapped| mapped.user);
    let user = map(json!({ "id": "{}", "name": "{{{0[0]}{1[1]}}}", "email": "{1}" }), json!("é a/b@c")).unwrap();
    assert_eq!(user.unique_id(), "%C3%A9%20a/b%40c");
    assert_eq!(user.display_name(), "{éy}");
    assert_eq!(user.email.as_deref(), Some("x"));
    assert_eq!(map(json!({}), json!("")).unwrap().display_name(), "42@sso.test/corp");
    assert_eq!(map(json!({ "type": "local" }), json!("")), Err(MappingError::NoUser));
    assert_eq!(map(json!({ "id": "{0}", "name": "n" }), json!("")), Err(MappingError::NoUser));
    for (values, count) in [(json!([]), 0), (json!(["a", "b"]), 2)] {
        let error = MappingError::ValueCount { claim: "a".to_owned(), count };
        assert_eq!(map(json!({ "name": "u-{0}" }), values), Err(error));
    }
}

#[test]
fn default_domain_needs_schema_2() {
    let first = json!({ "user": { "name": "u" }, "projects": [{ "name": "p", "roles": [] }], "domain": { "id": "a" } });
    let rules = json!([{ "remote": [{ "type": "sub" }], "local": [first, { "domain": { "name": "b" } }] }]);
    let old = evaluate_as(SchemaVersion::V1, rules.clone(), json!({})).result.unwrap();
    assert!(old.user.domain.is_none() && old.projects[0].domain.is_none());
    let new = evaluate_as(SchemaVersion::V2, rules, json!({})).result.unwrap();
    assert_eq!(new.user.domain, Some(DomainRef::Name("b".to_owned())));
    assert_eq!(new.projects[0].domain, Some(DomainRef::Id("a".to_owned())));
}

#[test]
fn one_list_expands_projects_but_two_are_refused() {
    let local = json!({ "projects": [{ "name": "t-{0}", "roles": [{ "name": "{1}" }] }] });
    let expand = |names: Value, roles: Value| apply(local.clone(), names, roles).map(|mapped| list_roles(&mapped));
    assert_eq!(expand(json!(["a", "b"]), json!("r")).unwrap(), ["t-a=r", "t-b=r"]);
    assert_eq!(expand(json!("a"), json!(["r", "s"])).unwrap(), ["t-a=r+s"]);
    assert!(expand(json!([]), json!("r")).unwrap().is_empty());
    assert!(matches!(expand(json!(["a", "b"]), json!(["r", "s"])), Err(MappingError::ValueCount { .. })));
}

#[test]
fn projects_json_reads_a_list_or_its_text() {
    let local = json!({ "projects_json": "{0}", "projects": [{ "name": "p", "roles": [] }] });
    let listed = json!([{ "name": "{1}", "roles": [{ "name": "r" }] }]);
    for value in [json!(listed.to_string()), listed] {
        assert_eq!(list_roles(&apply(local.clone(), value, json!("admin")).unwrap()), ["p=", "{1}=r"]);
    }
    assert!(matches!(apply(local, json!([{ "name": "p" }]), json!("")), Err(MappingError::InvalidProjects { .. })));
}

#[test]
fn cost_and_result_are_bounded() {
    let names = |count: usize| json!(Vec::from_iter((0..count).map(|index| format!("{index:036}"))));
    let groups = json!({ "groups": "{0}", "domain": { "id": "d" } });
    assert_eq!(apply(groups.clone(), names(GROUPS_MAX), json!("")).unwrap().group_names.len(), GROUPS_MAX);
    assert!(matches!(apply(groups, names(GROUPS_MAX + 1), json!("")), Err(MappingError::TooMany { .. })));
    let projects = json!({ "projects": [{ "name": "{0}", "roles": [] }] });
    assert!(matches!(apply(projects, names(PROJECTS_MAX + 1), json!("")), Err(MappingError::TooMany { .. })));
    let long = json!("a".repeat(100_000));
    assert_eq!(apply(json!({ "group_ids": "{0}".repeat(300) }), long.clone(), json!("")), Err(MappingError::TooCostly));
    let costly = json!({ "remote": [{ "type": "a", "not_any_of": ["(a?){900}b"], "regex": true }], "local": [] });
    let rules = json!([costly, { "remote": [{ "type": "a" }], "local": [{}] }]);
    assert_eq!(evaluate(rules, json!({ "a": long })).result, Err(MappingError::TooCostly));
    // A backtracking engine would not finish.
    assert!(!holds(json!({ "any_one_of": ["^(a+)+b"], "regex": true }), json!("a".repeat(200))));
}

#[test]
fn invalid_rule_is_refused_with_its_location() {
    let remote = |entry: Value| json!([{ "remote": [entry], "local": [] }]);
    let pattern = |source: &str| remote(json!({ "type": "a", "any_one_of": [source], "regex": true }));
    let local =
        |entry: Value| json!([{ "remote": [{ "type": "a" }, { "type": "b", "any_one_of": [] }], "local": [entry] }]);
    for (rules, expected) in [
        (json!({ "rules": [] }), "'rules': it must be a list"),
        (json!([]), "at least one"),
        (json!([{ "remote": [], "local": [] }]), "'rules/0/remote': it must be a list with"),
        (remote(json!({ "type": "a", "any_of": [] })), "\"any_of\" is not allowed. Use type, any_one_of"),
        (remote(json!({ "type": "a", "any_one_of": null })), "'rules/0/remote/0/any_one_of': it must be a list"),
        (remote(json!({ "type": "a", "whitelist": [], "blacklist": [] })), "exclude each other"),
        (remote(json!({ "type": "a", "regex": true })), "'regex' needs"),
        (remote(json!({ "type": "a".repeat(300_000) })), "'rules': it has more than"),
        (pattern("("), "unclosed group"),
        (pattern("^(?!admin)"), "not_any_of or blacklist"),
        (pattern(&r"(?si:[\s\S])".repeat(20)), "too large"),
        (pattern("(a{999}){999}"), "too large"),
        (local(json!({ "user": { "name": "{1}" } })), "'rules/0/local/0/user/name': {1} refers to no claim"),
        (local(json!({ "user": { "name": "{0.__class__}" } })), "invalid placeholder"),
        (local(json!({ "user": { "type": "other" } })), "ephemeral or local"),
        (local(json!({ "groups": "{0}" })), "need a domain"),
        (local(json!({ "group": { "id": "a", "name": "b" } })), "\"name\" is not allowed"),
        (local(json!({ "projects": [{ "name": "p" }] })), "'roles' is a required"),
        (local(json!({ "projects": [{ "name": "p", "roles": [], "domain": {} }] })), "--schema-version 2.0"),
        (local(json!({ "projects_json": "{0}" })), "--schema-version 3.0"),
    ] {
        let message = Rules::parse(&rules, SchemaVersion::V1).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}
