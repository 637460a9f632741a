//! The etcd user names of processes.

use std::fmt;

use pki::Role;
use proto::release::Format;

/// The etcd user of a role. Format 2 has its own, so that release 0.1.0 can be fenced. All later levels use that of format 3.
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
