//! The manual's reference pages, generated from their sources: the command line, the routes, the package's systemd
//! units, and the tables of configuration keys, events, metrics and image properties.

mod api;
mod ports;
mod properties;
mod server_states;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::Context;
use clap::CommandFactory;

use super::args::Args;
use super::help::{GROUPS, find_examples};

/// Options common to all operator commands, which the page documents once.
const COMMON: [&str; 8] = ["help", "home", "json", "output", "unlock_key", "os_cloud", "os_region_name", "cell_url"];
const NOTE: &str = "<!-- Made by `cargo xtask docs`. -->\n\n";

/// Writes the pages into a directory.
pub fn write(to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to).with_context(|| format!("cannot create {}", to.display()))?;
    for (name, text) in pages() {
        let file = to.join(name);
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}

fn pages() -> [(&'static str, String); 9] {
    [
        ("api.md", api::page()),
        ("commands.md", commands()),
        ("configuration.md", configuration()),
        ("events.md", events()),
        ("mainstay.ufw", ports::ufw_profiles()),
        ("metrics.md", metrics()),
        ("ports.md", ports::page()),
        ("properties.md", properties::page()),
        ("server-states.md", server_states::page()),
    ]
}

fn commands() -> String {
    let mut page = format!(
        "# Commands\n\n{NOTE}`--home` names the cell's home directory, also as `MAINSTAY_HOME`. Commands that ask a running cell find \
         it by themselves, and print JSON with `--json` or `-o json`. `--unlock-key` names the file that opens the cell's keys. \
         `--os-cloud`, `--os-region-name` and `--cell-url` [select a remote cell](../operator/operators.md#select-a-cell).\n"
    );
    let mut all = Args::command();
    all.build();
    for group in GROUPS {
        let _infallible = write!(page, "\n## {}\n", group.title);
        for command in group.find_commands(&all) {
            describe(&mut page, "mainstay", command, &mut BTreeMap::new());
        }
    }
    page
}

/// `shown` has the latest row of each option, among the subcommands of one top-level command.
fn describe(page: &mut String, before: &str, command: &clap::Command, shown: &mut BTreeMap<String, String>) {
    let name = format!("{before} {}", command.get_name());
    let about = command.get_long_about().or_else(|| command.get_about()).map(ToString::to_string).unwrap_or_default();
    let parts: Vec<_> =
        command.get_subcommands().filter(|part| part.get_name() != "help" && !part.is_hide_set()).collect();
    let positional: String =
        command.get_positionals().filter(|it| !it.is_hide_set()).map(|arg| format!(" {arg}")).collect();
    let is_top_level = before == "mainstay";
    if is_top_level || parts.is_empty() || command.get_arguments().any(|arg| !is_common(arg)) {
        let _infallible = write!(page, "\n### {name}{positional}\n\n{}\n", sentence(&about));
        describe_options(page, command, shown);
    }
    let examples = find_examples(&name);
    if is_top_level && !examples.is_empty() {
        let lines: Vec<_> = examples.iter().map(|it| format!("mainstay {}  # {}", it.line, it.purpose)).collect();
        let _infallible = write!(page, "\n```sh\n{}\n```\n", lines.join("\n"));
    }
    parts.into_iter().for_each(|part| describe(page, &name, part, shown));
}

/// Writes a table of the options, and only the names of those that a previous subcommand has explained.
fn describe_options(page: &mut String, command: &clap::Command, shown: &mut BTreeMap<String, String>) {
    let mut rows = String::new();
    let mut repeated = Vec::new();
    for arg in command.get_arguments().filter(|arg| !is_common(arg)) {
        let name = arg.get_long().map_or_else(|| arg.to_string(), |long| format!("--{long}"));
        let row = row(arg);
        if shown.insert(name.clone(), row.clone()).as_ref() != Some(&row) {
            rows.push_str(&row);
        } else if !arg.is_positional() {
            repeated.push(format!("`{name}`"));
        }
    }
    if !rows.is_empty() {
        let _infallible = write!(page, "\n| option | |\n| --- | --- |\n{rows}");
    }
    if !repeated.is_empty() {
        let _infallible = write!(page, "\nAs above: {}.\n", repeated.join(", "));
    }
}

fn is_common(arg: &clap::Arg) -> bool {
    arg.is_hide_set() || COMMON.contains(&arg.get_id().as_str())
}

fn row(arg: &clap::Arg) -> String {
    let mut text = help(arg);
    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if arg.get_action().takes_values() && !defaults.join("").is_empty() {
        let _infallible = write!(text, " Default: `{}`.", defaults.join("`, `"));
    }
    if let Some(variable) = arg.get_env() {
        let _infallible = write!(text, " Also as `{}`.", variable.to_string_lossy());
    }
    format!("| `{}` | {} |\n", escaped(&arg.to_string()), escaped(&text))
}

fn help(arg: &clap::Arg) -> String {
    sentence(&arg.get_long_help().or_else(|| arg.get_help()).map(ToString::to_string).unwrap_or_default())
}

/// Help texts end without a full stop.
fn sentence(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.is_empty() || text.ends_with(['.', ']']) { text } else { text + "." }
}

fn escaped(text: &str) -> String {
    text.replace('|', "\\|")
}

fn configuration() -> String {
    let mut page = format!(
        "# Configuration\n\n{NOTE}`mainstay config set KEY VALUE` changes the running cell, without restarts. A value may be set for the \
         whole cell, a zone, a role or a node, as the last column says; the most specific one applies.\n\n\
         | key | default | allowed | for | |\n| --- | --- | --- | --- | --- |\n"
    );
    for spec in config::keys::TABLE {
        let levels: Vec<_> = spec.levels.iter().map(|level| format!("{level:?}").to_lowercase()).collect();
        let default = match spec.kind.write(&spec.default()) {
            none if none.is_empty() => String::new(),
            value => format!("`{value}`"),
        };
        let (allowed, doc) = (escaped(&spec.kind.allowed()), escaped(spec.doc.trim()));
        let _infallible = writeln!(
            page,
            "| `{}` | {default} | {allowed} | {} | {doc} |",
            config::keys::display_name(spec.name),
            levels.join(", ")
        );
    }
    page
}

fn events() -> String {
    let mut page = format!(
        "# Types of events\n\n{NOTE}[events.md](../operator/events.md) says how to receive events, and what they look like. `data` has these \
         members; one that the resource lacks is null.\n\n| type | when | `data` |\n| --- | --- | --- |\n"
    );
    for records::events::EventType { name, when, data } in records::events::types() {
        let _infallible = writeln!(page, "| `{name}` | {when} | {} |", data.join(", "));
    }
    page
}

fn metrics() -> String {
    let mut page = format!(
        "# Metrics\n\n{NOTE}Each process serves its metrics to Prometheus on loopback, at the [address](ports.md) of its \
         `--metrics-listen`, which `mainstay status` shows, and [over TLS](../operator/monitoring.md) to a central one. Coordinators also \
         report the whole cell, so aggregate those metrics with `max`.\n\n| metric | kind | labels | |\n| --- | --- | --- | --- |\n"
    );
    for metric in telemetry::metrics::table::TABLE {
        let (kind, labels, help) = (metric.kind.type_name(), metric.labels.join(", "), escaped(metric.help()));
        let _infallible = writeln!(page, "| `{}` | {kind} | {labels} | {help} |", metric.name);
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_pages_are_current() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference");
        for (name, text) in pages() {
            let on_disk = std::fs::read_to_string(dir.join(name)).unwrap_or_default();
            assert!(on_disk == text, "docs/reference/{name} is stale: run `cargo xtask docs`");
        }
    }
}
