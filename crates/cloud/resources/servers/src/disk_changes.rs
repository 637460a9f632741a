//! The steps that make a server's [own disks](crate::own_disks) volumes, move them, and take them from their server.

pub(crate) mod adoption;
pub mod discard;
pub mod relocation;
