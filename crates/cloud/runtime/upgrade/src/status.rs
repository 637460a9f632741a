//! All processes that the cell knows, with their releases. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use members::Member;
use names::Listing;
use pki::Role;
use placement::Node;
use proto::release::Format;
use store::{DecodeError, Reader, Record};

use crate::record::{ProcessRelease, incarnation, removed};

/// A process of the cell, connected or not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// The release that it runs or ran last; empty: unknown.
    pub release: String,
    /// The newest format level that it supports; `None`: unknown, which counts as old.
    pub format: Option<Format>,
    /// The oldest level that it accepts of peers; `None`: it is offline.
    pub enforced_format: Option<Format>,
}

impl Process {
    /// Whether it has a session.
    pub fn is_connected(&self) -> bool {
        self.enforced_format.is_some()
    }

    fn is_old(&self) -> bool {
        self.format.is_none_or(|format| format < Format::CURRENT)
    }
}

/// The progress of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The format level of the cell.
    pub format: Format,
    /// All processes, by `ROLE/NAME`.
    pub processes: BTreeMap<String, Process>,
}

impl Status {
    /// Combines the records with the directory's `listings`.
    pub fn read(reader: &Reader<'_>, listings: &[Arc<Listing>]) -> Result<Status, DecodeError> {
        let (format, _) = store_format::mark::level(reader);
        let mut processes = recorded(reader)?;
        for listing in listings {
            let is_connected = matches!(listing.status, names::Status::Alive | names::Status::Suspected { .. });
            // The store knows every process. The listing of a removed one lingers.
            if !is_connected && !processes.contains_key(&listing.identity.to_string()) {
                continue;
            }
            let listed = Process {
                release: listing.release.clone(),
                format: Some(Format::new(listing.speaks.most)),
                enforced_format: is_connected.then(|| Format::new(listing.speaks.least)),
            };
            let process = processes.entry(listing.identity.to_string()).or_insert_with(|| listed.clone());
            // Of two sources about an offline process, the older release counts.
            if is_connected || listed.is_old() {
                *process = listed;
            }
        }
        for identity in removed(reader)? {
            processes.remove(&identity);
        }
        Ok(Status { format, processes })
    }

    /// The reasons why the upgrade cannot be finished, by process. Those in `ignore` are no reason, unless they run an old
    /// release now.
    pub fn blockers(&self, ignore: &[String]) -> Vec<String> {
        if self.format >= Format::CURRENT {
            return Vec::new();
        }
        let old = self.processes.iter().filter(|(_, process)| process.is_old());
        let blockers = old.filter_map(|(identity, process)| match (process.is_connected(), process.release.as_str()) {
            (true, release) => Some(format!("{identity} runs release {release}")),
            (false, _) if ignore.iter().any(|name| matches(identity, name)) => None,
            (false, "") => Some(format!("{identity} is offline, and its release is not recorded")),
            (false, release) => Some(format!("{identity} is offline, and last ran release {release}")),
        });
        blockers.collect()
    }

    /// The first of `names` that matches no process.
    pub fn first_unknown<'a>(&self, names: &'a [String]) -> Option<&'a String> {
        names.iter().find(|name| !self.processes.keys().any(|identity| matches(identity, name)))
    }

    /// The operator's next step. Control processes are upgraded before nodes.
    pub fn next_step(&self) -> String {
        let old = self.processes.iter().filter(|(_, process)| process.is_old());
        let next = old.min_by_key(|(identity, process)| (!process.is_connected(), identity.starts_with("agent/")));
        let version = proto::release::VERSION;
        match next {
            None if self.format >= Format::CURRENT => "none: the upgrade is finished".to_owned(),
            None => "run `mainstay upgrade finish`. Rollback is possible only until then".to_owned(),
            Some((identity, _)) if self.format >= Format::CURRENT => {
                format!(
                    "install release {version} on the host of {identity}, or remove it: the cell refuses its release"
                )
            }
            Some((identity, process)) if process.is_connected() => {
                format!("install release {version} on the host of {identity}")
            }
            Some((identity, _)) => format!(
                "start {identity} with release {version}. If it will not return, remove it, or run `mainstay upgrade finish \
                 --ignore {identity}`"
            ),
        }
    }
}

/// Whether `name`, as an operator wrote it, is `identity` or its name without the role.
fn matches(identity: &str, name: &str) -> bool {
    identity == name || identity.split_once('/').is_some_and(|(_, own)| own == name)
}

/// Members, nodes and control processes as the store knows them.
fn recorded(reader: &Reader<'_>) -> Result<BTreeMap<String, Process>, DecodeError> {
    let mut processes = BTreeMap::new();
    let offline = |release, format| Process { release, format: Some(format), enforced_format: None };
    for member in reader.all::<Member>() {
        processes.insert(member?.0.id(), Process::default());
    }
    for node in reader.all::<Node>() {
        let (node, _) = node?;
        if !node.is_retired() {
            let format = node_spec::commands::format_in(&node.facts);
            processes.insert(Member::id_of(Role::Agent, &node.name), offline(node.release, format));
        }
    }
    for record in reader.all::<ProcessRelease>() {
        let (record, _) = record?;
        let is_current = record.incarnation == incarnation(reader, &record.identity)?;
        let process = if is_current { offline(record.release, record.format) } else { Process::default() };
        processes.insert(record.identity, process);
    }
    Ok(processes)
}
