//! User data and injected files, stored apart from the server's record because listings do not need them.

use bytes::Bytes;
use proto::compute::state::v1 as stored;
use store::{About, AuditClass, OwnerField, Record, RecordLimit, Redaction, WrittenBy};
use world::ids::uuid::Uuid;

use crate::server::ServerId;

/// User data of a server. Keyed by the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserData {
    /// The server.
    pub server: ServerId,
    /// The server's project. Empty in a record of the previous release.
    pub project: String,
    /// The decoded user data.
    pub content: Bytes,
    /// The injected files.
    pub files: Vec<File>,
}

/// An injected file, which the guest reads from its metadata and installs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its path in the guest.
    pub path: String,
    /// Its content.
    pub content: Bytes,
}

impl Record for UserData {
    const TABLE: &'static str = "srv/user-data/";
    const ABOUT: About<UserData> = About::new(
        "user data",
        WrittenBy::Both,
        RecordLimit::Quota { name: "instances", owner: OwnerField::project(&[3]), free_bytes: 16 * 1024 },
    )
    .with_redaction(Redaction::Included)
    .with_audit_class(AuditClass::Internal);
    type Stored = stored::UserData;
    type Id = ServerId;

    fn id(&self) -> String {
        self.server.to_string()
    }

    fn to_stored(&self) -> stored::UserData {
        let file = |file: &File| stored::File { path: file.path.clone(), content: file.content.clone() };
        let files = self.files.iter().map(file).collect();
        stored::UserData { content: self.content.clone(), files, project: self.project.clone() }
    }

    fn from_stored(stored: stored::UserData) -> Result<UserData, String> {
        let file = |file: stored::File| File { path: file.path, content: file.content };
        let files = stored.files.into_iter().map(file).collect();
        Ok(UserData {
            server: ServerId::from_uuid(Uuid::nil()),
            project: stored.project,
            content: stored.content,
            files,
        })
    }
}
