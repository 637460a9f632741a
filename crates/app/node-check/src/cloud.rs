//! The part of an API client that the checks need.

use serde_json::Value;

/// A service of the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// The compute API, at microversion 2.87.
    Compute,
    /// The image API.
    Image,
    /// The network API.
    Network,
}

/// A client that is logged in as an administrator. A status other than 2xx is an error, except 404 for a deletion.
pub trait Cloud {
    /// The id of its project.
    fn project(&self) -> &str;
    /// Sends a `GET`.
    fn get(&self, service: Service, path: &str) -> anyhow::Result<Value>;
    /// Sends a `POST`.
    fn post(&self, service: Service, path: &str, body: &Value) -> anyhow::Result<Value>;
    /// Sends a `DELETE`.
    fn delete(&self, service: Service, path: &str) -> anyhow::Result<()>;
}

/// The elements of a JSON array; none for another value.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A JSON string; empty for another value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
