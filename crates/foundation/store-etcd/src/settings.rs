//! How to reach a cluster, and the errors of invalid settings.

use crate::revision::GENERATION_MAX;
use crate::tls::Tls;

/// The settings of a cell's store on etcd.
#[derive(Clone)]
pub struct Settings {
    /// etcd's members: `https://HOST:PORT` each. With `http://` all traffic is in plain text.
    pub endpoints: Vec<String>,
    /// The TLS certificates; without them only `http://` is possible.
    pub tls: Option<Tls>,
    /// The prefix of all keys of the cell, such as `/mainstay/CELL/`. Nothing else may write there.
    pub prefix: String,
    /// How often the cell has been restored from a backup: the upper part of every revision. All processes that open the cell
    /// must use the same.
    pub generation: u32,
    /// The user, if etcd asks for a password as well.
    pub user: Option<User>,
}

/// An etcd user.
#[derive(Clone)]
pub struct User {
    /// The name.
    pub name: String,
    /// The password: a secret.
    pub password: String,
}

/// The store cannot be opened with these settings. Nothing was sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// No endpoint is named.
    #[error("no etcd endpoint is configured; at least one is needed")]
    NoEndpoint,
    /// An endpoint is malformed.
    #[error("{0:?} is not an etcd endpoint: use https://HOST:PORT")]
    Endpoint(String),
    /// An endpoint requires TLS, but no certificate is configured.
    #[error("{0} is reached by TLS, which needs an authority, a certificate and its key; none are given")]
    NoCertificate(String),
    /// Key, certificate or authority cannot be used.
    #[error("TLS to etcd is not possible: {0}")]
    Tls(String),
    /// The prefix is empty or does not end with a slash.
    #[error("{0:?} cannot be the prefix of a cell's keys: it must end with a slash")]
    Prefix(String),
    /// The generation is too large to be a part of revisions.
    #[error("generation {0} is too large; at most {GENERATION_MAX} is possible")]
    Generation(u32),
}
