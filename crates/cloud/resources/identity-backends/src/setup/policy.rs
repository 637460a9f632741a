//! The mapping that the set-up generates: one rule for each group. Pure.
//!
//! The rules are the only copy of these settings. A mapping counts as generated if the settings that are read from it
//! yield exactly that mapping again, so a change never discards a manual edit.

use std::collections::{BTreeMap, BTreeSet};

use auth::DomainId;
use identity::external::group_id;
use identity::federation::PERSONAL_PREFIX;
use identity::mapping::{SchemaVersion, escape_template};
use identity::record::Mapping;
use serde_json::{Value, json};

/// The group of all users that meet a provider's conditions.
pub const EVERYONE: &str = "*";
/// The only claim that a provider never changes and never assigns twice.
const SUBJECT: &str = "sub";
const GROUPS: &str = "groups";
/// The claims that a rule captures before its conditions: the user's id, its name, and the name of its project.
const CAPTURES: usize = 3;
/// Claims whose value belongs to one customer of a public platform. Any customer can have the `ref` or `environment` of
/// another.
const OWNER_CLAIMS: &[&str] = &[
    SUBJECT,
    GROUPS,
    "hd",
    "tid",
    "oid",
    "org_id",
    "repository",
    "repository_id",
    "repository_owner",
    "repository_owner_id",
    "enterprise",
    "enterprise_id",
    "workflow_ref",
    "project_id",
    "project_path",
    "namespace_id",
    "namespace_path",
    "organization_id",
    "organization_slug",
    "terraform_organization_id",
    "terraform_workspace_id",
    "workspaceUuid",
    "repositoryUuid",
    "oidc.circleci.com/project-id",
];

/// The users that a provider admits, and their groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Policy {
    /// The claim that identifies users: the subject, unless a replaced mapping had another.
    pub(super) id_claim: String,
    pub(super) user_claim: String,
    pub(super) groups_claim: String,
    pub(super) project_claim: String,
    /// Empty: users get no personal project.
    pub(super) personal_role: String,
    /// Each claim needs one of its values.
    pub(super) conditions: BTreeMap<String, BTreeSet<String>>,
    /// The admitted groups, by the provider's names.
    pub(super) groups: BTreeSet<String>,
    /// Whether `/name` means the group `name`, as in Keycloak. Elsewhere it could be another group.
    pub(super) accepts_paths: bool,
}

impl Policy {
    /// A policy that admits no user. Only providers for people have a client.
    pub(super) fn new(has_client: bool) -> Policy {
        Policy {
            id_claim: SUBJECT.to_owned(),
            user_claim: if has_client { "preferred_username" } else { SUBJECT }.to_owned(),
            groups_claim: GROUPS.to_owned(),
            // A later owner of a user's name must not inherit the project.
            project_claim: SUBJECT.to_owned(),
            personal_role: String::new(),
            conditions: BTreeMap::new(),
            groups: BTreeSet::new(),
            accepts_paths: false,
        }
    }

    /// `None`: the mapping is hand-written.
    pub(super) fn read(mapping: &Mapping, domain: &DomainId) -> Option<Policy> {
        let rules = mapping.rules();
        let read_text = |value: &Value| value.as_str().map(str::to_owned);
        let role = rules[0]["local"][0]["projects"][0]["roles"][0]["name"].as_str().unwrap_or_default();
        let mut policy = Policy {
            id_claim: read_text(&rules[0]["remote"][0]["type"])?,
            user_claim: read_text(&rules[0]["remote"][1]["type"])?,
            project_claim: read_text(&rules[0]["remote"][2]["type"])?,
            personal_role: role.replace("{{", "{").replace("}}", "}"),
            ..Policy::new(true)
        };
        for rule in rules.as_array()? {
            let mut conditions: Vec<&Value> = rule["remote"].as_array()?.iter().skip(CAPTURES).collect();
            if rule["local"][0]["group"]["id"] == group_id(domain, EVERYONE).as_str() {
                policy.groups.insert(EVERYONE.to_owned());
            } else {
                let membership = conditions.pop()?;
                policy.groups_claim = read_text(&membership["type"])?;
                policy.groups.extend(read_text(&membership["any_one_of"][0]));
            }
            for condition in conditions {
                let values = condition["any_one_of"].as_array()?.iter().filter_map(read_text).collect();
                policy.conditions.insert(read_text(&condition["type"])?, values);
            }
        }
        let candidates = [false, true].map(|accepts_paths| Policy { accepts_paths, ..policy.clone() });
        candidates.into_iter().find(|candidate| {
            let generated = candidate.to_mapping(&mapping.id, domain);
            generated.rules() == rules && generated.schema_version == mapping.schema_version
        })
    }

    /// The rules are in the order of `groups`.
    pub(super) fn to_mapping(&self, id: &str, domain: &DomainId) -> Mapping {
        let mut rules: Vec<Value> = self.groups.iter().map(|group| self.build_rule(domain, Some(group))).collect();
        let has_named_group = self.groups.iter().any(|group| group != EVERYONE);
        // A rule that never matches retains the settings that no other rule has.
        if rules.is_empty() || (!has_named_group && self.groups_claim != GROUPS) {
            rules.push(self.build_rule(domain, None));
        }
        Mapping::new(id, &Value::Array(rules), SchemaVersion::V3)
    }

    /// Each rule repeats the user and the conditions, because any rule that matches admits a user.
    fn build_rule(&self, domain: &DomainId, group: Option<&String>) -> Value {
        let captures: [&str; CAPTURES] = [&self.id_claim, &self.user_claim, &self.project_claim];
        let mut remote = captures.map(|claim| json!({ "type": claim })).to_vec();
        remote.extend(self.conditions.iter().map(|(claim, values)| json!({ "type": claim, "any_one_of": values })));
        if group.is_none_or(|group| group != EVERYONE) {
            let values = group.map(|group| self.list_spellings(group)).unwrap_or_default();
            remote.push(json!({ "type": self.groups_claim, "any_one_of": values }));
        }
        let mut local = json!({ "user": { "id": "{0}", "name": "{1}" } });
        if let Some(group) = group {
            local["group"] = json!({ "id": group_id(domain, group).as_str() });
        }
        if !self.personal_role.is_empty() {
            // The prefix separates these projects from shared ones.
            local["projects"] = json!([{ "name": format!("{PERSONAL_PREFIX}{{2}}"), "roles": [{ "name": escape_template(&self.personal_role) }] }]);
        }
        json!({ "remote": remote, "local": [local] })
    }

    /// The claim's values that mean `group`, beginning with its name.
    fn list_spellings(&self, group: &str) -> Vec<String> {
        let mut values = vec![group.to_owned()];
        if self.accepts_paths && !group.starts_with('/') {
            values.push(format!("/{group}"));
        }
        // Windows tools print an object id in upper case, and tokens have it in lower case.
        if is_uuid(group) && group != group.to_ascii_lowercase() {
            values.push(group.to_ascii_lowercase());
        }
        values
    }

    /// Whether another customer of the provider could log in, if it has any.
    pub(super) fn is_open(&self, has_client: bool) -> bool {
        let names_owner = |claim: &String| OWNER_CLAIMS.contains(&claim.as_str());
        // A company controls the groups of its people, but a CI job controls most of its own claims.
        let trusts_groups = has_client || names_owner(&self.groups_claim);
        !self.conditions.keys().any(names_owner) && self.groups.iter().any(|group| group == EVERYONE || !trusts_groups)
    }
}

/// The claim by which all rules of a hand-written mapping identify users; `None` if they use several, a template, or local users.
pub(super) fn find_id_claim(mapping: &Mapping) -> Option<String> {
    let mut claims = BTreeSet::new();
    for rule in mapping.rules().as_array()? {
        let is_capture = |remote: &&Value| remote.get("any_one_of").is_none() && remote.get("not_any_of").is_none();
        let captures: Vec<&Value> = rule["remote"].as_array()?.iter().filter(is_capture).collect();
        for user in rule["local"].as_array()?.iter().filter_map(|local| local.get("user")) {
            let template = user.get("id").or(user.get("name")).filter(|_| user["type"] != "local")?.as_str()?;
            let position: usize = template.strip_prefix('{')?.strip_suffix('}')?.parse().ok()?;
            claims.insert(captures.get(position)?["type"].as_str()?.to_owned());
        }
    }
    claims.pop_first().filter(|_| claims.is_empty())
}

/// Whether the text is a UUID, with or without hyphens.
pub(super) fn is_uuid(text: &str) -> bool {
    let digits = text.replace('-', "");
    digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}
