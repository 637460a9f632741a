//! A restored cell is a copy until an operator confirms that it replaces the original, which may still run.
//!
//! The state is the value of [`REPLACES_ORIGINAL`], so it reaches every process, survives a move to another store, and has
//! a history. Code that changes a system outside the cell calls [`check_confirmed`] first.

use std::net::IpAddr;

use store::Txn;

use crate::keys::{API_VIRTUAL_IP, REPLACES_ORIGINAL};
use crate::settings::Settings;

/// The command that confirms a restore.
pub const CONFIRM_COMMAND: &str = "mainstay config set cell.replaces_original true";

/// The cell must not change the resources of its original.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this cell is a restored copy. If it replaces the original, and is no rehearsal, run `{CONFIRM_COMMAND}`")]
pub struct UnconfirmedRestore;

/// Checks that the cell owns the outside systems that its configuration names.
///
/// # Errors
/// If it is a copy.
pub fn check_confirmed(settings: &Settings) -> Result<(), UnconfirmedRestore> {
    if settings.get(&REPLACES_ORIGINAL) { Ok(()) } else { Err(UnconfirmedRestore) }
}

/// The virtual IP that the cell holds and publishes. A copy has none: it would receive the requests of the original's clients, and
/// its catalog would send its own clients to the original, which accepts their tokens.
pub fn find_virtual_ip(settings: &Settings) -> Option<IpAddr> {
    check_confirmed(settings).ok().and_then(|()| settings.get(&API_VIRTUAL_IP))
}

/// The write that marks a store as a copy, for the commit that completes a restore.
pub fn mark_as_copy() -> Txn {
    let mut txn = Txn::new();
    crate::source::put_cell_value(&mut txn, REPLACES_ORIGINAL.spec(), "false");
    txn
}
