//! The lifecycle of guests: their records, command line, start and supervision.

pub(crate) mod argv;
mod care;
pub(crate) mod cpu_flags;
pub(crate) mod diagnostics;
mod full_pools;
pub(crate) mod guests;
pub(crate) mod hardware;
mod iso;
mod lifecycle;
pub(crate) mod prepare;
mod reconfigure;
mod reports;
pub(crate) mod self_check;
mod smbios;
mod start;
pub(crate) mod stats;
mod suspend;
