//! The operations of an LDAP server that are needed here, so that tests can supply a directory on simulated time.

use async_trait::async_trait;
use identity::directory::{LdapSettings, ServerUrl};
use ldap3::Scope;

use super::entry::Entry;
use super::error::ServerError;

/// The filter that every entry matches.
pub(super) const ANY: &str = "(objectClass=*)";

/// A filter for the entries that have `value`. Every value enters a filter here, so that it cannot become syntax.
pub(super) fn match_value(attribute: &str, value: impl AsRef<[u8]>) -> String {
    let mut filter = format!("({attribute}=");
    for byte in value.as_ref() {
        if byte.is_ascii_alphanumeric() || b" ,-.=@_".contains(byte) {
            filter.push(char::from(*byte));
        } else {
            filter.push('\\');
            filter.push_str(&hex::encode([*byte]));
        }
    }
    filter + ")"
}

#[derive(Clone, Debug)]
pub(super) struct Search {
    pub(super) base: String,
    pub(super) scope: Scope,
    pub(super) filter: String,
    pub(super) attributes: Vec<String>,
    /// The cookie of the previous page; empty for the first.
    pub(super) cookie: Vec<u8>,
}

impl Search {
    /// Reads the entry `dn`.
    pub(super) fn of_entry(dn: &str, attributes: &[&str]) -> Search {
        let attributes = attributes.iter().map(|name| (*name).to_owned()).collect();
        Search { base: dn.to_owned(), scope: Scope::Base, filter: ANY.to_owned(), attributes, cookie: Vec::new() }
    }

    /// Restricts it to the entries that also match `filter`.
    pub(super) fn restrict(self, filter: &str) -> Search {
        Search { filter: format!("(&{filter}{})", self.filter), ..self }
    }
}

#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) entries: Vec<Entry>,
    /// Empty on the last page.
    pub(super) cookie: Vec<u8>,
}

#[async_trait]
pub(super) trait Connector: Send + Sync {
    /// Opens an encrypted connection to a verified server.
    async fn connect(&self, settings: &LdapSettings, server: &ServerUrl) -> Result<Box<dyn Connection>, ServerError>;
}

/// Dropping it closes the connection. Callers set the deadlines.
#[async_trait]
pub(super) trait Connection: Send + Sync {
    async fn bind(&mut self, dn: &str, password: &str) -> Result<(), ServerError>;
    /// One page. Any result but success is an error, even after entries.
    async fn search(&mut self, search: &Search) -> Result<Page, ServerError>;
}
