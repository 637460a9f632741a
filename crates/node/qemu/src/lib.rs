//! QEMU processes and their monitor. A process has a directory, its own session, user and cgroups, and outlives its agent.
//!
//! - the process: `launch`, `process`, `cgroup`, `accel` (KVM only when proven) and its `probe`
//! - QMP: `commands` (typed), `qmp` (lines), `monitor` (the connection), `running` (a managed process)
//! - sequences of commands: `block` with `drive` (pure), `backing` and `file_io`, `migration` with `tls`, `cpu`, `console`, `resume`
//! - for quiesces: `activity` (counters), `unmanaged` (a guest without an agent)
//! - the node: `host`, `firmware`, `tools` and their `sandbox`, `files`, `tail` (bounded logs), `stats` (resource use)
//!
//! Out of scope: the records of guests and volumes.

pub mod accel;
mod activity;
pub mod adoption;
pub mod backing;
mod block;
mod cgroup;
pub mod commands;
mod console;
mod cpu;
mod drive;
mod error;
mod file_io;
pub mod files;
pub mod firmware;
pub mod host;
mod launch;
pub mod medium;
mod migration;
mod mirror_start;
mod monitor;
mod output;
mod probe;
pub mod process;
pub mod qmp;
pub mod relocation;
mod resume;
mod running;
mod sandbox;
pub mod secure_boot;
pub mod stats;
mod stopped_job;
mod tail;
pub mod tls;
pub mod tools;
pub mod unmanaged;

pub use block::{AttachOptions, AttachState, BUS_SLOTS, EXPANSION_BRIDGE_SLOTS, VolumeData};
pub use cgroup::{Cgroups, Limits};
pub use console::{CONSOLE_BYTES, SerialSession, to_memory};
pub use cpu::Cpu;
pub use drive::{Drive, EXPORT_NAME, Filters, PAUSE_ON_WRITE_ERROR, RbdImage, Source, format_name, key_at};
pub use error::{Context, Result, io_error, path_not_utf8, qmp_error, spawn_error};
pub use file_io::{DiskIo, FileIo, IO_THREAD, l2_cache_bytes};
pub use launch::Launch;
pub use migration::ExportCache;
pub use mirror_start::await_write_tracking;
pub use monitor::{CommandError, bind_monitor};
pub use output::{classify_output, tool_failure};
pub use probe::boot_sector;
pub use process::{MarkedProcess, Process};
pub use qmp::Event;
pub use running::{Phase, Running};
pub use sandbox::{Ruleset, Sandbox};
pub use stopped_job::{JobError, find_job_error};
pub use tail::{console_log, log_pipe, qemu_log};
