//! Administration of a store with any engine: its size limit, and copies, backups and restores of its content.

pub mod copy;
pub mod space;
