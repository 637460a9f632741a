//! A client of the Barbican in the catalog. Each call has a deadline and a size limit.
//!
//! Redirects are not followed, since calls carry a token. Errors never quote a response, which may contain a key.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Empty};
use key_manager::{ContainerId, Reference, SecretId};
use rpc::web;
use serde_json::Value;
use world::World;

use super::error::ReadError;

/// The deadline of one call, from name resolution to the last byte.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Barbican's own default is 20,000 bytes for a secret.
const RESPONSE_BYTES_MAX: usize = 512 * 1024;

/// The connections of one request.
pub(super) struct Barbican {
    world: World,
    /// The endpoint, without the API's version.
    root: String,
    client: web::Client<Empty<Bytes>>,
}

impl Barbican {
    /// Trusts the CAs of this host.
    pub(super) fn new(world: &World, endpoint: &str) -> Result<Barbican, ReadError> {
        let tls = identity_backends::client_config("").map_err(|error| ReadError::Unavailable(error.to_string()))?;
        // uWSGI closes connections without announcing it, so a call on a reused one may fail.
        let client = web::create_client(world, Arc::unwrap_or_clone(tls), web::Reuse::Nothing);
        // Catalogs have it with and without the version.
        let root = endpoint.trim_end_matches('/').trim_end_matches("/v1").to_owned();
        Ok(Barbican { world: world.clone(), root, client })
    }

    pub(super) async fn read_payload(&self, token: &HeaderValue, id: SecretId) -> Result<Vec<u8>, ReadError> {
        // Barbican serves text under this type too.
        self.get(token, &format!("secrets/{id}/payload"), "application/octet-stream").await
    }

    /// The secrets of a container, by name.
    pub(super) async fn read_container(
        &self,
        token: &HeaderValue,
        id: ContainerId,
    ) -> Result<BTreeMap<String, SecretId>, ReadError> {
        let body = self.get(token, &format!("containers/{id}"), "application/json").await?;
        let container: Value = serde_json::from_slice(&body).unwrap_or_default();
        let entries = container["secret_refs"].as_array().ok_or_else(|| self.report("did not send a container"))?;
        let secrets =
            entries.iter().filter_map(|entry| match entry["secret_ref"].as_str()?.parse::<Reference>().ok()? {
                Reference::Secret(id) => Some((entry["name"].as_str()?.to_owned(), id)),
                Reference::Container(_) => None,
            });
        Ok(secrets.collect())
    }

    async fn get(&self, token: &HeaderValue, path: &str, media_type: &str) -> Result<Vec<u8>, ReadError> {
        let request =
            Request::get(format!("{}/v1/{path}", self.root)).header(ACCEPT, media_type).header("x-auth-token", token);
        let request = request.body(Empty::new()).map_err(|_| self.report("has an invalid URL in the catalog"))?;
        let received = self.world.timeout(CALL_TIMEOUT, Box::pin(self.send(request))).await;
        received.unwrap_or_else(|_| Err(self.report(&format!("did not respond within {} s", CALL_TIMEOUT.as_secs()))))
    }

    async fn send(&self, request: Request<Empty<Bytes>>) -> Result<Vec<u8>, ReadError> {
        let mut response = self.client.request(request).await.map_err(|error| self.report_transport(&error))?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Err(ReadError::NotFound),
            StatusCode::FORBIDDEN => return Err(ReadError::Forbidden),
            // Also 401: this API has just accepted the token, so the fault is in Barbican's settings.
            status => return Err(self.report(&format!("responded with {status}"))),
        }
        let mut body = Vec::new();
        while let Some(frame) = response.body_mut().frame().await {
            let data = frame.map_err(|error| self.report_transport(&error))?.into_data().unwrap_or_default();
            body.extend_from_slice(&data);
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(ReadError::TooLarge(RESPONSE_BYTES_MAX));
            }
        }
        Ok(body)
    }

    fn report_transport(&self, error: &(dyn Error + 'static)) -> ReadError {
        let cause = telemetry::problems::printable(&web::find_cause(error).to_string());
        self.report(&format!("is unreachable ({cause})"))
    }

    fn report(&self, cause: &str) -> ReadError {
        tracing::warn!(endpoint = self.root.as_str(), cause, "cannot read a certificate from Barbican");
        ReadError::Unavailable(format!("Barbican {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Reads a payload from a server that sends this status and body.
    async fn read_from(status: &str, body: &str) -> Result<Vec<u8>, ReadError> {
        let world: World = world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let barbican = Barbican::new(&world, &format!("http://{}/keys/v1/", listener.local_addr().unwrap())).unwrap();
        let serve = async {
            let mut stream = listener.accept().await.unwrap().0;
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            let response = format!("HTTP/1.1 {status}\r\nlocation: /\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let _client_may_close = stream.write_all(response.as_bytes()).await;
        };
        // Without the deadline, which a stalled machine would exceed.
        let request = Request::get(barbican.root.as_str()).body(Empty::new()).unwrap();
        assert_eq!(request.uri().path(), "/keys");
        tokio::join!(barbican.send(request), serve).0
    }

    #[tokio::test]
    async fn responses_are_bounded_and_never_quoted() {
        assert_eq!(read_from("200 OK", "key").await, Ok(b"key".to_vec()));
        assert_eq!(read_from("403 Forbidden", "").await, Err(ReadError::Forbidden));
        assert_eq!(read_from("404 Not Found", "").await, Err(ReadError::NotFound));
        let large = "x".repeat(RESPONSE_BYTES_MAX + 1);
        assert_eq!(read_from("200 OK", &large).await, Err(ReadError::TooLarge(RESPONSE_BYTES_MAX)));
        for status in ["302 Found", "401 Unauthorized", "500 Internal Server Error"] {
            let expected = ReadError::Unavailable(format!("Barbican responded with {status}"));
            assert_eq!(read_from(status, "key").await, Err(expected));
        }
    }
}
