//! A token's claims, under their own names and under those that Apache's `mod_auth_openidc` gives them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::slice;

use serde_json::{Map, Value};

use super::outcome::Mismatch;

/// The usual values of `OIDCClaimPrefix`. Each precedes those that are a prefix of it.
const VARIABLE_PREFIXES: [&str; 4] = ["OIDC_CLAIM_", "OIDC-CLAIM-", "OIDC-", "OIDC_"];
/// The same for claims that Apache passes as headers.
const HEADER_PREFIXES: [&str; 2] = ["HTTP_OIDC_CLAIM_", "HTTP_OIDC_"];
/// The separators of HTTP, which the module replaces in the names of claims.
const SEPARATORS: &str = "()<>@,;:\\\"/[]?={} \t";

/// The claims of one login.
#[derive(Clone, Debug)]
pub struct Claims {
    members: Map<String, Value>,
    /// The members' names, by the names of their environment variables without the prefix.
    by_variable: BTreeMap<String, Vec<String>>,
    /// The same for headers.
    by_header: BTreeMap<String, Vec<String>>,
    /// A string, or null without a subject.
    remote_user: Value,
}

/// One claim.
pub(super) struct Claim<'a> {
    pub(super) values: Vec<ClaimValue<'a>>,
    /// Whether the provider sent an array.
    pub(super) is_list: bool,
}

/// One value of a claim.
pub(super) struct ClaimValue<'a> {
    pub(super) text: Cow<'a, str>,
    /// The other ways to write a boolean.
    pub(super) synonyms: &'static [&'static str],
}

impl Claims {
    /// Indexes the members of a verified token.
    pub fn new(members: &Map<String, Value>) -> Claims {
        let index = |convert: fn(char) -> char| {
            let mut names = BTreeMap::<String, Vec<String>>::new();
            for name in members.keys() {
                names.entry(name.chars().map(convert).collect()).or_default().push(name.clone());
            }
            names
        };
        Claims {
            members: members.clone(),
            by_variable: index(|letter| if SEPARATORS.contains(letter) { '-' } else { letter }),
            by_header: index(|letter| if letter.is_ascii_alphanumeric() { letter.to_ascii_uppercase() } else { '_' }),
            remote_user: format_remote_user(members).into(),
        }
    }

    /// The claim `name`, if it has exactly one value.
    pub(crate) fn find_single(&self, name: &str) -> Option<Cow<'_, str>> {
        let mut values = self.find(name).ok()?.values;
        let last = values.pop()?;
        values.is_empty().then_some(last.text)
    }

    pub(super) fn remote_user(&self) -> Option<&str> {
        self.remote_user.as_str()
    }

    /// The claim that a rule calls `name`.
    pub(super) fn find(&self, name: &str) -> Result<Claim<'_>, Mismatch> {
        let header = HEADER_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix));
        let variable = VARIABLE_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix));
        let mut found = Vec::new();
        // A claim that is itself called `REMOTE_USER` or `OIDC-groups` never replaces the one that the rule means.
        if name == "REMOTE_USER" {
            found.push(&self.remote_user);
        } else if let Some(header) = header {
            found = self.find_members(self.by_header.get(header));
        } else {
            collect_nested(&self.members, variable.unwrap_or(name), &mut found);
            if found.is_empty() {
                found = self.find_members(variable.and_then(|variable| self.by_variable.get(variable)));
            }
        }
        match found[..] {
            [] | [Value::Null] => Err(Mismatch::MissingClaim { claim: name.to_owned() }),
            [value] => {
                let items = value.as_array().map_or(slice::from_ref(value), Vec::as_slice);
                let has_prefix = header.or(variable).is_some();
                let values = items.iter().map(|item| convert_value(item, has_prefix)).collect();
                Ok(Claim { values, is_list: value.is_array() })
            }
            // The user may control one of them.
            _ => Err(Mismatch::AmbiguousClaim { claim: name.to_owned() }),
        }
    }

    /// The first two members with these names, which suffice to detect an ambiguity.
    fn find_members(&self, names: Option<&Vec<String>>) -> Vec<&Value> {
        names.into_iter().flatten().take(2).filter_map(|name| self.members.get(name)).collect()
    }
}

/// `REMOTE_USER` with the default of `OIDCRemoteUserClaim`.
fn format_remote_user(members: &Map<String, Value>) -> Option<String> {
    let subject = members.get("sub")?.as_str().filter(|subject| !subject.is_empty())?;
    let issuer = members.get("iss")?.as_str()?;
    Some(format!("{subject}@{}", issuer.strip_prefix("https://").unwrap_or(issuer)))
}

/// Collects the values at a dotted path. Any dot may be part of a name, as in `kubernetes.io.namespace`.
fn collect_nested<'a>(members: &'a Map<String, Value>, path: &str, found: &mut Vec<&'a Value>) {
    found.extend(members.get(path));
    for (dot, _) in path.match_indices('.') {
        if let Some(Value::Object(inner)) = members.get(&path[..dot]) {
            collect_nested(inner, &path[dot + 1..], found);
        }
    }
}

fn convert_value(value: &Value, has_prefix: bool) -> ClaimValue<'_> {
    match value {
        Value::String(text) => ClaimValue { text: text.as_str().into(), synonyms: &[] },
        Value::Bool(flag) => {
            let synonyms = if *flag { &["true", "True", "1"] } else { &["false", "False", "0"] };
            // The module passes a boolean as a digit.
            let text = if has_prefix { u8::from(*flag).to_string() } else { flag.to_string() };
            ClaimValue { text: text.into(), synonyms }
        }
        Value::Null => ClaimValue { text: "".into(), synonyms: &[] },
        Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            ClaimValue { text: value.to_string().into(), synonyms: &[] }
        }
    }
}
