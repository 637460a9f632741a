//! Validates rules against Keystone's schemas. It also refuses the rules that Keystone stores, but fails on at login.

use std::str::FromStr;

use serde_json::Value;

use super::condition::{Condition, Test};
use super::outcome::{DomainRef, UserType, shorten};
use super::pattern::{Compiler, PatternError};
use super::template::{Template, TemplateError};

/// The size of a mapping's rules as JSON. They must fit into one record.
const RULES_BYTES_MAX: usize = 200 << 10;
/// The longest name of a claim.
const CLAIM_BYTES_MAX: usize = 255;
/// The longest text with placeholders.
const TEMPLATE_BYTES_MAX: usize = 1024;

const TESTS: [(&str, Test); 4] = [
    ("any_one_of", Test::AnyOneOf),
    ("not_any_of", Test::NotAnyOf),
    ("whitelist", Test::Whitelist),
    ("blacklist", Test::Blacklist),
];

/// The version of Keystone's schema for rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaVersion {
    /// `1.0`
    #[default]
    V1,
    /// `2.0`: projects have a domain, and an entry's domain is the default.
    V2,
    /// `3.0`: adds `projects_json`.
    V3,
}

/// A text is no [`SchemaVersion`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the schema version {0:?} is unknown. Use 1.0, 2.0 or 3.0")]
pub struct UnknownSchemaVersion(String);

impl SchemaVersion {
    /// Its name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            SchemaVersion::V1 => "1.0",
            SchemaVersion::V2 => "2.0",
            SchemaVersion::V3 => "3.0",
        }
    }
}

impl FromStr for SchemaVersion {
    type Err = UnknownSchemaVersion;
    fn from_str(text: &str) -> Result<SchemaVersion, UnknownSchemaVersion> {
        let all = [SchemaVersion::V1, SchemaVersion::V2, SchemaVersion::V3];
        all.into_iter().find(|version| version.as_str() == text).ok_or_else(|| UnknownSchemaVersion(shorten(text)))
    }
}

/// The rules of a mapping are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid input for field '{path}': {problem}.")]
pub struct RuleError {
    path: String,
    problem: Problem,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error("it must be {0}")]
    Expected(&'static str),
    #[error("'{0}' is a required property")]
    Missing(&'static str),
    #[error("the property {name:?} is not allowed. Use {}", .known.join(", "))]
    Unknown { name: String, known: &'static [&'static str] },
    #[error("it needs schema version {0}. Add --schema-version {0}")]
    Version(&'static str),
    #[error("'{0}' and '{1}' exclude each other. Use two entries")]
    TwoTests(&'static str, &'static str),
    #[error("'regex' needs any_one_of, not_any_of, whitelist or blacklist")]
    RegexWithoutList,
    #[error("group names need a domain. Add 'domain', with an id or a name, to the same object")]
    NoDomain,
    #[error("it has more than {0} bytes")]
    TooLong(usize),
    #[error(transparent)]
    Template(TemplateError),
    #[error(transparent)]
    Pattern(PatternError),
}

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) remote: Vec<Condition>,
    pub(super) local: Vec<Local>,
}

/// One entry of `local`.
#[derive(Clone, Debug, Default)]
pub(super) struct Local {
    pub(super) user: Option<UserTemplate>,
    pub(super) group_ids: Vec<Template>,
    pub(super) groups: Vec<GroupsTemplate>,
    pub(super) projects: Option<Vec<ProjectTemplate>>,
    /// The capture that lists more projects.
    pub(super) projects_json: Option<usize>,
    pub(super) domain: Option<DomainTemplate>,
}

#[derive(Clone, Debug)]
pub(super) struct UserTemplate {
    pub(super) kind: UserType,
    pub(super) id: Option<Template>,
    pub(super) name: Option<Template>,
    pub(super) email: Option<Template>,
    pub(super) domain: Option<DomainTemplate>,
}

#[derive(Clone, Debug)]
pub(super) struct GroupsTemplate {
    pub(super) names: Vec<Template>,
    pub(super) domain: DomainTemplate,
}

#[derive(Clone, Debug)]
pub(super) struct ProjectTemplate {
    pub(super) name: Template,
    pub(super) domain: Option<DomainTemplate>,
    pub(super) roles: Vec<Template>,
}

#[derive(Clone, Debug)]
pub(super) struct DomainTemplate {
    pub(super) text: Template,
    /// Marks the text as an id or a name.
    pub(super) to_reference: fn(String) -> DomainRef,
}

/// A JSON value, and its location for errors.
struct Field<'a> {
    value: &'a Value,
    path: String,
}

impl<'a> Field<'a> {
    fn refuse(&self, problem: Problem) -> RuleError {
        RuleError { path: self.path.clone(), problem }
    }

    /// Requires an object without unknown members.
    fn check_members(&self, known: &'static [&'static str]) -> Result<(), RuleError> {
        let members = self.value.as_object().ok_or_else(|| self.refuse(Problem::Expected("an object")))?;
        match members.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => Err(self.refuse(Problem::Unknown { name: shorten(name), known })),
            None => Ok(()),
        }
    }

    fn get(&self, name: &str) -> Option<Field<'a>> {
        Some(Field { value: self.value.get(name)?, path: format!("{}/{name}", self.path) })
    }

    fn require(&self, name: &'static str) -> Result<Field<'a>, RuleError> {
        self.get(name).ok_or_else(|| self.refuse(Problem::Missing(name)))
    }

    fn read_text(&self) -> Result<&'a str, RuleError> {
        self.value.as_str().ok_or_else(|| self.refuse(Problem::Expected("a string")))
    }

    fn read_list<T>(&self, mut parse: impl FnMut(&Field<'a>) -> Result<T, RuleError>) -> Result<Vec<T>, RuleError> {
        let items = self.value.as_array().ok_or_else(|| self.refuse(Problem::Expected("a list")))?;
        let locate = |(index, value)| Field { value, path: format!("{}/{index}", self.path) };
        items.iter().enumerate().map(locate).map(|item| parse(&item)).collect()
    }

    fn check_not_empty(&self) -> Result<(), RuleError> {
        let is_empty = self.value.as_array().is_some_and(Vec::is_empty);
        if is_empty { Err(self.refuse(Problem::Expected("a list with at least one entry"))) } else { Ok(()) }
    }
}

pub(super) fn parse_rules(value: &Value, version: SchemaVersion) -> Result<Vec<Rule>, RuleError> {
    let rules = Field { value, path: "rules".to_owned() };
    if value.to_string().len() > RULES_BYTES_MAX {
        return Err(rules.refuse(Problem::TooLong(RULES_BYTES_MAX)));
    }
    rules.check_not_empty()?;
    let mut compiler = Compiler::default();
    rules.read_list(|rule| {
        rule.check_members(&["local", "remote"])?;
        let remote = rule.require("remote")?;
        // A rule without conditions would match every user.
        remote.check_not_empty()?;
        let remote = remote.read_list(|entry| parse_condition(entry, &mut compiler))?;
        let capture_count = remote.iter().filter(|condition| condition.is_capture()).count();
        let parser = LocalParser { version, capture_count: Some(capture_count) };
        let local = rule.require("local")?.read_list(|entry| parser.parse_entry(entry))?;
        Ok(Rule { remote, local })
    })
}

/// Parses one value of the claim of `projects_json`: a list of projects, or one of them.
pub(super) fn parse_claimed_projects(text: &str) -> Option<Vec<ProjectTemplate>> {
    let value: Value = serde_json::from_str(text).ok()?;
    let list = if value.is_array() { value } else { Value::Array(vec![value]) };
    let parser = LocalParser { version: SchemaVersion::V3, capture_count: None };
    let projects = Field { value: &list, path: String::new() };
    projects.read_list(|project| parser.parse_project(project)).ok()
}

fn parse_condition(entry: &Field<'_>, compiler: &mut Compiler) -> Result<Condition, RuleError> {
    entry.check_members(&["type", "any_one_of", "not_any_of", "whitelist", "blacklist", "regex"])?;
    let name = entry.require("type")?;
    let claim = name.read_text()?.to_owned();
    if claim.len() > CLAIM_BYTES_MAX {
        return Err(name.refuse(Problem::TooLong(CLAIM_BYTES_MAX)));
    }
    let read_flag = |flag: Field<'_>| flag.value.as_bool().ok_or_else(|| flag.refuse(Problem::Expected("a boolean")));
    let is_regex = entry.get("regex").map(read_flag).transpose()?;
    let mut tests = TESTS.into_iter().filter(|(keyword, _)| entry.get(keyword).is_some());
    let Some((keyword, test)) = tests.next() else {
        if is_regex.is_some() {
            return Err(entry.refuse(Problem::RegexWithoutList));
        }
        return Ok(Condition { claim, test: Test::Blacklist, listed: [].into(), patterns: None });
    };
    if let Some((other, _)) = tests.next() {
        return Err(entry.refuse(Problem::TwoTests(keyword, other)));
    }
    let list = entry.require(keyword)?;
    let listed = list.read_list(|item| match item.value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(_) | Value::Number(_) => Ok(item.value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => Err(item.refuse(Problem::Expected("a string"))),
    })?;
    let compile =
        |item: &Field<'_>| compiler.compile(item.read_text()?).map_err(|error| item.refuse(Problem::Pattern(error)));
    let patterns = if is_regex == Some(true) { Some(list.read_list(compile)?) } else { None };
    Ok(Condition { claim, test, listed: listed.into_iter().collect(), patterns })
}

/// Parses the `local` part of one rule.
struct LocalParser {
    version: SchemaVersion,
    /// `None`: the texts come from a claim, so their braces are no placeholders.
    capture_count: Option<usize>,
}

impl LocalParser {
    fn parse_entry(&self, entry: &Field<'_>) -> Result<Local, RuleError> {
        entry.check_members(&["user", "group", "groups", "group_ids", "projects", "projects_json", "domain"])?;
        let mut local = Local { domain: self.parse_domain(entry)?, ..Local::default() };
        // An empty user does not prevent a later one.
        if let Some(user) = entry.get("user").filter(|user| user.value.as_object().is_none_or(|it| !it.is_empty())) {
            local.user = Some(self.parse_user(&user)?);
        }
        if let Some(ids) = entry.get("group_ids") {
            local.group_ids = self.parse_templates(&ids)?;
        }
        if let Some(names) = entry.get("groups") {
            let names = self.parse_templates(&names)?;
            let domain = local.domain.clone().ok_or_else(|| entry.refuse(Problem::NoDomain))?;
            local.groups.push(GroupsTemplate { names, domain });
        }
        if let Some(group) = entry.get("group") {
            if let Some(id) = group.get("id") {
                group.check_members(&["id"])?;
                local.group_ids.push(self.parse_template(&id)?);
            } else {
                group.check_members(&["name", "domain"])?;
                let names = vec![self.parse_template(&group.require("name")?)?];
                let domain = self.parse_domain(&group)?.ok_or_else(|| group.refuse(Problem::NoDomain))?;
                local.groups.push(GroupsTemplate { names, domain });
            }
        }
        if let Some(projects) = entry.get("projects") {
            local.projects = Some(projects.read_list(|project| self.parse_project(project))?);
        }
        if let Some(placeholder) = entry.get("projects_json") {
            self.require_version(&placeholder, SchemaVersion::V3)?;
            local.projects_json = Some(self.parse_capture(&placeholder)?);
        }
        Ok(local)
    }

    fn parse_user(&self, user: &Field<'_>) -> Result<UserTemplate, RuleError> {
        user.check_members(&["id", "name", "email", "domain", "type"])?;
        let kind = match user.get("type") {
            None => UserType::Ephemeral,
            Some(kind) => match kind.read_text()? {
                "ephemeral" => UserType::Ephemeral,
                "local" => UserType::Local,
                _ => return Err(kind.refuse(Problem::Expected("ephemeral or local"))),
            },
        };
        Ok(UserTemplate {
            kind,
            id: self.parse_member(user, "id")?,
            name: self.parse_member(user, "name")?,
            email: self.parse_member(user, "email")?,
            domain: self.parse_domain(user)?,
        })
    }

    fn parse_project(&self, project: &Field<'_>) -> Result<ProjectTemplate, RuleError> {
        project.check_members(&["name", "roles", "domain"])?;
        if let Some(domain) = project.get("domain") {
            self.require_version(&domain, SchemaVersion::V2)?;
        }
        let name = self.parse_template(&project.require("name")?)?;
        let roles = project.require("roles")?.read_list(|role| {
            role.check_members(&["name"])?;
            self.parse_template(&role.require("name")?)
        })?;
        Ok(ProjectTemplate { name, domain: self.parse_domain(project)?, roles })
    }

    /// Parses the member `domain` of `owner`. An id takes precedence over a name.
    fn parse_domain(&self, owner: &Field<'_>) -> Result<Option<DomainTemplate>, RuleError> {
        let Some(domain) = owner.get("domain") else { return Ok(None) };
        domain.check_members(&["id", "name"])?;
        let id = self.parse_member(&domain, "id")?;
        let name = self.parse_member(&domain, "name")?;
        let by_id = id.map(|text| DomainTemplate { text, to_reference: DomainRef::Id });
        Ok(by_id.or(name.map(|text| DomainTemplate { text, to_reference: DomainRef::Name })))
    }

    /// Parses an optional member. Generated mappings contain empty ones, which count as absent.
    fn parse_member(&self, owner: &Field<'_>, name: &str) -> Result<Option<Template>, RuleError> {
        let member = owner.get(name).filter(|member| member.value.as_str() != Some(""));
        member.map(|member| self.parse_template(&member)).transpose()
    }

    fn parse_template(&self, field: &Field<'_>) -> Result<Template, RuleError> {
        self.parse_text(field.read_text()?).map_err(|problem| field.refuse(problem))
    }

    /// Parses `groups` or `group_ids`: one template, or a list of them in a string.
    fn parse_templates(&self, field: &Field<'_>) -> Result<Vec<Template>, RuleError> {
        let text = field.read_text()?;
        let list = serde_json::from_str::<Vec<String>>(text).ok().or_else(|| split_python_list(text));
        let items = list.unwrap_or_else(|| vec![text.to_owned()]);
        items.iter().map(|item| self.parse_text(item).map_err(|problem| field.refuse(problem))).collect()
    }

    fn parse_text(&self, text: &str) -> Result<Template, Problem> {
        if text.len() > TEMPLATE_BYTES_MAX {
            return Err(Problem::TooLong(TEMPLATE_BYTES_MAX));
        }
        match self.capture_count {
            Some(count) => Template::parse(text, count).map_err(Problem::Template),
            None => Ok(Template::literal(text)),
        }
    }

    /// Parses `{0}`, or `0`.
    fn parse_capture(&self, field: &Field<'_>) -> Result<usize, RuleError> {
        match field.read_text()?.trim_matches(['{', '}']).parse::<usize>() {
            Ok(capture) if capture < self.capture_count.unwrap_or(0) => Ok(capture),
            Ok(capture) => Err(field.refuse(Problem::Template(TemplateError::NoCapture(capture)))),
            Err(_) => Err(field.refuse(Problem::Expected("one placeholder, such as {0}"))),
        }
    }

    fn require_version(&self, field: &Field<'_>, first: SchemaVersion) -> Result<(), RuleError> {
        if self.version >= first { Ok(()) } else { Err(field.refuse(Problem::Version(first.as_str()))) }
    }
}

/// The items of `['a', 'b']`, without support for escapes.
fn split_python_list(text: &str) -> Option<Vec<String>> {
    let mut rest = text.trim().strip_prefix('[')?.strip_suffix(']')?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        let quote = rest.chars().next().filter(|quote| matches!(quote, '\'' | '"'))?;
        let (item, after) = rest[1..].split_once(quote)?;
        items.push(item.to_owned());
        rest = if after.is_empty() { after } else { after.trim_start().strip_prefix(',')?.trim_start() };
    }
    Some(items)
}
