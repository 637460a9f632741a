//! The members of the cell: join tokens, members, and revoked keys.
//!
//! A process that does not share a home with the CA joins: it sends a token, which an operator created for one role,
//! and a key that it generated itself. One commit consumes the token and records the key. That record then gives the
//! member its rights: the same key gets the same answer again, and can renew its certificate. Removing the member
//! revokes the key for good. [`renewal`] decides on later certificates, also after a long absence.
//!
//! [`decide`] contains the rules, over one state of the store; [`MemberRegistry`] reads, decides, and commits; an
//! [`Invite`] is the text form of a token. [`rotation`] has the phases in which a CA is replaced.
//!
//! Deliberately absent: certificates and keys themselves, sockets, and any judgement of which processes are alive.

#[cfg(test)]
mod tests;

pub mod decide;
pub mod host;
mod invite;
mod record;
mod refusal;
mod registry;
pub mod renewal;
pub mod rotation;
mod stored;

pub use decide::{Holdings, Join, Removal};
pub use invite::{Invite, NoInvite};
pub use record::{
    ApprovalRequest, GrantedCertificate, JoinToken, Member, REFUSED_REVISION_TABLE, RemovedMember, TokenHash, Use,
    refused, refused_revision,
};
pub use refusal::Refusal;
pub use registry::{Error, MemberRegistry};

store::tables! {
    /// All tables of this crate.
    pub TABLES: host::Host, record::JoinToken, record::Member, record::RemovedMember, record::RemovedHead, rotation::Rotation
}
