//! Combines the `local` parts of the rules that matched, as Keystone does: the first user, all groups, the last projects.

use super::outcome::{
    DomainRef, GroupName, MappedIdentity, MappedProject, MappedUser, MappingError, Note, RuleOutcome,
};
use super::parse::{DomainTemplate, Local, ProjectTemplate, UserTemplate, parse_claimed_projects};
use super::template::{Captures, Template};

/// The most groups of one login.
pub const GROUPS_MAX: usize = 1000;
/// The most projects of one login.
pub const PROJECTS_MAX: usize = 100;
/// The most roles in one project.
const ROLES_MAX: usize = 32;

/// A rule whose conditions hold.
pub(super) struct MatchedRule<'a> {
    /// Its position among all rules.
    pub(super) index: usize,
    pub(super) local: &'a [Local],
    pub(super) captures: Captures<'a>,
}

/// One entry of such a rule.
struct Entry<'a> {
    rule: usize,
    local: &'a Local,
    captures: &'a Captures<'a>,
}

fn list_entries<'a>(rules: &'a [MatchedRule<'a>]) -> Vec<Entry<'a>> {
    let mut entries = Vec::new();
    for rule in rules {
        entries.extend(rule.local.iter().map(|local| Entry { rule: rule.index, local, captures: &rule.captures }));
    }
    entries
}

/// Notes the rules whose projects a later entry replaces.
pub(super) fn note_overrides(rules: &[MatchedRule<'_>], outcomes: &mut [RuleOutcome]) {
    let mut indexes: Vec<usize> =
        list_entries(rules).iter().filter(|entry| entry.has_projects()).map(|entry| entry.rule).collect();
    let Some(last) = indexes.pop() else { return };
    indexes.dedup();
    for index in indexes {
        outcomes[index].notes.push(Note::ProjectsReplaced { by_rule: last + 1 });
    }
}

/// With `inherits_domain`, an entry's `domain` is also the default for the user and the projects.
pub(super) fn combine(rules: &[MatchedRule<'_>], inherits_domain: bool) -> Result<MappedIdentity, MappingError> {
    let entries = list_entries(rules);
    let last = entries.last().ok_or(MappingError::NoMatch)?;
    let user = entries.iter().find_map(|entry| Some(entry.render_user(entry.local.user.as_ref()?)));
    let mut mapped = MappedIdentity { user: user.transpose()?.unwrap_or_default(), ..MappedIdentity::default() };
    if inherits_domain && mapped.user.domain.is_none() {
        // Keystone uses the last entry's domain, not the one beside the user. The user's id depends on it.
        mapped.user.domain = last.render_single_domain(last.local.domain.as_ref())?;
    }
    for entry in &entries {
        entry.add_groups(&mut mapped)?;
    }
    if let Some(entry) = entries.iter().rfind(|entry| entry.has_projects()) {
        let default_domain = entry.local.domain.as_ref().filter(|_| inherits_domain);
        let claimed = entry.read_claimed_projects()?;
        for project in entry.local.projects.iter().flatten().chain(&claimed) {
            entry.add_project(project, default_domain, &mut mapped.projects)?;
        }
    }
    Ok(mapped)
}

impl Entry<'_> {
    fn has_projects(&self) -> bool {
        self.local.projects.is_some() || self.local.projects_json.is_some()
    }

    fn render_user(&self, user: &UserTemplate) -> Result<MappedUser, MappingError> {
        let render_identifier = |template: &Template| {
            let text = self.captures.render_single(template)?;
            // Keystone replaces an empty id with the name, which a user may be able to set to another user's id.
            if text.trim().is_empty() { Err(MappingError::NoUser) } else { Ok(text) }
        };
        let email = match &user.email {
            // An address identifies no user, so the first of several suffices.
            Some(email) if self.captures.count_rows([email])? > 0 => Some(self.captures.render(email, 0)?),
            Some(_) | None => None,
        };
        Ok(MappedUser {
            kind: user.kind,
            id: user.id.as_ref().map(render_identifier).transpose()?,
            name: user.name.as_ref().map(render_identifier).transpose()?,
            email,
            domain: self.render_single_domain(user.domain.as_ref())?,
        })
    }

    fn render_single_domain(&self, domain: Option<&DomainTemplate>) -> Result<Option<DomainRef>, MappingError> {
        domain.map(|domain| self.captures.render_single(&domain.text).map(domain.to_reference)).transpose()
    }

    fn render_domain(&self, domain: &DomainTemplate, row: usize) -> Result<DomainRef, MappingError> {
        self.captures.render(&domain.text, row).map(domain.to_reference)
    }

    fn add_groups(&self, mapped: &mut MappedIdentity) -> Result<(), MappingError> {
        for id in &self.local.group_ids {
            for row in 0..self.captures.count_rows([id])? {
                let id = self.captures.render(id, row)?;
                if !id.is_empty() {
                    mapped.group_ids.insert(id);
                }
            }
        }
        for group in &self.local.groups {
            for name in &group.names {
                for row in 0..self.captures.count_rows([name, &group.domain.text])? {
                    let name = self.captures.render(name, row)?;
                    if !name.is_empty() {
                        mapped.group_names.insert(GroupName { name, domain: self.render_domain(&group.domain, row)? });
                    }
                }
            }
        }
        check_count("groups", mapped.group_ids.len() + mapped.group_names.len(), GROUPS_MAX)
    }

    fn read_claimed_projects(&self) -> Result<Vec<ProjectTemplate>, MappingError> {
        let Some(index) = self.local.projects_json else { return Ok(Vec::new()) };
        let capture = &self.captures.all[index];
        let invalid = || MappingError::InvalidProjects { claim: capture.claim.to_owned() };
        let mut projects = Vec::new();
        for value in &capture.values {
            projects.extend(parse_claimed_projects(value).ok_or_else(invalid)?);
        }
        Ok(projects)
    }

    fn add_project(
        &self,
        project: &ProjectTemplate,
        default_domain: Option<&DomainTemplate>,
        projects: &mut Vec<MappedProject>,
    ) -> Result<(), MappingError> {
        let domain = project.domain.as_ref().or(default_domain);
        // The pass without a role adds a project that has none.
        for role in [None].into_iter().chain(project.roles.iter().map(Some)) {
            let templates = [Some(&project.name), domain.map(|domain| &domain.text), role];
            for row in 0..self.captures.count_rows(templates.into_iter().flatten())? {
                let name = self.captures.render(&project.name, row)?;
                if name.is_empty() {
                    continue;
                }
                let domain = domain.map(|domain| self.render_domain(domain, row)).transpose()?;
                let known = projects.iter().position(|known| known.name == name && known.domain == domain);
                let index = known.unwrap_or(projects.len());
                if known.is_none() {
                    projects.push(MappedProject { name, domain, roles: Vec::new() });
                    check_count("projects", projects.len(), PROJECTS_MAX)?;
                }
                let roles = &mut projects[index].roles;
                let role = role.map(|role| self.captures.render(role, row)).transpose()?;
                if let Some(role) = role.filter(|role| !roles.contains(role)) {
                    roles.push(role);
                    check_count("roles in a project", roles.len(), ROLES_MAX)?;
                }
            }
        }
        Ok(())
    }
}

fn check_count(kind: &'static str, count: usize, limit: usize) -> Result<(), MappingError> {
    if count <= limit { Ok(()) } else { Err(MappingError::TooMany { kind, limit }) }
}
