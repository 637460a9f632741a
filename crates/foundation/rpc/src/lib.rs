//! RPC between processes: tonic, plus the middleware that every service needs.
//!
//! - [`Server`] wraps services so that every call has a peer identity, passes the authorization table, runs within a
//!   deadline, continues its caller's trace and leaves a span and a metric.
//! - [`Admission`] limits the calls in progress: by priority, fairly by peer, and by measured latency.
//! - [`Channel`] is the transport of generated clients. It carries a [`telemetry::Cx`]: deadline, trace and request id are sent
//!   along, and the caller waits no longer than the deadline. It obeys the [`retry_after`] hint of an overloaded server.
//! - [`Health`] reports the health of a process, also while it is starting.
//! - [`Peers`] provides channels by [`Target`]. There are three kinds: over TCP with mutual TLS ([`tls`]), inside one
//!   process (the same stack without a socket), and the simulator's.
//! - [`Link`] reports when the peer's host was last heard on a call's connection, and a [`Prober`] tries to connect to
//!   a silent host.
//! - [`gateway`] carries operators' calls through the public API.
//! - [`Plain`] connects to a program on this machine that is not part of the cell.
//! - [`outgoing`] connects to other servers outside the cell, and notices when they fall silent.
//! - Every call states its sender's format level, and a [`Server`] refuses peers that are too old.
//! - [`Error`] has a [`Verdict`]: *no*, *not now*, or *unknown outcome*. Undo and retry depend on it.
//!
//! The boundary between the real and the simulated world is the `tower::Service` of requests: everything in this crate
//! but [`tls`], [`outgoing`] and [`Plain`] runs unchanged in the simulator.

mod admission;
pub mod authorities;
pub mod authz;
mod body;
mod channel;
mod error;
mod format;
pub mod gateway;
mod headers;
mod health;
mod link;
mod origins;
pub mod outgoing;
mod plain;
mod probe;
pub mod proxy;
mod revoked;
mod server;
mod shutdown;
pub mod tls;
pub mod web;

pub use admission::Admission;
pub use body::hold_until_end;
pub use channel::{Channel, HeaderObserver, ObservedPeers, Peers, Target, Wire};
pub use error::{Error, Verdict, may_fail_over, overloaded, retry_after};
pub use health::{Health, Views};
pub use link::{Link, link_of};
pub use plain::Plain;
pub use probe::{Probe, Prober};
pub use revoked::RevokedKeys;
pub use server::{AuditedCall, Limits, Peer, Server, UnauthenticatedPeer, author_of, cx_of, peer_of};
