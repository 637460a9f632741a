//! The cloud's stored records, and the services of the crates that own them.
//!
//! It re-exports `proto-node`.

include!(concat!(env!("OUT_DIR"), "/layer.rs"));
