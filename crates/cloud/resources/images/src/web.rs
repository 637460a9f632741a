//! Web downloads for the image service: a URL is checked and opened, and its data is handled like an upload.
//!
//! Users choose the URL, and the cloud's own machines fetch it. To prevent SSRF, only public addresses and those that
//! the operator allows are opened ([`address`]). [`client`] resolves a name once, checks the result, and connects to
//! that.

pub mod address;
pub mod client;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;

/// Opens URLs.
#[async_trait]
pub trait Web: Send + Sync {
    /// Rejects a URL that would never be opened, judging by the URL alone. Makes no network calls.
    fn check(&self, url: &str) -> Result<(), WebError>;

    /// Opens a URL; returns when its data begins.
    async fn open(&self, url: &str) -> Result<Download, WebError>;
}

/// Data that arrives from the web.
pub struct Download {
    /// The size, if the server declares it.
    pub size_bytes: Option<u64>,
    /// The bytes.
    pub body: BoxStream<'static, Result<Bytes, String>>,
}

/// Why a URL was not opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WebError {
    /// The URL cannot be parsed.
    #[error("{url:?} is not a valid URL: {reason}")]
    Malformed {
        /// The URL.
        url: String,
        /// The problem.
        reason: String,
    },
    /// Neither http nor https.
    #[error("images are fetched by http and https only, not by {scheme}")]
    Scheme {
        /// The scheme.
        scheme: String,
    },
    /// The URL has credentials, which would be stored and shown in task lists.
    #[error("the address has a user name or a password in it: such addresses are not fetched")]
    Credentials,
    /// The address is not allowed.
    #[error("{address} is not public, but {kind}: the operator must allow such addresses with image.import_from")]
    NotPublic {
        /// The address.
        address: IpAddr,
        /// The kind of address.
        kind: &'static str,
    },
    /// The port is not allowed.
    #[error(
        "port {port} of {host} is not allowed: public addresses are fetched on ports 80 and 443, and the \
         operator must allow others with image.import_from"
    )]
    Port {
        /// The host.
        host: String,
        /// The port.
        port: u16,
    },
    /// The name does not resolve, or resolves to no allowed address. Users cannot tell which, so that they cannot probe
    /// for internal names.
    #[error(
        "the name {host} resolves to no address from which images are fetched: it must be public, or allowed \
         by the operator with image.import_from"
    )]
    Unresolved {
        /// The name.
        host: String,
    },
    /// No connection.
    #[error("{host} cannot be reached: {reason}")]
    Unreachable {
        /// The name.
        host: String,
        /// The cause.
        reason: String,
    },
    /// The response is not valid HTTP.
    #[error("{host} sent an invalid response: {reason}")]
    InvalidResponse {
        /// The name.
        host: String,
        /// The cause.
        reason: String,
    },
    /// The request timed out.
    #[error("{host} did not answer within {seconds} seconds")]
    Timeout {
        /// The name.
        host: String,
        /// The timeout.
        seconds: u64,
    },
    /// An unexpected HTTP status.
    #[error("{host} answered with status {status} instead of the image")]
    Status {
        /// The name.
        host: String,
        /// The status.
        status: u16,
    },
    /// Too many redirects.
    #[error("the address redirects more than {max} times")]
    Redirects {
        /// The limit.
        max: usize,
    },
}
