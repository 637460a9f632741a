//! Messages that are sent between processes or persisted, generated from the files under `proto/`.
//!
//! One package per service and version: `proto::agent::v1`, `proto::store::v1`, …; stored records are in packages of
//! their own (`proto::compute::state::v1`), so that the wire and the disk change independently. Each edge converts
//! to and from its own domain types in one module.
//!
//! This crate has the foundation's packages. `proto-node`, `proto-cloud` and `proto-operator` each add a layer and re-export
//! the one below. A crate depends on the lowest that suffices, under the name `proto`, so that an edit in a higher one does
//! not rebuild it.

pub mod codec;
pub mod release;
pub mod schema;

include!(concat!(env!("OUT_DIR"), "/layer.rs"));
