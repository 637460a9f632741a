//! Connects this host to the site's LAN: puts its NIC or bond into a bridge, and moves the host's addresses to that.
//!
//! The host's own network manager does it, from its own files, so the result survives a reboot and looks as if an operator had
//! written it. The NIC stays up throughout.
//!
//! - [`nic`] reads the kernel's state. [`ifupdown`], [`networkd`] and [`netplan`] plan the files, and activate them.
//! - [`change`] applies a plan in the unit `mainstay-lan`, and reverts it unless the host keeps its contact.

pub mod change;
mod ifupdown;
mod netplan;
mod networkd;
pub mod nic;
mod programs;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use self::nic::Nic;

/// The bridge that is created.
pub const BRIDGE: &str = "br-lan";
/// The interface with the host's address.
pub const AUTO: &str = "auto";
/// The first line of what is added to the host's files.
const HEADING: &str = "# Written by `mainstay lan connect`.";

#[derive(Debug, thiserror::Error)]
pub enum LanError {
    #[error(
        "this host does not allow changes of its network. Run `systemctl enable mainstay-lan` on it, or put {0} into a bridge \
         yourself"
    )]
    NotAllowed(String),
    #[error("this host has no interface {0}. Choose one with --interface")]
    NoInterface(String),
    #[error("{nic} is a port of {master}. Choose that with --interface")]
    Enslaved { nic: String, master: String },
    #[error("{0} is not a wired NIC, a bond or a VLAN, so it cannot be bridged. Choose another one with --interface")]
    NotEthernet(String),
    #[error("the device {BRIDGE} exists, and {0} is not its port. Add {0} to it, or remove it")]
    BridgeExists(String),
    #[error("ifupdown cannot create bridges here. Run `apt-get install bridge-utils`")]
    NoBridgeUtils,
    #[error(
        "the firewall's rule `{rule}` would no longer match, since {BRIDGE} replaces {nic}. Add the same rule for {BRIDGE}"
    )]
    FirewallRule { nic: String, rule: String },
    #[error("{reason}. Create the bridge yourself, and repeat this command:\n\n{example}")]
    NotUnderstood { reason: String, example: String },
    #[error("`{command}` has failed: {output}")]
    Program { command: String, output: String },
    #[error("cannot access {path}: {source}")]
    File { path: PathBuf, source: std::io::Error },
    #[error("{0}")]
    NoContact(String),
}

impl LanError {
    fn of_file(path: &Path) -> impl FnOnce(std::io::Error) -> LanError {
        let path = path.to_owned();
        move |source| LanError::File { path, source }
    }
}

/// The program that configures the NIC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Manager {
    Ifupdown,
    Networkd,
    Netplan,
}

impl Manager {
    pub fn name(self) -> &'static str {
        match self {
            Manager::Ifupdown => "ifupdown",
            Manager::Networkd => "systemd-networkd",
            Manager::Netplan => "netplan",
        }
    }
}

/// A file to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChange {
    pub path: PathBuf,
    /// `None`: it is new.
    pub before: Option<String>,
    pub after: String,
}

/// The changes that bridge a NIC.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub nic: Nic,
    pub manager: Manager,
    pub files: Vec<FileChange>,
}

/// The files of a host, whose file system begins at this directory.
struct Files<'a>(&'a Path);

impl Files<'_> {
    fn resolve(&self, path: &Path) -> PathBuf {
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn read(&self, path: impl AsRef<Path>) -> Result<Option<String>, LanError> {
        match std::fs::read_to_string(self.resolve(path.as_ref())) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(LanError::of_file(path.as_ref())(error)),
        }
    }

    /// The regular files in `dir`, by name.
    fn list(&self, dir: impl AsRef<Path>) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.resolve(dir.as_ref())).into_iter().flatten().flatten();
        let files = entries.filter(|entry| entry.path().is_file());
        let mut paths: Vec<PathBuf> = files.map(|entry| dir.as_ref().join(entry.file_name())).collect();
        paths.sort();
        paths
    }

    fn plan_write(&self, path: impl AsRef<Path>, after: String) -> Result<FileChange, LanError> {
        Ok(FileChange { path: path.as_ref().to_owned(), before: self.read(&path)?, after })
    }
}

/// Plans the bridge of a NIC that has none. Changes nothing.
pub fn plan(nic: &Nic) -> Result<Plan, LanError> {
    nic.check_bridgeable()?;
    let files = Files(Path::new("/"));
    let mut plan = match networkd::find_file(&nic.name) {
        Some(file) if netplan::find_id(&file).is_some() => netplan::plan(&files, nic, &file)?,
        Some(file) => networkd::plan(&files, nic, &file)?,
        None => ifupdown::plan(&files, nic)?,
    };
    // It would write the NIC's own configuration again at some boot.
    if plan.files.iter().any(|file| file.path.to_string_lossy().contains("cloud-init"))
        && Path::new("/etc/cloud").exists()
    {
        let text = format!("{HEADING}\nnetwork: {{config: disabled}}\n");
        plan.files.push(files.plan_write("/etc/cloud/cloud.cfg.d/99-mainstay-lan.cfg", text)?);
    }
    check_firewall(&programs::run("nft", &["--stateless", "--terse", "list", "ruleset"])?, &nic.name)?;
    if !change::is_allowed() {
        return Err(LanError::NotAllowed(nic.name.clone()));
    }
    Ok(plan)
}

/// Refuses a rule for the NIC that has no twin for the bridge. Without it the host might accept too much, or nothing.
fn check_firewall(ruleset: &str, nic: &str) -> Result<(), LanError> {
    let quoted = format!("\"{nic}\"");
    let bridge = format!("\"{BRIDGE}\"");
    let rules: Vec<&str> = ruleset.lines().map(str::trim).collect();
    // A hook of the device itself, as in the family netdev, still sees its frames.
    let lacks_twin = |rule: &&&str| {
        let is_of_nic = rule.contains(&quoted) && !rule.contains(&bridge) && !rule.contains(" hook ");
        is_of_nic && !rules.contains(&rule.replace(&quoted, &bridge).as_str())
    };
    match rules.iter().find(lacks_twin) {
        Some(rule) => Err(LanError::FirewallRule { nic: nic.to_owned(), rule: (*rule).to_owned() }),
        None => Ok(()),
    }
}
