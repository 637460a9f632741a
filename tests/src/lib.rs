//! Harness for tests of whole cells: real processes of the binary, a client of its public API, and access to its files.
//!
//! A [`Cell`] is `mainstay dev` with its own directory and port; dropping it stops everything that it started. A
//! [`Client`] speaks HTTPS to it and trusts only the cell's CA, and [`RawConnection`] sends malformed requests.
//! [`records`] reads the store of a stopped cell, to check the state on disk independently of the API. There are no
//! fixed sleeps: [`until`] polls until a condition holds, and reports the last observation on failure.
//!
//! For real guests, [`Guests`] drives them and [`Machine`] inspects the cell's resources on this machine.
//!
//! Helpers from the product's own crates are deliberately absent: a cell is tested from outside.

#![expect(clippy::disallowed_methods, reason = "these tests are about real processes in real time")]

mod binary;
mod cell;
pub mod ceph;
mod certificates;
pub mod chaos;
mod client;
pub mod counting;
mod disk;
mod guests;
mod homes;
mod hosts;
mod isolated_host;
mod machine;
mod node_check;
pub mod numbered_records;
mod process;
mod process_set;
mod range_lock;
mod raw;
pub mod records;
pub mod released;
pub mod rig;
mod rng;
pub mod secure_boot;
mod server_backups;
mod split;
mod ssh;
pub mod tpm;
pub mod upgrade;
mod volumes;
mod wait;
mod watcher;

pub use binary::{command, use_program};
pub use cell::{Cell, Route};
pub use certificates::{authority, issue, issue_on, token_key};
pub use client::{Answer, Client};
pub use disk::SmallDisk;
pub use guests::{Guests, base64};
pub use homes::{Homes, operator, program};
pub use hosts::Hosts;
pub use isolated_host::{IsolatedHost, Partition};
pub use machine::Machine;
pub use node_check::node_check;
pub use process::{Process, free_port, has_ended, resident_bytes, signal, written_bytes};
pub use process_set::ProcessSet;
pub use raw::{RawConnection, RawEndpoint, RawResponse};
pub use rng::SeededRng;
pub use rustix::process::Signal;
pub use split::SplitCell;
pub use ssh::Login;
pub use volumes::Storage;
pub use wait::{extend_bounds, pause, timed, unchanged, until};
pub use watcher::{Event, Watcher};
