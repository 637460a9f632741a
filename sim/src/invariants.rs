//! The invariants that must hold when all operations have ended. Each has its own file, with its rationale.

mod acknowledged;
mod affinity;
mod balance;
pub(crate) mod balancing;
pub(crate) mod bin;
mod content;
mod copies;
mod devices;
pub(crate) mod group_members;
mod guests;
mod images;
mod leftovers;
mod messages;
mod offers;
mod parts;
pub(crate) mod qos;
pub(crate) mod remote_ports;
pub(crate) mod restarts;
mod runs;
mod server_images;
pub(crate) mod sharing;
pub(crate) mod takeover;
pub(crate) mod trunks;
pub(crate) mod uplinks;
mod writers;

use std::collections::BTreeMap;

use bytes::Bytes;
use driver::{GuestId, ObservedState};
use driver_fake::FakeMachine;
use servers::Server;
use store::{DecodeError, Reader, Record};

use crate::cell::Daemon;
use crate::churn::Oracle;

/// The complete state at the end of a run.
pub struct Scene<'a> {
    /// The durable state.
    pub reader: &'a Reader<'a>,
    /// The machines.
    pub machine: &'a FakeMachine,
    /// The responses that clients received.
    pub oracle: &'a Oracle,
    /// Guests by node.
    pub guests: BTreeMap<String, BTreeMap<GuestId, ObservedState>>,
    /// Servers by guest.
    pub servers: BTreeMap<GuestId, Server>,
    /// Files of images.
    pub files: Files,
}

/// The content of the disks, other than guests.
pub struct Files {
    /// The owner and the content of each image service's directory, by path.
    pub images: Vec<(Daemon, BTreeMap<String, Bytes>)>,
    /// The objects in the bucket, by path.
    pub bucket: BTreeMap<String, Bytes>,
    /// Disks that were exported and are still there.
    pub exports: Vec<String>,
    /// Whether every process has been restarted since the last request: some cleanup happens only then.
    pub restarted: bool,
    /// The data that faults have damaged.
    pub damage: crate::content::Damage,
}

fn all<R: Record>(reader: &Reader<'_>) -> Result<Vec<R>, DecodeError> {
    reader.all::<R>().map(|found| found.map(|(record, _)| record)).collect()
}

impl<'a> Scene<'a> {
    /// Reads it.
    ///
    /// # Errors
    /// If a record cannot be read: an invariant of its own.
    pub fn new(
        reader: &'a Reader<'a>,
        machine: &'a FakeMachine,
        nodes: Vec<String>,
        oracle: &'a Oracle,
        files: Files,
    ) -> Result<Scene<'a>, DecodeError> {
        Ok(Scene {
            guests: nodes.into_iter().map(|node| (node.clone(), machine.guests(&node))).collect(),
            servers: all::<Server>(reader)?.into_iter().map(|server| (server.id.guest(), server)).collect(),
            reader,
            machine,
            oracle,
            files,
        })
    }
}

/// All violations.
pub fn check(scene: &Scene<'_>) -> Vec<String> {
    let checks = [
        leftovers::check,
        acknowledged::check,
        balance::check,
        balancing::check,
        bin::check,
        content::check,
        copies::check,
        devices::check,
        remote_ports::check,
        group_members::check,
        guests::check,
        images::check,
        messages::check,
        offers::check,
        parts::check,
        affinity::check,
        runs::check,
        server_images::check,
        takeover::check,
        trunks::check,
        sharing::check,
        writers::check,
    ];
    checks.into_iter().flat_map(|check| check(scene)).collect()
}
