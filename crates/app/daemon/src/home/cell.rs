//! The settings chosen when a cell is created, as stored in `cell.json`.

use std::net::SocketAddr;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::{JoinedIdentity, Preset, StoredAt};

/// The settings chosen when a cell is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cell {
    /// Its name, as a DNS name.
    pub name: String,
    /// Distinguishes its devices from those of other cells on the machine.
    pub tag: String,
    /// Where its public API listens.
    pub listen: SocketAddr,
    /// How its guests are run.
    pub driver: DriverKind,
    /// How many nodes it has.
    pub nodes: u32,
    /// Where its store is.
    #[serde(default, skip_serializing_if = "StoredAt::is_embedded")]
    pub store: StoredAt,
    /// Whether guests that ran are started again after a boot of the machine.
    #[serde(default)]
    pub resume_guests_after_boot: bool,
    /// The identity with which this home joined the cell; `None` if the cell was created here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined: Option<JoinedIdentity>,
    /// The default name of the control process, in a home that has not joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process_name: Option<String>,
    /// The preset with which it was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preset: Option<Preset>,
}

impl Cell {
    /// The names of the nodes that `mainstay dev` runs from its home.
    pub fn node_names(&self) -> Vec<String> {
        (1..=self.nodes).map(|number| format!("node-{number}")).collect()
    }
}

/// How guests are run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DriverKind {
    /// Real guests under QEMU.
    Qemu,
    /// Simulated guests, for tests of scale and faults.
    Fake,
}

impl DriverKind {
    /// Its name on command lines and in files.
    pub const fn as_str(self) -> &'static str {
        match self {
            DriverKind::Qemu => "qemu",
            DriverKind::Fake => "fake",
        }
    }
}

impl std::str::FromStr for DriverKind {
    type Err = String;
    fn from_str(text: &str) -> Result<DriverKind, String> {
        let found = [DriverKind::Qemu, DriverKind::Fake].into_iter().find(|kind| kind.as_str() == text);
        found.ok_or_else(|| format!("{text:?} is not a known driver"))
    }
}
