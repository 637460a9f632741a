//! Hosts: the machines that `mainstay host` has set up.
//!
//! A host groups at most one control process and one node, which are members of their own. Its record grants no access. It
//! outlives the host's removal, so that a replacement receives the saved settings.

use std::net::IpAddr;
use std::str::FromStr;

use proto::members::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Record, RecordLimit, Redaction, WrittenBy};

/// Finds hosts by the id of the secrets key that encrypts their settings.
pub const BY_SECRETS_KEY: &str = "host settings by secrets key";

/// The largest archive of settings. Encrypted and encoded, it grows to 8/3 of that, and must fit into a value of the store.
pub const SETTINGS_BYTES_MAX: usize = 80 << 10;

/// The stage of a host's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostState {
    /// It has a token, and has not completed its join.
    Invited,
    /// It is set up.
    Joined,
    /// Its processes are no longer members.
    Removed,
}

/// A text is not the name of a [`HostState`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0:?} is not a state of a host")]
pub struct UnknownState(String);

impl HostState {
    /// Its name in records and output.
    pub const fn as_str(self) -> &'static str {
        match self {
            HostState::Invited => "invited",
            HostState::Joined => "joined",
            HostState::Removed => "removed",
        }
    }
}

impl FromStr for HostState {
    type Err = UnknownState;

    fn from_str(text: &str) -> Result<HostState, UnknownState> {
        let all = [HostState::Invited, HostState::Joined, HostState::Removed];
        all.into_iter().find(|state| state.as_str() == text).ok_or_else(|| UnknownState(text.to_owned()))
    }
}

/// The settings files of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedSettings {
    /// Their archive, encrypted with the secrets key.
    pub encrypted: String,
    /// A node has saved them, so they must not configure a control process.
    pub is_from_node: bool,
}

/// A host. Deleted by `mainstay host remove --discard-settings`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// Its name, a DNS label.
    pub name: String,
    /// Its address, once it has reported one.
    pub address: Option<IpAddr>,
    /// The name of its control process.
    pub control: Option<String>,
    /// The name of its node.
    pub node: Option<String>,
    /// The stage of its membership.
    pub state: HostState,
    /// The files for its replacement.
    pub settings: Option<SavedSettings>,
}

impl Record for Host {
    const TABLE: &'static str = "host/";
    // Coordinators write hosts, and API processes encrypt the settings again when the secrets key is rotated.
    const ABOUT: About<Host> = About::<Self>::new("host", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .audited(AuditRank(385), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Host;
    type Id = str;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn to_stored(&self) -> stored::Host {
        stored::Host {
            name: self.name.clone(),
            address: self.address.map(|address| address.to_string()).unwrap_or_default(),
            control: self.control.clone().unwrap_or_default(),
            node: self.node.clone().unwrap_or_default(),
            state: self.state.as_str().to_owned(),
            settings: self.settings.as_ref().map(|saved| saved.encrypted.clone()).unwrap_or_default(),
            is_saved_by_node: self.settings.as_ref().is_some_and(|saved| saved.is_from_node),
        }
    }

    fn from_stored(stored: stored::Host) -> Result<Host, String> {
        let unless_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        let address = unless_empty(stored.address).map(|text| text.parse::<IpAddr>()).transpose();
        let is_from_node = stored.is_saved_by_node;
        Ok(Host {
            name: stored.name,
            address: address.map_err(|error| error.to_string())?,
            control: unless_empty(stored.control),
            node: unless_empty(stored.node),
            state: stored.state.parse().map_err(|error: UnknownState| error.to_string())?,
            settings: unless_empty(stored.settings).map(|encrypted| SavedSettings { encrypted, is_from_node }),
        })
    }
}
