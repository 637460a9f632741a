//! The bare baselines: each does the same job as one of our components, with no extra layers, and is used as its
//! authors intend.

pub mod argon2;
pub mod axum;
pub mod etcd;
pub mod qemu;
pub mod sqlite;
pub mod tonic;
