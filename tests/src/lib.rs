//! Scenarios and checks for whole cells, on top of [`harness`], which this crate re-exports.
//!
//! [`records`] reads the store of a stopped cell, to check the state on disk independently of the API. [`Guests`] drives
//! real guests. [`chaos`], [`rig`], [`upgrade`] and [`released`] are shared by the tests and the program `cell-lab`.

#![expect(clippy::disallowed_methods, reason = "these tests are about real processes in real time")]

mod certificates;
pub mod chaos;
pub mod counting;
mod etcd_member;
mod guests;
pub mod importing;
mod node_check;
pub mod numbered_records;
pub mod records;
pub mod released;
pub mod rig;
pub mod secure_boot;
pub mod tpm;
pub mod upgrade;
mod volumes;
mod watcher;
mod workstation;

pub use certificates::{authority, issue, issue_on, token_key};
pub use etcd_member::{start_etcd, start_etcd_with};
pub use guests::{Guests, base64};
pub use harness::*;
pub use node_check::node_check;
pub use volumes::Storage;
pub use watcher::{Event, Watcher};
pub use workstation::Workstation;
