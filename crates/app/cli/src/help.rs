//! The groups and examples of `--help`, which the man pages and the reference share, and `mainstay version`.

mod examples;

use std::fmt::Write as _;

use clap::{Command, CommandFactory};
use daemon::process::RELEASE;
use proto::release::Format;

use super::args::{Args, Output};
use super::stdout;

pub use examples::find_examples;

/// Commands that are listed under one heading.
pub struct Group {
    pub title: &'static str,
    names: &'static [&'static str],
}

/// Every visible command is in one group.
pub const GROUPS: &[Group] = &[
    Group {
        title: "Get started",
        names: &["up", "down", "host", "lan", "image", "import", "console", "login", "logout"],
    },
    Group { title: "Manage access", names: &["sso", "ldap", "operator", "service"] },
    Group { title: "Monitor", names: &["status", "top", "operation", "events", "usage", "monitoring"] },
    Group {
        title: "Maintain",
        names: &["node", "storage", "config", "keys", "upgrade", "backup", "restore", "recover", "shutdown", "clock"],
    },
    Group { title: "Undo mistakes", names: &["undo", "bin", "project", "server"] },
    Group { title: "Plan capacity", names: &["what-if", "rebalance", "reservation", "sched"] },
    Group {
        title: "Troubleshoot",
        names: &["why", "why-not", "explain", "trace", "audit", "names", "bundle", "replay"],
    },
    Group {
        title: "Assemble a cell manually",
        names: &["init", "token", "join", "serve", "agent", "dev", "quorum", "store", "bus"],
    },
    Group { title: "This program", names: &["version", "completion"] },
];

/// The notes that end the list of commands.
pub const NOTES: &str = "--home DIR or --os-cloud NAME selects a cell, and --json prints JSON; they may precede the command.\n\
    `mainstay COMMAND --help` has options and more examples.\n\
    Servers, volumes, networks and projects are managed with `openstack` or the web console.";

impl Group {
    /// Its commands, in the order of the list.
    pub fn find_commands<'a>(&self, root: &'a Command) -> Vec<&'a Command> {
        self.names.iter().filter_map(|name| root.find_subcommand(name)).collect()
    }
}

/// The first clause of a command's description.
pub fn summarize(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    about.split(['.', ';', ':']).next().unwrap_or_default().to_owned()
}

/// The command line, with groups and examples in its help.
pub fn build_command() -> Command {
    let root = Args::command();
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    // clap has one heading for all subcommands, so the template lists them itself.
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for group in GROUPS {
        let _infallible = writeln!(template, "\n{header}{}:{header:#}", group.title);
        for command in group.find_commands(&root) {
            let _infallible =
                writeln!(template, "  {literal}{:<12}{literal:#} {}", command.get_name(), summarize(command));
        }
    }
    let _infallible = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}\n\n{NOTES}");
    add_examples(root.help_template(template), "mainstay")
}

fn add_examples(mut command: Command, path: &str) -> Command {
    let examples = find_examples(path);
    if !examples.is_empty() {
        let header = *command.get_styles().get_header();
        let mut text = format!("{header}Examples:{header:#}");
        for example in examples {
            let _infallible = write!(text, "\n  # {}\n  mainstay {}", example.purpose, example.line);
        }
        command = command.after_help(text);
    }
    command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        add_examples(child, &path)
    })
}

/// `mainstay version`.
pub fn print_version(output: Output) -> anyhow::Result<()> {
    let value = serde_json::json!({ "release": RELEASE, "newest_format": Format::CURRENT.number() });
    stdout::print(output, &format!("mainstay {RELEASE}\n"), &value)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let root = Args::command();
        let visible = || root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut names: Vec<_> = visible().map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|group| group.names).copied().collect();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, names);
        for summary in visible().map(summarize) {
            assert!((10..=85).contains(&summary.len()), "a summary fits on one line: {summary}");
        }
    }

    #[test]
    fn every_example_parses_and_is_in_its_help() {
        let mut root = build_command();
        for example in examples::EXAMPLES {
            let line = format!("mainstay {}", example.line);
            let words: Vec<_> = line.split(' ').collect();
            Args::try_parse_from(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
            let help = root.find_subcommand_mut(words[1]).unwrap().render_long_help().to_string();
            assert!(help.contains(&format!("# {}\n  {line}\n", example.purpose)), "{help}");
        }
        let help = root.render_help().to_string();
        assert!(help.contains("\nMonitor:\n  status "), "{help}");
        assert_eq!(help.matches("\n  mainstay ").count(), 5, "{help}");
    }
}
