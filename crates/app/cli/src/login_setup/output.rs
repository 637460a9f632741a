//! The output that providers and directories share. Their texts are escaped for the terminal.

use proto::operator::v1 as wire;
use serde::Serialize;
use telemetry::problems::printable;

use crate::args::Output;
use crate::stdout;
use crate::table::tabulate;

/// Prints the sections that have content, or `value` as JSON.
pub(super) fn print(output: Output, sections: &[String], value: &impl Serialize) -> anyhow::Result<()> {
    let sections: Vec<&str> = sections.iter().map(String::as_str).filter(|section| !section.is_empty()).collect();
    stdout::print(output, &sections.join("\n"), &serde_json::to_value(value)?)
}

pub(super) fn print_warnings(warnings: &[String]) {
    eprint!("{}", format_lines("warning: ", warnings));
}

fn format_lines(prefix: &str, lines: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    lines.into_iter().map(|line| [prefix, &printable(line.as_ref()), "\n"].concat()).collect()
}

pub(super) fn format_changes(changes: &[String]) -> String {
    if changes.is_empty() { "no changes\n".to_owned() } else { format_lines("", changes) }
}

/// A text to copy, below its title.
pub(super) fn format_snippet(title: &str, text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("# {title}\n{}", format_lines("", text.lines())) }
}

/// One line for each name that has a value.
pub(super) fn format_fields(fields: &[(&str, &str)]) -> String {
    let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let present = fields.iter().filter(|(_, value)| !value.is_empty());
    format_lines("", present.map(|(name, value)| format!("{name:<width$}  {value}")))
}

pub(super) fn format_access(access: Option<&wire::GroupAccess>) -> String {
    let Some(access) = access else { return String::new() };
    let grants = access.grants.iter().map(|grant| vec![grant.group.clone(), grant.role.clone(), grant.project.clone()]);
    let full = access.operators.iter().map(|group| vec![group.clone(), "operator (full)".to_owned()]);
    let read_only =
        access.read_only_operators.iter().map(|group| vec![group.clone(), "operator (read-only)".to_owned()]);
    tabulate(&["GROUP", "ROLE", "PROJECT"], grants.chain(full).chain(read_only))
}

/// Prints the result of a test, and returns whether it has passed. `attribute` heads the claims or the entry.
pub(super) fn print_report(output: Output, attribute: &str, report: &wire::LoginReport) -> anyhow::Result<bool> {
    let attributes = report.attributes.iter().map(|it| vec![it.name.clone(), it.values.join(", ")]);
    let rules = report.rules.iter().map(|rule| {
        vec![rule.number.to_string(), if rule.matched { "matches" } else { "no match" }.to_owned(), rule.detail.clone()]
    });
    let roles = report.roles.iter().map(|role| vec![role.role.clone(), role.project.clone(), role.group.clone()]);
    let label = if report.passed { "warning" } else { "problem" };
    let verdict = match (report.passed, report.user.is_empty()) {
        (false, _) => "failed\n",
        (true, false) => "passed\n",
        (true, true) => "passed: the provider works. To test a person, use --login, --token-file or --claims-file\n",
    };
    let sections = [
        tabulate(&[attribute, "VALUE"], attributes),
        tabulate(&["RULE", "RESULT", "DETAIL"], rules),
        format_fields(&[
            ("user", &report.user),
            ("id", &report.user_id),
            ("groups", &report.groups.join(", ")),
            ("operator", &report.operator_role),
        ]),
        tabulate(&["ROLE", "PROJECT", "FROM GROUP"], roles),
        report
            .problems
            .iter()
            .map(|problem| format_fields(&[(label, &problem.cause), ("fix", &problem.fix)]))
            .collect(),
        verdict.to_owned(),
    ];
    print(output, &sections, report)?;
    Ok(report.passed)
}
