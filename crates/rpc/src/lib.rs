//! Calls between processes: tonic, with everything around it that every service needs.
//!
//! - [`Server`] wraps services so that every call has a peer identity, passes the authorization table, runs within a
//!   deadline and a concurrency limit, continues its caller's trace and leaves a span and a metric.
//! - [`Channel`] is the transport of generated clients. It carries a [`telemetry::Cx`]: deadline, trace and request id are sent
//!   along, and the caller waits no longer than the deadline.
//! - [`Health`] reports the condition of a process, also while it is starting.
//! - [`Peers`] provides channels by [`Target`]. There are three kinds: over TCP with mutual TLS ([`tls`]), inside one
//!   process (the same stack without a socket), and the simulator's.
//! - [`Link`] tells when the host at the other end of a call's connection was last heard, and a [`Prober`] tries to connect to
//!   a silent host.
//! - [`Plain`] connects to a program on this machine that is not part of the cell.
//! - Every call states its sender's format level ([`format_of`]), and a [`Server`] refuses peers that are too old.
//! - [`Error`] has a [`Verdict`]: *no*, *not now*, or *unknown outcome*. Undo and retry depend on it.
//!
//! The cut between the real and the simulated world is the `tower::Service` of requests: everything in this crate but
//! [`tls`] and [`Plain`] runs in the simulator as it is.

pub mod authz;
mod channel;
mod error;
mod format;
mod headers;
mod health;
mod held;
mod leaving;
mod link;
mod plain;
mod probe;
mod revoked;
mod server;
pub mod tls;

pub use channel::{Channel, Peers, See, Seen, Target, Wire};
pub use error::{Error, Verdict, may_go_elsewhere};
pub use format::format_of;
pub use health::{Health, Views};
pub use held::hold_until_end;
pub use link::{Link, link_of};
pub use plain::Plain;
pub use probe::{Probe, Prober};
pub use revoked::Revoked;
pub use server::{Limits, Peer, Server, Stranger, cx_of, peer_of};
