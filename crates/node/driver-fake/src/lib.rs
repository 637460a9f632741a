//! A driver that simulates guests instead of running them: for tests, scale tests and fault injection.
//!
//! A [`FakeMachine`] represents the hosts under the agents: it holds simulated processes, disks and bridges, and
//! outlives the agents that use it. A [`FakeDriver`] is one node's handle on it.
//!
//! - In a test or a simulation the machine lives in memory, outside the process that is killed.
//! - In a real process it is [stored in a directory](FakeMachine::open): each change is written to a file before the
//!   call returns, but not synced. Like a real guest, a fake one therefore survives `kill -9` of its agent but not a
//!   power cut.
//!
//! [`Faults`] can be injected at any time: the latency of a call, and how the next calls fail. Invariant violations are
//! recorded: [`FakeMachine::ran_twice`], [`FakeMachine::two_writers`], [`FakeMachine::wrong_copies`].
//!
//! A node cannot start guests while it is listed in [`Faults::broken`], or while the machine's directory has the file
//! `broken-NODE`, whose content is the error.
//!
//! Not simulated: packets, disks and CPUs. No address ever responds, and a console log is three lines.

mod backups;
mod balancer_table;
mod balancers;
mod devices;
mod disk_table;
mod disks;
mod faults;
mod file;
mod firmware_state;
mod guests;
mod lease_table;
mod leases;
mod machine;
mod migrations;
mod networks;
mod node;
mod parts;
mod qcow2;
mod quiesce;
mod quiesce_table;
mod stats;
#[cfg(test)]
mod tests;
mod underlay;
mod volumes;

pub use faults::{CallHook, DriverCall, Fault, Faults, Latency};
pub use machine::{FakeMachine, OpenError, Write};
pub use node::FakeDriver;
