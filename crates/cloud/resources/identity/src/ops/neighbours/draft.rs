//! The transaction of a registration while it is planned, and the causes for which it is refused.

use store::{Reader, Record, Txn};

use crate::error::Error;
use crate::service::Identity;

/// A registration was refused or has failed. The messages are for operators.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum NeighbourError {
    #[error("the cell itself serves the type {0:?}. Choose another type")]
    BuiltIn(String),
    #[error(
        "the type {service_type:?} is registered as {name:?}. Use that name, or run `mainstay service remove` first"
    )]
    TypeTaken { service_type: String, name: String },
    #[error(
        "the user {0:?} exists, and is not a service's user. Choose another name, with --type, or confirm with `openstack \
         role add --project service --user {0} service`"
    )]
    UserTaken(String),
    #[error(
        "the domain {domain:?} has other users. Rename it, or confirm that it is for stacks: create its user {admin:?} \
         with the role admin on the domain"
    )]
    DomainTaken { domain: &'static str, admin: &'static str },
    #[error("the user {0:?} belongs in a domain whose users come from LDAP. Register this service with `openstack`")]
    DirectoryDomain(String),
    #[error("the deletion of the user {0:?} is incomplete. Repeat `mainstay service remove` first")]
    Removing(String),
    #[error("another request is changing the same passwords. Repeat this one")]
    Conflict,
    #[error(transparent)]
    Identity(#[from] Error),
}

impl From<store::DecodeError> for NeighbourError {
    fn from(error: store::DecodeError) -> NeighbourError {
        NeighbourError::Identity(error.into())
    }
}

pub(super) struct Draft<'a> {
    pub(super) identity: &'a Identity,
    pub(super) reader: &'a Reader<'a>,
    pub(super) txn: Txn,
    pub(super) changes: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(identity: &'a Identity, reader: &'a Reader<'a>) -> Draft<'a> {
        Draft { identity, reader, txn: Txn::new(), changes: Vec::new(), warnings: Vec::new() }
    }

    /// Creates `record`, or replaces the version that was read.
    pub(super) fn put(&mut self, record: &impl Record) {
        self.txn.upsert(record.key(), self.reader.revision_of(&record.key()), record.encode());
    }

    /// Reports a disabled record. An administrator has disabled it on purpose, so a registration does not enable it.
    pub(super) fn check_enabled(&mut self, is_enabled: bool, noun: &str, id: &str) {
        if !is_enabled {
            self.warnings.push(format!("the {noun} is disabled. Run `openstack {noun} set --enable {id}`"));
        }
    }
}
