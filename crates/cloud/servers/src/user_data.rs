//! User data and injected files, stored apart from the server's record because listings do not need them.

use bytes::Bytes;
use proto::compute::state::v1 as stored;
use store::{About, Record, WrittenBy};
use world::ids::uuid::Uuid;

use crate::server::ServerId;

/// User data of a server. Keyed by the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserData {
    /// The server.
    pub server: ServerId,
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
    const ABOUT: About<UserData> = About::new("user data", WrittenBy::Both);
    type Stored = stored::UserData;

    fn id(&self) -> String {
        self.server.to_string()
    }

    fn to_stored(&self) -> stored::UserData {
        let file = |file: &File| stored::File { path: file.path.clone(), content: file.content.clone() };
        stored::UserData { content: self.content.clone(), files: self.files.iter().map(file).collect() }
    }

    fn from_stored(stored: stored::UserData) -> Result<UserData, String> {
        let file = |file: stored::File| File { path: file.path, content: file.content };
        let files = stored.files.into_iter().map(file).collect();
        Ok(UserData { server: ServerId::from_uuid(Uuid::nil()), content: stored.content, files })
    }
}
