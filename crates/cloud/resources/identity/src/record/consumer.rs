//! OAuth 1.0a consumers.

use proto::identity::state::v1 as stored;
use store::{About, Record, RecordLimit, Redaction, WrittenBy};

use super::Extra;

/// An OAuth client application.
#[derive(Clone, PartialEq, Eq)]
pub struct Consumer {
    /// Its id.
    pub id: String,
    /// The description.
    pub description: String,
    /// A PHC string.
    pub secret_hash: String,
    /// Extra attributes.
    pub extra: Extra,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Consumer({})", self.id)
    }
}

impl Record for Consumer {
    const TABLE: &'static str = "oauth-consumer/";
    const ABOUT: About<Consumer> =
        About::new("OAuth consumer", WrittenBy::Api, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = stored::Consumer;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::Consumer {
        let Consumer { id, description, secret_hash, extra } = self.clone();
        stored::Consumer { id, description, secret_hash, extra_json: extra.to_stored() }
    }
    fn from_stored(stored: stored::Consumer) -> Result<Consumer, String> {
        let stored::Consumer { id, description, secret_hash, extra_json } = stored;
        Ok(Consumer { id, description, secret_hash, extra: Extra::from_stored(extra_json) })
    }
}
