//! Tests of whole cells that wait in real time for the product's keepalives, grace periods and timeouts.
//!
//! A long suite: `cargo xtask test --suite patience`. The quick tests are in the target `cell`, which is part of the
//! gate.

mod idle_writes_nothing;
mod liveness;
mod slow_clients;
mod unreachable_agent;
