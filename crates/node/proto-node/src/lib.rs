//! The protocols of nodes: commands, desired state, the agent's log, and the services that agents call.
//!
//! It re-exports `proto`.

include!(concat!(env!("OUT_DIR"), "/layer.rs"));
