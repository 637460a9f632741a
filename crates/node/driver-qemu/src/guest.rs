//! The lifecycle of guests: their records, command line, start and supervision.

pub(crate) mod argv;
mod care;
pub(crate) mod cpu_flags;
mod full_pools;
pub(crate) mod guests;
pub(crate) mod hardware;
mod iso;
mod lifecycle;
pub(crate) mod prepare;
mod reconfigure;
mod reports;
mod smbios;
mod start;
mod suspend;
