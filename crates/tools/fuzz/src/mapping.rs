//! The rules of a mapping, applied to the claims of an identity provider.

use identity::mapping::{Claims, GROUPS_MAX, PROJECTS_MAX, Rules, SchemaVersion, escape_template};
use serde_json::{Value, json};

use crate::{Target, texts};

/// The input is a JSON list of the rules and the claims.
pub(crate) const RULES: Target = Target::new("mapping", 1024, seeds, run);

fn seeds() -> Vec<Vec<u8>> {
    let claims = json!({
        "sub": "1", "iss": "https://a", "groups": ["dev", "a;b", "['x']"], "realm": { "roles": ["{0}"] }, "ok": true,
        "projects": [{ "name": "p", "roles": [{ "name": "r" }] }],
    });
    let rules = [
        json!({
            "remote": [{ "type": "REMOTE_USER" }, { "type": "OIDC-groups", "whitelist": [r"^[]a-e]{,3}v\Z"], "regex": true }],
            "local": [{ "user": { "name": "{0[0]}{{", "id": "{}" } }, { "groups": "{1}", "domain": { "name": "d" } }],
        }),
        json!({
            "remote": [{ "type": "HTTP_OIDC_OK", "any_one_of": ["1"] }, { "type": "realm.roles", "blacklist": ["x"] }],
            "local": [{ "group_ids": "['a', '{0}']", "projects": [{ "name": "{0}", "roles": [{ "name": "r" }] }] }],
        }),
        json!({
            "remote": [{ "type": "sub", "not_any_of": ["2"] }, { "type": "projects" }],
            "local": [{ "projects_json": "{0}", "group": { "name": "g", "domain": { "id": "d" } } }],
        }),
    ];
    texts(rules.map(|rule| json!([[rule], claims]).to_string()))
}

fn run(input: &[u8]) -> bool {
    let Ok(document) = serde_json::from_slice::<Value>(input) else { return false };
    let Some(members) = document[1].as_object() else { return false };
    let values = members.values().filter_map(Value::as_array).flatten().chain(members.values());
    values.filter_map(Value::as_str).filter(|text| (1..500).contains(&text.len())).for_each(check_text_is_no_syntax);
    let Ok(rules) = Rules::parse(&document[0], SchemaVersion::V3) else { return false };
    let evaluation = rules.evaluate(&Claims::new(members));
    assert!(evaluation.rules.iter().all(|rule| !rule.to_string().contains(char::is_control)));
    let Ok(mapped) = evaluation.result else { return false };
    assert!(evaluation.rules.iter().any(|rule| rule.mismatch.is_none()));
    assert!(!mapped.user.unique_id().is_empty() && !mapped.user.display_name().trim().is_empty());
    assert!(mapped.group_ids.len() + mapped.group_names.len() <= GROUPS_MAX && mapped.projects.len() <= PROJECTS_MAX);
    true
}

/// As a claim, and escaped in a rule, any text names one group: itself.
fn check_text_is_no_syntax(text: &str) {
    let local = json!({ "user": { "name": "u" }, "group_ids": "{0}", "group": { "id": escape_template(text) } });
    let rules = json!([{ "remote": [{ "type": "group" }], "local": [local] }]);
    let rules = Rules::parse(&rules, SchemaVersion::V1).expect("an escaped text is a template");
    let claims = Claims::new(&[("group".to_owned(), json!(text))].into_iter().collect());
    let mapped = rules.evaluate(&claims).result.expect("the rule matches any value");
    assert_eq!(Vec::from_iter(mapped.group_ids), [text]);
}
