//! The commands that the console may run as root, and their command lines. Pure.

use proto::operator::v1::HostTask;

pub(super) const REBOOT: &str = "host reboot";
const STATUS: &str = "storage status";
/// The value that sets a flag. Others are refused, since `false` must not share a LAN with all projects.
const SET: &str = "1";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Plan,
    Execute,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the console cannot run `mainstay {0:.64}`: run it on a control host")]
    Command(String),
    #[error("the console cannot pass the option {0:.64}: run the command on a control host")]
    Option(String),
}

/// A command, and the names of what a request may set. None of them names a file or a program.
struct PermittedCommand {
    words: &'static str,
    options: &'static [&'static str],
    flags: &'static [&'static str],
    argument: Option<&'static str>,
}

const PERMITTED: [PermittedCommand; 6] = [
    PermittedCommand {
        words: "lan connect",
        options: &["range", "vlan", "subnet", "gateway", "dns", "interface"],
        flags: &["dhcp", "share"],
        argument: None,
    },
    PermittedCommand { words: "storage setup", options: &["disk", "network"], flags: &[], argument: None },
    PermittedCommand { words: "storage add-disk", options: &[], flags: &[], argument: Some("disk") },
    PermittedCommand { words: "storage replace-disk", options: &["with"], flags: &[], argument: Some("old") },
    PermittedCommand { words: STATUS, options: &[], flags: &[], argument: None },
    PermittedCommand { words: REBOOT, options: &[], flags: &["all"], argument: None },
];

/// Whether the command changes nothing. Its "plan" is its result, as JSON.
pub(super) fn is_query(task: &HostTask) -> bool {
    task.command == STATUS
}

/// The arguments of this program for `task`. An option with an empty value is omitted.
pub(super) fn list_arguments(task: &HostTask, mode: Mode) -> Result<Vec<String>, Refusal> {
    let permitted = PERMITTED.iter().find(|it| it.words == task.command && (mode == Mode::Plan || !is_query(task)));
    let permitted = permitted.ok_or_else(|| Refusal::Command(task.command.clone()))?;
    let mut arguments: Vec<String> = permitted.words.split(' ').map(str::to_owned).collect();
    arguments.push(String::from(match mode {
        Mode::Plan if is_query(task) => "--json",
        Mode::Plan => "--plan",
        Mode::Execute => "--yes",
    }));
    let mut positional = Vec::new();
    // These forms keep a value from becoming an option.
    for (name, value) in task.options.iter().filter(|(_, value)| !value.is_empty()) {
        if permitted.options.contains(&name.as_str()) {
            arguments.push(format!("--{name}={value}"));
        } else if permitted.flags.contains(&name.as_str()) && value == SET {
            arguments.push(format!("--{name}"));
        } else if permitted.argument == Some(name.as_str()) {
            positional = vec!["--".to_owned(), value.clone()];
        } else {
            return Err(Refusal::Option(name.clone()));
        }
    }
    Ok([arguments, positional].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(command: &str, options: &[(&str, &str)], mode: Mode) -> Result<Vec<String>, Refusal> {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        list_arguments(&HostTask { command: command.to_owned(), options }, mode)
    }

    #[test]
    fn values_never_become_options() {
        let built = build("storage replace-disk", &[("old", "--yes"), ("with", "c1:x --yes")], Mode::Plan);
        assert_eq!(built.unwrap(), ["storage", "replace-disk", "--plan", "--with=c1:x --yes", "--", "--yes"]);
        let built = build("lan connect", &[("dhcp", "1"), ("range", "")], Mode::Execute);
        assert_eq!(built.unwrap(), ["lan", "connect", "--yes", "--dhcp"]);
    }

    #[test]
    fn other_commands_and_options_are_refused() {
        for command in ["storage wipe", "backup setup", "storage setup --yes", STATUS, ""] {
            assert_eq!(build(command, &[], Mode::Execute), Err(Refusal::Command(command.to_owned())));
        }
        for option in ["yes", "home", "unlock-key", "disk=x --yes"] {
            assert_eq!(build("storage setup", &[(option, "1")], Mode::Plan), Err(Refusal::Option(option.to_owned())));
        }
        for value in ["false", "0", "no"] {
            assert_eq!(build("lan connect", &[("share", value)], Mode::Plan), Err(Refusal::Option("share".to_owned())));
        }
    }
}
