//! The parts of a running process: control roles, or the agents of nodes.
//!
//! Dependencies point downwards here too: [`control`] and [`agents`] assemble the parts that they run, other modules
//! use only those that they need, and options and logs depend on none.

pub mod agents;
mod bootstrap_file;
mod bundle_part;
pub mod bundle_plan;
mod ceph_problems;
mod ceph_service;
mod certificates;
pub mod clock_comparison;
pub mod control;
pub mod etcd_store;
pub mod etcd_users;
pub mod etcd_voters;
mod expiry;
pub mod fake_options;
mod format;
pub mod host_power;
pub mod host_task;
mod http_post;
pub mod join;
mod keys;
mod lan_service;
pub mod logs;
pub mod membership;
mod metrics;
mod migration_settings;
pub mod missing_quorum;
mod offers_file;
pub mod options;
mod otlp;
mod overload;
mod pool_settings;
mod qemu_problems;
pub mod renew;
mod request_metrics;
pub mod runtime;
mod shared_machine;
mod signatures;
mod space;
mod store_check;
pub mod tiny_image;
pub mod virtual_ip;
mod write_rights;

/// The commit that this program was built from.
pub const COMMIT: &str = env!("MAINSTAY_BUILD_COMMIT");
/// The version of this program, with its commit as build metadata.
pub const RELEASE: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("MAINSTAY_BUILD_COMMIT"));
