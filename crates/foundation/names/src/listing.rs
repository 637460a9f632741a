//! One process, as the cell knows it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use pki::{Identity, Role};
use proto::release::Format;
use rpc::Target;
use world::Wall;

/// The directory entry of one process. Its role and name are those of its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// Its identity.
    pub identity: Identity,
    /// Distinguishes processes with one name: each number is one above the last known one.
    pub session: u64,
    /// Its roles: its own, or the parts of a role that includes them all.
    pub roles: BTreeSet<Role>,
    /// Its addresses, by kind: [`Listing::RPC`] and others that it offers.
    pub endpoints: BTreeMap<String, String>,
    /// The availability zone that it is in; empty: none.
    pub zone: String,
    /// The machine that it runs on. Several agents may share one.
    pub machine: String,
    /// The release that it runs.
    pub release: String,
    /// The format levels that it accepts of its peers.
    pub speaks: FormatRange,
    /// How much of its capacity is in use, in thousandths; coarse, so that it changes seldom.
    pub load: u32,
    /// Whether it accepts new calls: not while it starts, and not when it is about to leave.
    pub serving: bool,
    /// The revision of the configuration that it runs.
    pub config: u64,
    /// Whether it is alive.
    pub status: Status,
}

/// A range of format levels, both ends included. Release 0.1.0 states 1 for both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FormatRange {
    /// The oldest.
    pub least: u32,
    /// The newest.
    pub most: u32,
}

impl FormatRange {
    /// The range of this release until an upgrade is finished.
    pub const NOW: FormatRange = FormatRange { least: 1, most: Format::CURRENT.number() };

    /// The range of this release in a cell of level `format`.
    pub fn in_cell(format: Format) -> FormatRange {
        FormatRange { least: format.to_field().max(FormatRange::NOW.least), ..FormatRange::NOW }
    }

    /// Whether the ranges overlap.
    pub fn meets(self, other: FormatRange) -> bool {
        self.least <= other.most && other.least <= self.most
    }
}

impl Listing {
    /// A live process of this release at `endpoint` that has `roles` and accepts calls.
    pub fn new(identity: Identity, roles: impl IntoIterator<Item = Role>, endpoint: impl Into<String>) -> Listing {
        Listing {
            identity,
            session: 0,
            roles: roles.into_iter().collect(),
            endpoints: BTreeMap::from([(Listing::RPC.to_owned(), endpoint.into())]),
            zone: String::new(),
            machine: String::new(),
            release: String::new(),
            speaks: FormatRange::NOW,
            load: 0,
            serving: true,
            config: 0,
            status: Status::Alive,
        }
    }

    /// The kind of endpoint for calls between processes.
    pub const RPC: &str = "rpc";
    /// The kind of endpoint of the public API.
    pub const HTTPS: &str = "https";
    /// The API's virtual IP, while the host of this process holds it.
    pub const VIRTUAL_IP: &str = "virtual-ip";
    /// The kind of endpoint of Prometheus metrics.
    pub const METRICS: &str = "metrics";
    /// The kind of endpoint of Prometheus metrics over TLS.
    pub const METRICS_TLS: &str = "metrics-tls";

    /// The target for calls to this process.
    pub fn target(&self) -> Option<Target> {
        let endpoint = self.endpoints.get(Listing::RPC)?;
        Some(Target { role: self.identity.role, name: self.identity.name.clone(), endpoint: endpoint.clone() })
    }

    /// Whether it may be sent a new call.
    pub fn takes_calls(&self) -> bool {
        self.serving && self.status.permits(Purpose::Call)
    }
}

/// The name of a process that has observed something.
pub type Observer = String;

/// Whether a process is alive, and how that is known.
///
/// No status implies anything about the VMs on an agent's machine: VMs keep running when their agent dies, so a dead
/// agent is no reason to start them elsewhere. Times are from the observer's wall clock, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// Its session exists, or was just lost together with a liveness instance and may be resumed.
    Alive,
    /// Its session broke, or it does not answer, and the reason is not known yet.
    Suspected {
        /// Since when.
        since: Wall,
        /// Why.
        cause: Cause,
    },
    /// No process that tried could reach it. It may be dead, its host may be, or the network between may have failed.
    Unreachable {
        /// Since when.
        since: Wall,
        /// The processes that tried.
        by: BTreeSet<Observer>,
    },
    /// Its end was observed. Final for this session.
    Dead {
        /// Since when.
        since: Wall,
        /// How its death was observed.
        seen: DeathEvidence,
        /// The observer.
        by: Observer,
    },
    /// It announced that it was leaving, or was removed from the cell. Final for this session.
    Left {
        /// Since when.
        since: Wall,
    },
}

/// Why a process is suspected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The connection of its session broke.
    Broken,
    /// Its liveness instance hears nothing from its host, but other processes can reach it.
    Partitioned,
    /// Its host answers and it does not: it hangs, or is stopped.
    Silent,
}

/// How the end of a process was observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeathEvidence {
    /// Its host answered that no process listens at its address any more.
    Refused,
    /// Another process with its name and certificate has begun a session while it was not alive.
    Replaced,
}

/// An action that only some statuses permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Send it a call.
    Call,
    /// Place something new on it.
    Place,
    /// Take over operations that it owns. The epoch protects against a wrong suspicion.
    TakeOver,
}

impl Status {
    /// Whether the status permits `purpose`. None permits to start an agent's VMs elsewhere: for that, a *node* must be fenced.
    pub fn permits(&self, purpose: Purpose) -> bool {
        match purpose {
            Purpose::Call | Purpose::Place => matches!(self, Status::Alive),
            Purpose::TakeOver => matches!(self, Status::Unreachable { .. } | Status::Dead { .. } | Status::Left { .. }),
        }
    }

    /// Whether this session can never be alive again.
    pub fn is_final(&self) -> bool {
        matches!(self, Status::Dead { .. } | Status::Left { .. })
    }

    /// Its name in text and JSON output.
    pub fn name(&self) -> &'static str {
        match self {
            Status::Alive => "alive",
            Status::Suspected { .. } => "suspected",
            Status::Unreachable { .. } => "unreachable",
            Status::Dead { .. } => "dead",
            Status::Left { .. } => "left",
        }
    }

    /// The time since when it has this status, for all but those that are alive.
    pub fn since(&self) -> Option<Wall> {
        match self {
            Status::Alive => None,
            Status::Suspected { since, .. }
            | Status::Unreachable { since, .. }
            | Status::Dead { since, .. }
            | Status::Left { since } => Some(*since),
        }
    }

    /// The human-readable evidence for the status; empty if none is needed.
    pub fn evidence(&self) -> String {
        match self {
            Status::Alive => String::new(),
            Status::Suspected { cause, .. } => match cause {
                Cause::Broken => "its connection broke".into(),
                Cause::Partitioned => "its liveness instance does not hear from it, but others can reach it".into(),
                Cause::Silent => "its host answers, the process does not".into(),
            },
            Status::Unreachable { by, .. } => {
                format!("not reached by {}", by.iter().map(String::as_str).collect::<Vec<_>>().join(", "))
            }
            Status::Dead { seen: DeathEvidence::Refused, by, .. } => {
                format!("its host reported to {by} that nothing listens at its address")
            }
            Status::Dead { seen: DeathEvidence::Replaced, by, .. } => {
                format!("{by} admitted another process with its name")
            }
            Status::Left { .. } => "it said that it was leaving, or was removed".into(),
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_status_permits_only_safe_actions() {
        let since = Wall::from_micros(1);
        let all = [
            (Status::Alive, true, false),
            (Status::Suspected { since, cause: Cause::Broken }, false, false),
            (Status::Unreachable { since, by: BTreeSet::from(["liveness/one".into()]) }, false, true),
            (Status::Dead { since, seen: DeathEvidence::Refused, by: "liveness/one".into() }, false, true),
            (Status::Left { since }, false, true),
        ];
        for (status, place, take_over) in all {
            assert_eq!(status.permits(Purpose::Place), place, "{status:?}");
            assert_eq!(status.permits(Purpose::TakeOver), take_over, "{status:?}");
        }
    }
}
