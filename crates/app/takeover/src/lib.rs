//! Takes over a running OpenStack, project by project, with a way back.
//!
//! The command [`read`]s the [`source`] into [`document`]s, [`translate`]s them into the importer's items, and sends
//! them to the [`cell`] in the order of their needs. There the [`service`] translates them again, and imports them.
//! Only the command has the source's credentials, and only the cell has the journal.
//!
//! Out of scope: creating records, which is the job of `importer`.

pub mod cell;
pub mod client;
pub mod copy;
pub mod document;
mod encoding;
pub mod findings;
pub mod handover;
pub mod hashes;
mod heartbeat;
mod json;
mod listing;
mod logins;
pub mod manifest;
pub mod members;
#[cfg(test)]
mod mock;
mod neutron;
pub mod options;
pub mod phases;
pub mod plan;
pub mod prune;
pub mod read;
pub mod scratch;
pub mod service;
pub mod source;
pub mod translate;
