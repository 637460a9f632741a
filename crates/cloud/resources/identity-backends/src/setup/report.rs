//! The part of a test's report that providers and directories share: the user's rights.

use std::collections::BTreeMap;

use auth::GroupId;
use identity::federation::PreviewRole;
use identity::operators::find_role;
use identity::record::{Actor, Group, User};
use proto::operator::v1 as wire;
use store::{DecodeError, Reader};

/// A problem whose message states its fix.
pub(super) fn to_problem(cause: impl ToString) -> wire::LoginProblem {
    wire::LoginProblem { cause: cause.to_string(), fix: String::new() }
}

/// The user that a login would yield.
pub(super) struct LoginOutcome<'a> {
    pub(super) user: &'a User,
    pub(super) groups: &'a [Group],
    /// Overrides the names of the groups' records.
    pub(super) names: &'a BTreeMap<GroupId, String>,
    pub(super) roles: &'a [PreviewRole],
    /// `None`: a directory's login.
    pub(super) provider: Option<&'a str>,
}

impl LoginOutcome<'_> {
    /// Completes a report. It passes if it has no problem, and the user has a role.
    pub(super) fn complete(
        &self,
        reader: &Reader<'_>,
        mut report: wire::LoginReport,
    ) -> Result<wire::LoginReport, DecodeError> {
        let mut operator = None;
        let groups = self.groups.iter().map(|group| Actor::Group(group.id.clone()));
        for holder in groups.chain([Actor::User(self.user.id.clone())]) {
            let role = find_role(reader, &holder)?;
            let usable = role.filter(|role| self.provider.is_none_or(|provider| role.providers.contains(provider)));
            operator = operator.max(usable.map(|role| role.access));
        }
        report.user.clone_from(&self.user.name);
        report.user_id = self.user.id.to_string();
        report.groups =
            self.groups.iter().map(|group| self.names.get(&group.id).unwrap_or(&group.name).clone()).collect();
        report.groups.sort();
        report.operator_role = operator.map(|access| access.as_str().to_owned()).unwrap_or_default();
        for role in self.roles {
            report.roles.push(wire::GroupGrant {
                group: role.group.clone().unwrap_or_default(),
                role: role.role.clone(),
                project: role.target_name.strip_prefix("project ").unwrap_or(&role.target_name).to_owned(),
            });
        }
        report.roles.sort_by_cached_key(|role| [role.project.clone(), role.role.clone()]);
        if report.problems.is_empty() && report.roles.is_empty() && operator.is_none() {
            let command = if self.provider.is_some() { "sso" } else { "ldap" };
            report.problems.push(wire::LoginProblem {
                cause: "the user can log in, but has no role".to_owned(),
                fix: format!("Add the user to a group that has one, or run `mainstay {command} set NAME --grant GROUP=member@PROJECT`"),
            });
        }
        report.passed = report.problems.is_empty();
        Ok(report)
    }
}
