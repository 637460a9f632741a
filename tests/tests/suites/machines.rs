//! Real guests and their machine: several nodes on one machine, node faults, backups, resource use, and power loss.
//!
//! A long suite: `cargo xtask test --suite guests`. It has the same requirements as the gate's module `guests`.

mod node_faults;
mod power_loss;
mod resource_use;
mod scheduled_backups;
mod shared_machine;
