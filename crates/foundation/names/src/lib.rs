//! The client side of the name service: which processes there are, by role.
//!
//! - A [`Listing`] describes one process: its addresses, roles and condition, and its liveness [`Status`] with the
//!   evidence.
//! - A [`Directory`] holds the listings that this process has received, in the order of one liveness instance. A change is
//!   applied if it is the next one; otherwise everything is asked for again.
//! - [`BalancedPeers`] provides channels by role. Each call goes to a process that accepts calls: in the same zone if
//!   possible, and there to the one with the fewest calls in flight. No call fails because a process left.
//!
//! Deliberately absent: any judgement of which processes are alive (`liveness` has that), and any disk. A process that starts
//! knows a few static addresses, and everything else from here.

mod balance;
mod directory;
mod listing;

pub use balance::{BalancedPeers, LocalProcess};
pub use directory::{Change, Directory, OutOfOrder, Version};
pub use listing::{Cause, DeathEvidence, FormatRange, Listing, Observer, Purpose, Status};
