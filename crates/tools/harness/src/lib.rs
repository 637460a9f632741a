//! The harness of tests, benchmarks and xtask: real processes of the binary, a client of its API, and tenant workloads.
//!
//! | type | processes |
//! | --- | --- |
//! | [`Cell`] | `mainstay dev`, with its own directory and port |
//! | [`SplitCell`], [`ProcessSet`], [`Homes`] | the roles of a stopped [`Cell`], as separate processes |
//! | [`Hosts`] | hosts on loopback, which enter the cell with `init` and `join` |
//! | [`rig::Rig`] | hosts in network namespaces, with etcd and NATS |
//! | [`rig::site::Site`] | hosts in namespaces that boot Debian with systemd |
//!
//! Dropping one of them stops everything that it started. A [`Client`] speaks HTTPS and trusts only the cell's CA, and
//! [`workload`] runs tenants with it. There are no fixed sleeps: [`until`] polls, and reports its last observation.
//!
//! The product's crates are deliberately absent: a cell is tested from outside.

#![expect(clippy::disallowed_methods, reason = "this is about real processes in real time")]

pub mod binary;
mod cell;
pub mod ceph;
mod client;
mod clocks;
mod disk;
pub mod etcd;
pub mod home;
mod homes;
mod hosts;
mod isolated_host;
mod machine;
mod output;
mod port;
mod process;
mod process_set;
mod range_lock;
mod raw;
mod recycle_bin;
pub mod rig;
mod rng;
mod server_backups;
pub mod source_project;
mod split;
mod ssh;
mod wait;
pub mod workload;

pub use binary::{command, use_program};
pub use cell::{Cell, Driver, Route};
pub use client::{Answer, Client, login_request, unlimited_quotas};
pub use clocks::Clocks;
pub use disk::SmallDisk;
pub use homes::{Homes, operator, program};
pub use hosts::Hosts;
pub use isolated_host::{IsolatedHost, Partition};
pub use machine::Machine;
pub use port::{free_port, free_port_on};
pub use process::{Process, cpu_time, has_ended, log_end, resident_bytes, signal, written_bytes};
pub use process_set::ProcessSet;
pub use range_lock::SHARED_SUBNET;
pub use raw::{RawConnection, RawEndpoint, RawResponse};
pub use rng::SeededRng;
pub use rustix::process::Signal;
pub use split::{SPLIT_ROLES, SplitCell};
pub use ssh::Login;
pub use wait::{extend_bounds, pause, poll, retry_connect, timed, unchanged, until};
