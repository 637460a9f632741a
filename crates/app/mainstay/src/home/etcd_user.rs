//! The etcd user names of processes.

use std::fmt;

use pki::Role;
use proto::release::Format;

/// The etcd user of a role. Each format level has its own, so that an older release can be fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdUser {
    pub role: Role,
    pub format: Format,
}

impl fmt::Display for EtcdUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.format >= Format::V3 {
            true => write!(f, "{}-format-{}", self.role, self.format),
            false => write!(f, "{}", self.role),
        }
    }
}
