//! QEMU processes and their monitor. A process has a directory, its own session, user and cgroups, and outlives its agent.
//!
//! - the process: [`launch`], [`process`], [`cgroup`], [`accel`] (KVM only when proven) and its [`probe`]
//! - QMP: [`commands`] (typed), [`qmp`] (lines), [`monitor`] (the connection), [`running`] (a managed process)
//! - sequences of commands: [`block`] with [`drive`] (pure), [`migration`] with [`tls`], [`cpu`], [`console`]
//! - the node: [`host`], [`tools`], [`files`], [`tail`] (bounded logs)
//!
//! Out of scope: the records of guests and volumes.

pub mod accel;
pub mod block;
pub mod cgroup;
pub mod commands;
pub mod console;
pub mod cpu;
pub mod drive;
pub mod files;
pub mod host;
pub mod launch;
pub mod migration;
pub mod monitor;
pub mod probe;
pub mod process;
pub mod qmp;
pub mod running;
pub mod tail;
pub mod tls;
pub mod tools;
