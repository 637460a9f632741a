//! Parses the command line, and accepts the habits that people bring from other tools: options before the command,
//! synonyms of verbs, and plurals. A command of the `openstack` client is answered with a pointer to it.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;

use anyhow::Context;
use clap::error::ErrorKind;
use clap::{Command, FromArgMatches};

use super::args::{self, Args, RemoteArgs};
use super::{help, host_only, stdout};

/// Names of subcommands that stand for each other, unless a command has both.
const SYNONYMS: &[&[&str]] = &[
    &["list", "ls"],
    &["show", "get", "describe", "info"],
    &["remove", "rm", "delete"],
    &["host", "hosts"],
    &["node", "nodes"],
    &["image", "images"],
    &["keys", "key"],
    &["token", "tokens"],
    &["events", "event"],
    &["operation", "operations"],
    &["reservation", "reservations"],
    &["undo", "undelete"],
    &["bin", "recycle-bin", "trash"],
    &["project", "tenant"],
];

/// The first words of commands of the `openstack` client.
const OPENSTACK_COMMANDS: &str = "address, aggregate, allocation, application, availability, catalog, compute, \
    console log, console url, credential, domain, ec2, endpoint, extension, flavor, floating, group, hypervisor, \
    image create, image delete, image import, image member, image metadef, image remove, image save, image set, \
    image show, image stage, image task, image unset, ip, keypair, limit, limits, loadbalancer, network, port, \
    project cleanup, project create, project delete, project list, project set, \
    quota, region, registered, resource, role, router, secret, security, server, service, stack, subnet, token issue, \
    trait, trust, usage list, usage show, user, volume";

/// Other names of OpenStack's resources.
const OPENSTACK_SYNONYMS: &[(&str, &str)] = &[
    ("vm", "server"),
    ("instance", "server"),
    ("guest", "server"),
    ("snapshot", "volume snapshot"),
    ("floating-ip", "floating ip"),
    ("security-group", "security group"),
    ("load-balancer", "loadbalancer"),
    ("lb", "loadbalancer"),
];

/// Parses the arguments of this process. Exits after printing help or a usage error.
pub fn parse() -> anyhow::Result<Args> {
    let given: Vec<OsString> = std::env::args_os().collect();
    let mut words = given.clone();
    let args = parse_words(&mut words).unwrap_or_else(|error| error.exit());
    let is_daemon = matches!(args.command, args::Command::Dev(_) | args::Command::Serve(_) | args::Command::Agent(_));
    if is_daemon && words != given {
        // `mainstay down` recognizes a daemon by the first argument of its process.
        let error = std::process::Command::new(std::env::current_exe()?).args(&words[1..]).exec();
        return Err(error).context("cannot run this program again: write the options after the command");
    }
    Ok(args)
}

/// The command line with its help and synonyms.
pub fn build_command() -> Command {
    add_synonyms(help::build_command())
}

fn add_synonyms(command: Command) -> Command {
    let names = command.get_subcommands().flat_map(|child| child.get_all_aliases().chain([child.get_name()]));
    let mut taken: Vec<String> = names.map(str::to_owned).collect();
    command.mut_subcommands(|mut child| {
        let synonyms = SYNONYMS.iter().copied().find(|names| names.contains(&child.get_name())).unwrap_or_default();
        for &synonym in synonyms {
            if !taken.iter().any(|name| name == synonym) {
                taken.push(synonym.to_owned());
                child = child.alias(synonym);
            }
        }
        add_synonyms(child)
    })
}

/// Reorders `words` only if they are invalid as given, so that no valid line changes its meaning.
fn parse_words(words: &mut Vec<OsString>) -> Result<Args, clap::Error> {
    let given = words.clone();
    let mut matches = build_command().try_get_matches_from(words.clone());
    if matches.as_ref().is_err_and(|error| error.kind() == ErrorKind::UnknownArgument) {
        let split = SplitLine::of(words);
        // Without a command, the line is a request for help or an error, which the options would only obscure.
        let options = if split.path.len() > 1 { split.options } else { Vec::new() };
        *words = [split.path, options, split.rest].concat();
        matches = build_command().try_get_matches_from(words.clone());
    }
    let is_help = matches.as_ref().is_err_and(|error| !error.use_stderr());
    if !is_help && let Some(refusal) = refuse_remote_cell(&given) {
        return Err(refusal);
    }
    match matches {
        Ok(matches) => Args::from_arg_matches(&matches),
        Err(error) if error.use_stderr() => Err(refer_to_openstack(&given).unwrap_or(error)),
        Err(help) => Err(help),
    }
}

/// A command line in three parts.
struct SplitLine {
    /// The program, its command and the subcommands.
    path: Vec<OsString>,
    /// The common options before and between those.
    options: Vec<OsString>,
    rest: Vec<OsString>,
    /// The documented names of the command and the subcommands.
    names: Vec<String>,
}

impl SplitLine {
    fn of(words: &[OsString]) -> SplitLine {
        let root = build_command();
        let mut command = &root;
        let mut words = words.iter().cloned().peekable();
        let mut path = Vec::from_iter(words.next());
        let mut options = Vec::new();
        let mut names = Vec::new();
        while let Some(word) = words.peek() {
            if let Some(child) = command.find_subcommand(word) {
                command = child;
                names.push(child.get_name().to_owned());
                path.extend(words.next());
            } else if let Some(length) = measure_common_option(&word.to_string_lossy()) {
                options.extend(words.by_ref().take(length));
            } else {
                break;
            }
        }
        SplitLine { path, options, rest: words.collect(), names }
    }
}

/// The number of words of the common option that begins with `word`, if it is one.
pub fn measure_common_option(word: &str) -> Option<usize> {
    if ["--home", "--output", "--unlock-key", "-o"].contains(&word) || RemoteArgs::FLAGS.contains(&word) {
        return Some(2);
    }
    let has_value = ["--home=", "--output=", "--unlock-key=", "-o"].iter().any(|prefix| word.starts_with(prefix));
    (has_value || is_remote_option(word) || word == "--json").then_some(1)
}

fn is_remote_option(word: &str) -> bool {
    RemoteArgs::FLAGS.contains(&word.split_once('=').map_or(word, |(flag, _)| flag))
}

/// An error with the reason, if the words name a remote cell for a command that must run on a host.
fn refuse_remote_cell(words: &[OsString]) -> Option<clap::Error> {
    if !words.iter().any(|word| is_remote_option(&word.to_string_lossy())) {
        return None;
    }
    let message = host_only::explain(&SplitLine::of(words).names.join(" "))?;
    Some(clap::Error::raw(ErrorKind::ArgumentConflict, message + "\n"))
}

/// An error that names the `openstack` command, if the words are one.
fn refer_to_openstack(words: &[OsString]) -> Option<clap::Error> {
    let mut remaining = words.iter().skip(1).map(|word| word.to_string_lossy());
    let mut own_words = Vec::new();
    while let Some(word) = remaining.next() {
        match measure_common_option(&word) {
            Some(length) => remaining.by_ref().take(length - 1).for_each(drop),
            None => own_words.push(stdout::quote(&word)),
        }
    }
    let (noun, rest) = own_words.split_first()?;
    let line = [noun.as_str(), noun.trim_end_matches('s')].into_iter().find_map(|noun| {
        let noun = OPENSTACK_SYNONYMS.iter().find(|(other, _)| *other == noun).map_or(noun, |(_, name)| *name);
        let line = format!("{noun} {} ", rest.join(" "));
        OPENSTACK_COMMANDS.split(", ").any(|start| line.starts_with(&format!("{start} "))).then_some(line)
    })?;
    let named = words.windows(2).find(|pair| pair[0] == "--home").map(|pair| pair[1].clone());
    let named = named.or_else(|| std::env::var_os("MAINSTAY_HOME")).map(std::path::PathBuf::from);
    let home = daemon::home::which(named.as_deref()).unwrap_or_else(|_| daemon::home::INSTALLED.into());
    let message = format!(
        "this is a command of the OpenStack client (package python3-openstackclient):\n\n  . {}\n  openstack {}\n\n\
         `mainstay` operates the cell itself: see `mainstay --help`.\n",
        stdout::quote(&home.join("openrc").to_string_lossy()),
        line.trim_end()
    );
    Some(clap::Error::raw(ErrorKind::InvalidSubcommand, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<String, String> {
        let mut words = ["mainstay"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
        parse_words(&mut words).map(|args| format!("{args:?}")).map_err(|error| error.to_string())
    }

    #[test]
    fn habitual_spellings_equal_the_documented_ones() {
        for (habit, documented) in [
            ("--home node --json node list", "node list --home node --json"),
            ("--home=h -ojson status --wait", "status --wait 5m --home h --json"),
            ("--unlock-key k -o json keys list", "keys list --json --unlock-key k"),
            ("--home a status --home b", "status --home b"),
            ("--home h quorum etcdctl get --json", "quorum etcdctl --home h get --json"),
            ("quorum --home h users", "quorum users --home h"),
            ("--json version", "version --json"),
            ("--os-cloud=a --os-region-name b host ls", "host list --os-cloud a --os-region-name b"),
            ("nodes ls", "node list"),
            ("node describe n1", "node show n1"),
            ("node cordon n1", "node disable n1"),
            ("config show", "config get"),
            ("config ls", "config list"),
        ] {
            assert_eq!(parse_line(habit), Ok(parse_line(documented).unwrap()), "{habit}");
        }
    }

    #[test]
    fn openstack_commands_point_to_that_client() {
        for (line, suggestion) in [
            ("server list", "server list"),
            ("--home h --json volumes list", "volume list"),
            ("vm show a;b --json", "server show 'a;b'"),
            ("image create --file a b", "image create --file a b"),
            ("console log show web", "console log show web"),
            ("network --help", "network --help"),
        ] {
            let error = parse_line(line).unwrap_err();
            assert!(error.contains(&format!("  openstack {suggestion}\n")), "{error}");
        }
        for (line, hint) in [("--json statsu", "'status'"), ("image ad", "'add'"), ("--home h --help", "Get started")] {
            let error = parse_line(line).unwrap_err();
            assert!(error.contains(hint), "{error}");
        }
    }

    #[test]
    fn every_command_is_remote_or_has_a_reason() {
        let mut root = build_command();
        root.build();
        let mut pending = vec![(String::new(), &root)];
        let mut without_cell = Vec::new();
        while let Some((path, command)) = pending.pop() {
            if let Some(reason) = host_only::explain(path.trim()) {
                assert!(parse_line(&format!("--os-cloud prod{path}")).unwrap_err().contains(&reason), "{path}");
                continue;
            }
            let is_remote = command.get_arguments().any(|argument| argument.get_id() == "cell_url");
            if !is_remote && !command.is_subcommand_required_set() {
                without_cell.push(path.trim().to_owned());
            }
            let children = command.get_subcommands().filter(|child| child.get_name() != "help" && !child.is_hide_set());
            pending.extend(children.map(|child| (format!("{path} {}", child.get_name()), child)));
        }
        without_cell.sort();
        assert_eq!(without_cell, ["completion", "replay", "version"]);
    }
}
