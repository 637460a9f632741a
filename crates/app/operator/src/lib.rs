//! The RPC services that operators use, through the command line and the console.
//!
//! [`Operator`] serves status, operations, nodes, traces, audits, configuration and backups, and explains placement and
//! reachability. [`maintenance`], [`reservations`] and [`console`] are separate services. [`FencePrograms`] powers
//! nodes off.
//!
//! Out of scope: argument parsing and output formats, which are in the binary.

mod audit;
mod backup;
pub mod clock;
mod config;
pub mod console;
mod content;
mod context;
mod events;
mod fencing;
mod forecast;
mod forecast_cache;
pub mod hosts;
mod inventory;
pub mod key_rotation;
mod load;
mod load_balancers;
mod lookup;
pub mod maintenance;
mod membership;
mod nodes;
mod operations;
mod overload;
mod peer_clocks;
mod placements;
pub mod protection;
mod reach;
mod reports;
pub mod reservations;
pub mod roles;
mod service;
pub mod shutdown;
mod status;
pub mod token_keys;
mod top;
mod trace;
mod volumes;

pub use context::{Context, Operator, StatusSources};
pub use fencing::{AutomaticFencing, FencePrograms};
pub use peer_clocks::PeerClocks;
pub use status::Survey;
