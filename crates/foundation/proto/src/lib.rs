//! All messages that are sent between processes or persisted, generated from the files under `proto/`.
//!
//! One package per service and version: `proto::agent::v1`, `proto::store::v1`, …; stored records are in packages of
//! their own (`proto::compute::state::v1`), so that the wire and the disk change independently. Each edge converts
//! to and from its own domain types in one module. [`mod@format`] knows the fields that the previous release lacks.

mod codec;
pub mod format;
pub mod release;

#[expect(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    reason = "generated code; the .proto files are documented"
)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/all.rs"));
}

pub use generated::mainstay::*;
