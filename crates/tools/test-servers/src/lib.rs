//! Third-party servers that Mainstay depends on, started for tests and benchmarks: real processes on loopback, each
//! with its own data directory. They end when the value that started them is dropped.
//!
//! - [`etcd`]: one member or several, with mutual TLS or without.
//!
//! One module per product; shared code is in [`process`]. A server can be killed, paused and restarted.
//!
//! Out of scope: clients, and anything that the product needs at run time. The crate is in the lowest layer only so
//! that tests of that layer can use it.

#![expect(clippy::disallowed_methods, reason = "this is about real processes in real time")]

pub mod etcd;
pub mod process;
mod wait;
