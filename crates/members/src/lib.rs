//! The members of the cell: join tokens, members, and keys that are refused.
//!
//! A process that does not share a home with the authority joins: it sends a token, which an operator made for one role, and a
//! key that it made itself. One commit uses the token and records the key. From then on, that record gives the member its
//! rights: the same key gets the same answer again, and can renew its certificate. Removing the member puts the key on the list
//! of refused keys, until the last certificate that may have been issued for it has expired.
//!
//! [`decide`] contains the rules, over one state of the store; [`Desk`] reads, decides, and commits; an [`Invite`] is a token
//! as people pass it on.
//!
//! Deliberately absent: certificates and keys themselves, sockets, and any judgement of which processes are alive.

#[cfg(test)]
mod tests;

pub mod decide;
mod desk;
mod invite;
mod record;
mod stored;

pub use decide::{Holdings, Join, Refusal, Removal};
pub use desk::{Desk, Error};
pub use invite::{Invite, NoInvite};
pub use record::{JoinToken, Member, Removed, TokenHash, Use, refused, refused_revision};

store::tables! {
    /// All tables of this crate.
    pub TABLES: record::JoinToken, record::Member, record::Removed, record::RemovedHead
}
