//! `mainstay node check`: checks a host's virtualization features, then boots, measures and migrates a guest on it.
//!
//! - [`host`], [`versions`]: the checks that need no cell
//! - [`guest`]: the checks that use the cell's public API, like any client; `resources` creates and deletes what they need
//! - `bench`: measurements on the bare host, beside those of the guest
//!
//! Out of scope: credentials, HTTP and signals, which the caller provides.

mod bench;
mod cloud;
pub mod guest;
pub mod host;
mod report;
mod resources;
pub mod versions;

pub use cloud::{Cloud, Service};
pub use report::{Finding, Outcome, Report};
