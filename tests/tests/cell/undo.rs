//! Deleted resources return from the recycle bin.

mod balancers;
mod bin;
mod commands;
mod networks;
mod replaced;
mod servers;
mod storage;
mod surroundings;
