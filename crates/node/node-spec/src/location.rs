//! The ports that a network has on other nodes.
//!
//! Every node of a network holds every port of it, so a port must cost little memory and time. A [`LocationTable`]
//! applies each [`LocationUpdate`] in place. Drivers get its content as a [`PortTable`], which is cheap to copy, and
//! find the changes by comparing that with the one that they applied last.

mod batch;
mod block;
mod hints;
mod ports;
mod table;
#[cfg(test)]
mod tests;
mod update;

pub use batch::batch_ports;
pub use block::PortLocation;
pub use ports::{LocationDiff, PortTable};
pub use table::{LocationTable, PortCount};
pub use update::{LocationUpdate, RouterUpdates, UpdateBase};
