//! Inspects and removes the host resources of a cell with real guests, without involving the cell.
//!
//! A process belongs to a guest if it has a file open in that guest's directory; namespaces, links and cgroups are
//! recognised by name. This also finds resources that the cell has leaked.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use crate::process::{has_ended, signal};
use crate::{home, until};

const ENDS_WITHIN: Duration = Duration::from_secs(20);
/// The cgroup hierarchies; the first is for hosts with only the unified one.
const HIERARCHIES: [&str; 5] = ["", "unified", "memory", "cpu", "pids"];

/// One cell's resources on this machine.
#[derive(Clone, Debug)]
pub struct Machine {
    home: PathBuf,
}

impl Machine {
    /// The machine of the cell in `home`.
    pub fn of(home: &Path) -> Machine {
        Machine { home: home.to_path_buf() }
    }

    /// The directory of the only node, or of the first.
    pub fn node(&self) -> PathBuf {
        self.home.join("agents/node-1")
    }

    /// The names of its nodes.
    pub fn nodes(&self) -> BTreeSet<String> {
        names_in(&self.home.join("agents"))
    }

    /// Guests that have files on any node.
    pub fn directories(&self) -> BTreeSet<String> {
        self.nodes().iter().flat_map(|node| self.directories_of(node)).collect()
    }

    /// Guests that have files on this node.
    pub fn directories_of(&self, node: &str) -> BTreeSet<String> {
        names_in(&self.home.join("agents").join(node).join("guests"))
    }

    /// Deleted guests whose files any node retains.
    pub fn retained(&self) -> BTreeSet<String> {
        self.nodes().iter().flat_map(|node| names_in(&self.home.join("agents").join(node).join("retained"))).collect()
    }

    /// The processes of every guest.
    pub fn processes(&self) -> BTreeMap<String, BTreeSet<u32>> {
        let agents = self.home.join("agents");
        let mut found: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
        for pid in names_in(Path::new("/proc")).iter().filter_map(|name| name.parse().ok()) {
            let program = std::fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
            let daemon = program.file_name().is_none_or(|name| name.to_string_lossy().starts_with("mainstay"));
            if daemon || has_ended(pid) {
                continue;
            }
            for descriptor in std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
                let target = std::fs::read_link(descriptor.path()).unwrap_or_default();
                let Ok(inside) = target.strip_prefix(&agents) else { continue };
                let mut parts = inside.components().map(|part| part.as_os_str().to_string_lossy().into_owned());
                if let (Some(_node), Some("guests"), Some(guest)) =
                    (parts.next(), parts.next().as_deref(), parts.next())
                {
                    found.entry(guest).or_default().insert(pid);
                }
            }
        }
        found
    }

    /// The one process of a guest.
    ///
    /// # Panics
    /// If it has none or several.
    #[track_caller]
    pub fn process(&self, guest: &str) -> u32 {
        let all = self.processes().remove(guest).unwrap_or_default();
        assert_eq!(all.len(), 1, "processes of the guest {guest}: {all:?}");
        all.into_iter().next().unwrap_or_default()
    }

    /// The cell's network namespaces.
    pub fn namespaces(&self) -> BTreeSet<String> {
        let Some(tag) = home::tag(&self.home) else { return BTreeSet::new() };
        // Of the first node, and of the other nodes.
        let own = [format!("ms-{tag}-"), format!("msr-{tag}-"), format!("ms-{tag}."), format!("msr-{tag}.")];
        let mut all = names_in(Path::new("/run/netns"));
        all.retain(|name| own.iter().any(|prefix| name.starts_with(prefix)));
        all
    }

    /// The cell's links outside of its namespaces.
    pub fn links(&self) -> BTreeSet<String> {
        let Some(tag) = home::tag(&self.home) else { return BTreeSet::new() };
        let prefix = format!("msh{tag}");
        let mut all = names_in(Path::new("/sys/class/net"));
        all.retain(|name| name.strip_prefix(&prefix).is_some_and(|rest| rest.len() == 8));
        // Link names of the other nodes do not identify the cell, but their peer namespace does.
        let peer = format!(" link-netns ms-{tag}.");
        let links = ip(&["-o", "link"]);
        let beside = links.lines().filter(|line| line.contains(&peer)).filter_map(|line| line.split([':', '@']).nth(1));
        all.extend(beside.map(|name| name.trim().to_owned()));
        all
    }

    /// The cgroups of these guests.
    pub fn groups<'a>(&self, guests: impl IntoIterator<Item = &'a String>) -> Vec<PathBuf> {
        let before: Vec<String> =
            std::iter::once(String::new()).chain(self.nodes().into_iter().map(|node| format!("{node}."))).collect();
        let names = guests.into_iter().flat_map(|guest| before.iter().map(move |before| format!("{before}{guest}")));
        let all = names.flat_map(|name| {
            HIERARCHIES.map(|hierarchy| Path::new("/sys/fs/cgroup").join(hierarchy).join("mainstay").join(&name))
        });
        all.filter(|group| group.exists()).collect()
    }

    /// Describes all leftover guest resources. `servers` lists every server ever created.
    pub fn left(&self, servers: &[String]) -> Vec<String> {
        let mut left: Vec<String> = Vec::new();
        left.extend(self.processes().into_iter().map(|(guest, pids)| format!("processes {pids:?} of {guest}")));
        left.extend(self.directories().into_iter().map(|guest| format!("the directory of {guest}")));
        left.extend(self.namespaces().into_iter().map(|name| format!("the namespace {name}")));
        left.extend(self.links().into_iter().map(|name| format!("the link {name}")));
        left.extend(self.groups(servers).into_iter().map(|group| format!("the cgroup {}", group.display())));
        for node in self.nodes() {
            let scratch = names_in(&self.home.join("agents").join(&node).join("scratch").join(&node));
            left.extend(scratch.into_iter().map(|name| format!("{name} in the scratch directory of {node}")));
        }
        left
    }

    /// Simulates a power loss: kills all guest processes at once, then removes networks and cgroups. Disks and logs
    /// stay. The cell's daemons must have been killed.
    pub fn lose_power(&self) {
        let pids: BTreeSet<u32> = self.processes().into_values().flatten().collect();
        pids.iter().for_each(|pid| signal(*pid, Signal::KILL));
        until("the killed guests' processes end", ENDS_WITHIN, || {
            let alive: Vec<_> = pids.iter().filter(|pid| !has_ended(**pid)).collect();
            if alive.is_empty() { Ok(()) } else { Err(format!("{alive:?}")) }
        });
        for namespace in self.namespaces() {
            // The links of a namespace that is still open would stay, so they are deleted by name.
            for link in ip(&["-n", &namespace, "-br", "link"]).lines().filter_map(|line| line.split([' ', '@']).next())
            {
                if link != "lo" {
                    ip(&["-n", &namespace, "link", "delete", link]);
                }
            }
            ip(&["netns", "delete", &namespace]);
        }
        self.links().iter().for_each(|link| drop(ip(&["link", "delete", link])));
        for group in self.groups(&self.directories()) {
            for vcpu in names_in(&group).into_iter().filter(|name| name.starts_with("vcpu")) {
                let _busy_or_gone = std::fs::remove_dir(group.join(vcpu));
            }
            let _busy_or_gone = std::fs::remove_dir(group);
        }
    }
}

/// The output of `ip`. Failures are ignored, because the object to delete may already be gone.
fn ip(arguments: &[&str]) -> String {
    let output = Command::new("ip").args(arguments).stdin(Stdio::null()).output().expect("`ip` is installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The names in a directory; empty if it does not exist.
fn names_in(dir: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}
