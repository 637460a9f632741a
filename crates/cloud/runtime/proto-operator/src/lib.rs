//! The services that only operators, the console and joining hosts call.
//!
//! It re-exports `proto-cloud`.

include!(concat!(env!("OUT_DIR"), "/layer.rs"));
