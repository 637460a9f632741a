//! The long suites of whole cells, one module each. `cargo xtask test --suite NAME` provides a suite's prerequisites.
//!
//! Run one suite per process: suites share network numbers and process-wide timeouts. A test filter matches anywhere in
//! a name, so `migration::` also selects `large_migration::`.

mod buckets;
mod chaos;
mod clocks;
mod distributions;
mod hardware;
mod import;
mod installed;
mod large_backup;
mod large_migration;
mod machines;
mod migration;
mod monitoring;
mod nbd;
mod networks;
mod patience;
mod pools;
mod rig;
mod upgraded_guest;

// Shared by `migration` and `networks`.
