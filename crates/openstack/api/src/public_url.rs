//! The URL at which clients reach the API. An operator can change it while the process runs.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::RwLock;

/// `https://host:port`, without a trailing slash. Cloning shares it.
///
/// Responses borrow the text for each of their links, so it is never freed. That costs a few bytes for each change.
#[derive(Clone, Debug)]
pub struct PublicUrl(Arc<RwLock<&'static str>>);

impl PublicUrl {
    /// Uses `url` in all further responses.
    pub fn replace(&self, url: &str) {
        let mut current = self.0.write();
        if *current != url {
            *current = url.to_owned().leak();
        }
    }

    /// The current URL.
    pub fn as_str(&self) -> &'static str {
        *self.0.read()
    }
}

impl From<&str> for PublicUrl {
    fn from(url: &str) -> PublicUrl {
        let text: &'static str = url.to_owned().leak();
        PublicUrl(Arc::new(RwLock::new(text)))
    }
}

impl Deref for PublicUrl {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Display for PublicUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}
