//! A whole cell in one process, on simulated time, from one seed.
//!
//! The code that runs is the product's own, from the functions behind the API down to the agents; only the layers below
//! `world::World`, `rpc::Wire`, a store's `Journal` and `store_etcd::Transport` are simulated:
//!
//! - [`exec`]: one thread; the next task, and every delay, is drawn from the seed. [`disk`], [`store`], [`net`]: data
//!   loss, failures and delays. The first two are the crate `world-sim`, which tests of single crates use too.
//! - [`cell`]: a control process and agents over fake machines, to be killed and started at any moment.
//! - [`churn`]: clients and faults, then a healing phase, at whose end all operations must have ended.
//! - [`forecast`]: each node of a random cell is fenced, with the result that was forecast.
//! - [`lost`]: an agent whose log is lost while its guests run.
//! - `merging`: the etcd engine and loading views alone, under a load that reaches their shortcuts.
//! - [`overload`]: floods and impatient clients meet a store and nodes of finite throughput.
//! - [`invariants`]: the conditions that must then hold; one file each. [`ledger`], [`epochs`]: those that must hold at
//!   every commit. [`linear`]: the clients' histories must be linearizable.
//! - [`run`]: one seed from its start to its verdict. [`sweep`]: every workflow, with faults at every boundary between
//!   effects.
//! - [`liveness`]: the decisions of liveness alone, through storms and with a hundred thousand sessions.
//! - [`mutation`]: the bugs that are planted in the product, and the scenario that finds each.
//!
//! Out of scope: HTTP, TLS, SQLite, Raft, QEMU. They are tested with real processes.

pub mod allocator;
pub mod audit_trail;
pub mod cell;
pub mod churn;
mod clocks;
pub mod content;
pub mod epochs;
pub mod forecast;
pub mod invariants;
pub mod ledger;
pub mod linear;
pub mod liveness;
pub mod lost;
mod merging;
pub mod mutation;
pub mod net;
pub mod overload;
mod recycling;
pub mod replays;
pub mod run;
pub mod store;
pub mod sweep;
#[cfg(test)]
mod tests;

use world_sim::{disk, exec, rng};
