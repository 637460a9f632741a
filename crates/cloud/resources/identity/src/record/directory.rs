//! The record that orders the synchronizations of several processes, from several servers.

use auth::DomainId;
use proto::identity::state::v1 as stored;
use store::{About, AuditClass, Record, RecordLimit, Redaction, WrittenBy};

/// The last synchronization that changed a domain's records. It is deleted with the domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryState {
    /// The domain.
    pub domain: DomainId,
    /// The random id of the pass that committed last.
    pub pass: u64,
    /// The server whose content the records have; `None`: they have the revocations of several servers.
    pub server: Option<String>,
    /// The latest modification time that was applied, by the directory's clock.
    pub modified: u64,
}

impl Record for DirectoryState {
    const TABLE: &'static str = "directory-state/";
    const ABOUT: About<DirectoryState> = About::new("state of a directory", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::DirectoryState;
    type Id = DomainId;

    fn id(&self) -> String {
        self.domain.to_string()
    }
    fn to_stored(&self) -> stored::DirectoryState {
        stored::DirectoryState {
            domain_id: self.domain.to_string(),
            pass: self.pass,
            server: self.server.clone().unwrap_or_default(),
            modified: self.modified,
        }
    }
    fn from_stored(stored: stored::DirectoryState) -> Result<DirectoryState, String> {
        Ok(DirectoryState {
            domain: super::id(&stored.domain_id)?,
            pass: stored.pass,
            server: Some(stored.server).filter(|server| !server.is_empty()),
            modified: stored.modified,
        })
    }
}
