//! The commands that do not work through the API's address, with their reasons.

use anyhow::bail;
use daemon::home::{self, Home};

use super::args::ClientArgs;
use super::client::Cell;
use super::client::choice::Choice;

/// Commands by their first words, and why they must run on a host.
const REASONS: &[(&[&str], &str)] = &[
    (&["keys", "quorum", "bus"], "it handles the cell's keys"),
    (&["token create", "node approve", "host add"], "it admits a host, which receives keys of the cell"),
    (&["backup", "restore", "recover", "store"], "it copies the cell's keys or secrets"),
    (&["upgrade finish", "host remove"], "it needs the key of etcd's administrator"),
    (&["host show"], "the saved settings of a host can contain passwords"),
    (&["monitoring add"], "it needs the cell's internal CA"),
    (&["console login"], "it is the emergency login. Open the cell's address in a browser, and log in as yourself"),
    (&["lan"], "it changes the hosts' networks, and must reach each of them directly"),
    (
        &["storage setup", "storage status", "storage add-disk", "storage replace-disk", "storage remove-disk"],
        "it needs the key of Ceph's administrator",
    ),
    (&["storage wipe"], "only a command on a disk's own host may wipe it"),
    (&["host reboot"], "it continues as a service of that host"),
    (&["shutdown"], "it powers off the hosts that serve the API"),
    (&["clock", "node check", "node devices"], "it examines the machine that it runs on"),
    (
        &[
            "host setup",
            "host join",
            "host save",
            "host set-address",
            "up",
            "down",
            "init",
            "join",
            "dev",
            "serve",
            "agent",
        ],
        "it manages the files and processes of the machine that it runs on",
    ),
];

/// The refusal for `command`, such as `keys rotate`. `None`: it works remotely.
pub fn explain(command: &str) -> Option<String> {
    let matches = |start: &&str| format!("{command} ").starts_with(&format!("{start} "));
    // The option was probably meant for the source, and `plan` runs anywhere.
    if matches(&"import") {
        let fix = "select the source cloud with --source NAME and --source-region NAME";
        return Some(format!("{fix}. Except for `plan`, `mainstay import` must run on a host of the cell"));
    }
    let (_, reason) = REASONS.iter().find(|(commands, _)| commands.iter().any(matches))?;
    Some(format!("`mainstay {command}` must run on a host of the cell, as the owner of its home: {reason}"))
}

/// Fails, before any login, if a remote cell is selected for `command`.
pub fn refuse_remote(args: &ClientArgs, command: &str) -> anyhow::Result<()> {
    match Choice::resolve(args)? {
        Choice::Home(_) => Ok(()),
        Choice::Remote(_) => bail!("{}", explain(command).expect("the table has each caller's command")),
    }
}

/// The home for `command`.
pub fn open_home(args: &ClientArgs, command: &str) -> anyhow::Result<Home> {
    refuse_remote(args, command)?;
    Home::open(&home::which(args.home.as_deref())?)
}

/// The same as a cell.
pub fn open_cell(args: &ClientArgs, command: &str) -> anyhow::Result<Cell> {
    Ok(Cell::from(&open_home(args, command)?))
}
