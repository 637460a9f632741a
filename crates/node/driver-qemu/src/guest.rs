//! The lifecycle of guests: their records, command line, start and supervision.

pub(crate) mod argv;
mod care;
pub(crate) mod cpu_flags;
pub(crate) mod cpu_layout;
pub(crate) mod cpu_models;
pub(crate) mod diagnostics;
pub(crate) mod disk_header;
pub(crate) mod firmware;
mod full_pools;
pub(crate) mod guests;
pub(crate) mod hardware;
pub(crate) mod io;
mod iso;
mod lifecycle;
pub(crate) mod local_disks;
mod passthrough;
mod pinning;
pub(crate) mod prepare;
mod reconfigure;
mod reports;
pub(crate) mod scsi;
pub(crate) mod self_check;
mod smbios;
mod start;
pub(crate) mod stats;
mod suspend;
pub(crate) mod versions;
