//! The store for processes that do not have it open: a service beside the engine, and a [`store::Store`] that calls it.
//!
//! With the embedded engine exactly one process has the store open. Every other control process of the cell reaches it
//! through here, over the same guarded, mutually authenticated calls as everything else, and cannot tell the difference:
//! the conformance suite runs over it.
//!
//! - [`service`]: a store as a gRPC service. [`restricted_service`] also checks each written key against the caller's role.
//! - [`RemoteStore`]: that service as a store.
//! - [`views`]: the service that compares a process's view with the store, on any engine.
//! - [`forward`]: the service and the client by which processes on etcd share one writer.
//! - `convert`: the one place where wire types and the port's types meet.
//! - `fence`: rejects late commits.
//!
//! Out of scope: retries and resumption. A commit whose connection broke is `Unknown`, a watch whose connection broke
//! is `Closed`; the caller has the transaction or the last revision, and decides how to continue.

mod client;
mod convert;
mod fence;
pub mod forward;
mod service;
pub mod views;

#[cfg(test)]
mod tests;

pub use client::RemoteStore;
pub use service::{DiskProbe, Service, WriteRule, restricted_service, service};
