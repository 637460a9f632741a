//! A small client of the public API: logs in with the cell's `openrc`, finds services in the catalog, and trusts only
//! the certificates that it names.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::Value;
use ureq::http;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector as _, TcpConnector};

pub use super::tls::TlsConnector;
use crate::openrc::Credentials;

/// The timeout of every request but an upload.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest silence during an upload. The cell syncs and replicates the data before it responds.
const UPLOAD_SILENCE_MAX: Duration = Duration::from_secs(600);
/// The media type of a `PATCH`, which only the image API has.
const IMAGE_PATCH: &str = "application/openstack-images-v2.1-json-patch";

/// A service of the catalog.
#[derive(Debug, Clone, Copy)]
pub enum Service {
    Compute,
    Image,
    Network,
}

impl Service {
    fn kind(self) -> &'static str {
        match self {
            Service::Compute => "compute",
            Service::Image => "image",
            Service::Network => "network",
        }
    }

    /// The version prefix between the catalog endpoint and a resource. Compute's endpoint already includes its version.
    fn prefix(self) -> &'static str {
        match self {
            Service::Compute => "",
            Service::Image => "/v2",
            Service::Network => "/v2.0",
        }
    }
}

/// An HTTP response with any status; the caller decides whether it is an error.
pub struct ApiResponse {
    pub status: u16,
    pub request_id: Option<String>,
    pub body: Value,
}

impl ApiResponse {
    fn read(mut response: http::Response<ureq::Body>) -> anyhow::Result<ApiResponse> {
        let id = response.headers().get("x-openstack-request-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
        let text = response.body_mut().read_to_string()?;
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        Ok(ApiResponse { status: response.status().as_u16(), request_id: id, body })
    }

    /// The body of a success, or else the API's message as an error.
    pub fn into_result(self) -> anyhow::Result<Value> {
        if (200..300).contains(&self.status) {
            return Ok(self.body);
        }
        // Most services wrap the message in an object whose name varies.
        let wrapped = self.body.as_object().into_iter().flat_map(|body| body.values());
        let message = wrapped.chain([&self.body]).find_map(|error| error["message"].as_str()).or(self.body.as_str());
        let message = message.map_or_else(|| self.body.to_string(), strip_html);
        bail!("{} (HTTP {})", message.trim(), self.status)
    }
}

/// The message of an error page. The image API sends HTML, as Glance does.
fn strip_html(page: &str) -> String {
    let Some((_, rest)) = page.split_once("</h1>") else { return page.to_owned() };
    let text = rest.split('<').next().unwrap_or_default().to_owned();
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&amp;", "&")];
    entities.into_iter().fold(text, |text, (entity, character)| text.replace(entity, character))
}

/// A logged-in client.
pub struct Api {
    agent: ureq::Agent,
    token: String,
    pub project: String,
    endpoints: BTreeMap<String, String>,
    compute_version: Option<&'static str>,
}

impl Api {
    /// Logs in with `openrc`, or else with the administrator's credentials in the cell's home.
    pub fn login_as_admin(home: Option<&Path>, openrc: Option<&Path>) -> anyhow::Result<Api> {
        match openrc {
            Some(file) => Api::login(file),
            None => Api::login(&crate::home::which(home)?.join("openrc"))
                .context("this command needs a running cell, and the openrc of a control host's home or --openrc FILE"),
        }
    }

    /// Logs in with the variables of an `openrc`.
    pub fn login(openrc: &Path) -> anyhow::Result<Api> {
        let unusable = || format!("cannot use {}", openrc.display());
        let text = config::text_file::read(openrc).with_context(|| format!("cannot read {}", openrc.display()))?;
        let credentials = Credentials::parse(&text, &|name| std::env::var(name).ok()).with_context(unusable)?;
        let Credentials { url, name, body, cacert } = credentials;
        let agent = agent(load_trust(openrc, cacert.as_deref())?);
        let url = url.trim_end_matches('/');
        let url = if url.ends_with("/v3") { url.to_owned() } else { format!("{url}/v3") };
        let response = agent.post(format!("{url}/auth/tokens")).send_json(&body);
        let trust = if cacert.is_some() { "" } else { " with the system's CAs, since OS_CACERT is not set" };
        let mut response = response.with_context(|| format!("cannot log in at {url}{trust}"))?;
        let status = response.status();
        let token = response.headers().get("x-subject-token").and_then(|token| token.to_str().ok()).map(str::to_owned);
        let answer: Value = response.body_mut().read_json().unwrap_or_default();
        let Some(token) = token.filter(|_| status.is_success()) else {
            bail!("no token for {name} ({status}): {answer}");
        };
        let project = text_at(&answer, "/token/project/id")?;
        Ok(Api { agent, token, project, endpoints: endpoints(&answer), compute_version: None })
    }

    /// The same client with a microversion of the compute API.
    pub fn with_compute_version(self, version: &'static str) -> Api {
        Api { compute_version: Some(version), ..self }
    }

    pub fn get(&self, service: Service, path: &str) -> anyhow::Result<Value> {
        self.accepted(http::Method::GET, service, path, None)
    }

    pub fn post(&self, service: Service, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.accepted(http::Method::POST, service, path, Some(body))
    }

    pub fn put(&self, service: Service, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.accepted(http::Method::PUT, service, path, Some(body))
    }

    pub fn patch_image(&self, id: &str, operations: &Value) -> anyhow::Result<Value> {
        self.accepted(http::Method::PATCH, Service::Image, &format!("/images/{id}"), Some(operations))
    }

    /// Streams a file, which must be at its start, as the data of an image.
    pub fn upload_image(&self, id: &str, mut file: fs::File) -> anyhow::Result<()> {
        let config = self.agent.put(self.locate(Service::Image, &format!("/images/{id}/file"))?).config();
        let request = config
            .timeout_global(None)
            .timeout_connect(Some(REQUEST_TIMEOUT))
            .timeout_await_100(Some(REQUEST_TIMEOUT))
            .timeout_per_read(Some(UPLOAD_SILENCE_MAX))
            .timeout_per_write(Some(UPLOAD_SILENCE_MAX))
            .build()
            .header("x-auth-token", &self.token)
            .header("accept", "application/json")
            .header("content-type", "application/octet-stream")
            .header("content-length", file.metadata()?.len())
            // Otherwise a refusal for lack of space or quota would appear as a broken pipe.
            .header("expect", "100-continue");
        ApiResponse::read(request.send(ureq::SendBody::from_reader(&mut file))?)?.into_result().map(drop)
    }

    pub fn delete(&self, service: Service, path: &str) -> anyhow::Result<ApiResponse> {
        self.call(http::Method::DELETE, service, path, None)
    }

    fn accepted(
        &self,
        method: http::Method,
        service: Service,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<Value> {
        self.call(method.clone(), service, path, body)?.into_result().with_context(|| format!("{method} {path}"))
    }

    fn locate(&self, service: Service, path: &str) -> anyhow::Result<String> {
        let kind = service.kind();
        let endpoint = self.endpoints.get(kind).with_context(|| format!("the catalog has no {kind} service"))?;
        Ok(format!("{}{}{path}", endpoint.trim_end_matches('/'), service.prefix()))
    }

    pub fn call(
        &self,
        method: http::Method,
        service: Service,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<ApiResponse> {
        let url = self.locate(service, path)?;
        let request = http::Request::builder().method(&method).uri(&url).header("x-auth-token", &self.token);
        let mut request = request.header("accept", "application/json");
        if let (Service::Compute, Some(version)) = (service, self.compute_version) {
            request = request.header("openstack-api-version", format!("compute {version}"));
        }
        let response = match body {
            Some(body) => {
                let media_type = if method == http::Method::PATCH { IMAGE_PATCH } else { "application/json" };
                self.agent.run(request.header("content-type", media_type).body(serde_json::to_vec(body)?)?)
            }
            None => self.agent.run(request.body(())?),
        };
        ApiResponse::read(response.with_context(|| format!("{method} {url}"))?)
    }
}

/// The string at a JSON pointer in a response.
pub fn text_at(answer: &Value, pointer: &str) -> anyhow::Result<String> {
    let text = answer.pointer(pointer).and_then(Value::as_str);
    text.map(str::to_owned).with_context(|| format!("the answer has nothing at {pointer}: {answer}"))
}

fn load_trust(openrc: &Path, cacert: Option<&Path>) -> anyhow::Result<TlsConnector> {
    let Some(named) = cacert else {
        return TlsConnector::trusting(&blobstore::authorities::system_bundle().context("OS_CACERT is not set")?);
    };
    // An openrc that was copied to another host has its certificate beside it.
    let beside =
        named.file_name().map(|name| openrc.with_file_name(name)).filter(|file| !named.exists() && file.exists());
    let file = beside.as_deref().unwrap_or(named);
    let pem = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    TlsConnector::trusting(&pem).with_context(|| format!("{} has no usable certificate", file.display()))
}

fn agent(tls: TlsConnector) -> ureq::Agent {
    // Do not treat error statuses as transport errors: their bodies should be shown to the user.
    let config = ureq::Agent::config_builder().http_status_as_error(false).https_only(true).proxy(None);
    let config = config.timeout_global(Some(REQUEST_TIMEOUT)).build();
    ureq::Agent::with_parts(config, ().chain(TcpConnector::default()).chain(tls), DefaultResolver::default())
}

/// Each service's public address.
fn endpoints(token: &Value) -> BTreeMap<String, String> {
    let mut endpoints = BTreeMap::new();
    for service in token.pointer("/token/catalog").and_then(Value::as_array).into_iter().flatten() {
        for endpoint in service["endpoints"].as_array().into_iter().flatten() {
            if let ("public", Some(kind), Some(url)) =
                (endpoint["interface"].as_str().unwrap_or_default(), service["type"].as_str(), endpoint["url"].as_str())
            {
                endpoints.insert(kind.to_owned(), url.to_owned());
            }
        }
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_public_addresses_are_taken_from_the_catalog() {
        let endpoint = |interface: &str, url: &str| json!({ "interface": interface, "url": url });
        let catalog =
            json!([{ "type": "compute", "endpoints": [endpoint("public", "https://a"), endpoint("admin", "b")] }]);
        let read = endpoints(&json!({ "token": { "catalog": catalog } }));
        assert_eq!(read, BTreeMap::from([("compute".to_owned(), "https://a".to_owned())]));
    }
}
