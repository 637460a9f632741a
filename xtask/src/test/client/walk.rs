//! The cell and the client that the walks through each family of commands share.

use std::path::Path;

use super::cell::Cell;
use super::openstack::Openstack;

/// Number of nodes in the cell.
pub(super) const NODES: usize = 3;

/// The context of a walk.
pub(super) struct Walk<'a> {
    pub(super) cell: &'a Cell,
    pub(super) programs: &'a Path,
    /// The administrator.
    pub(super) os: Openstack,
}
