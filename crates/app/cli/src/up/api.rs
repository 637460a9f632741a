//! A small client of the public API: logs in with the cell's `openrc`, finds services in the catalog, and trusts only
//! the certificates that it names.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use api_client::https::{ApiResponse, REQUEST_TIMEOUT, Trust};
use daemon::openrc::Credentials;
use serde_json::Value;
use ureq::http;

use crate::args::{ClientArgs, RemoteArgs};
use crate::client::choice::Choice;
use crate::remote::{CONSOLE_HEADER, Session};

/// The longest silence during an upload. The cell syncs and replicates the data before it responds.
const UPLOAD_SILENCE_MAX: Duration = Duration::from_secs(600);
/// The media type of a `PATCH`, which only the image API has.
const IMAGE_PATCH: &str = "application/openstack-images-v2.1-json-patch";

/// A service of the catalog.
#[derive(Debug, Clone, Copy)]
pub enum Service {
    Compute,
    Identity,
    Image,
    Network,
}

impl Service {
    fn kind(self) -> &'static str {
        match self {
            Service::Compute => "compute",
            Service::Identity => "identity",
            Service::Image => "image",
            Service::Network => "network",
        }
    }

    /// The version prefix between the catalog endpoint and a resource. Some endpoints include their version.
    fn prefix(self) -> &'static str {
        match self {
            Service::Compute | Service::Identity => "",
            Service::Image => "/v2",
            Service::Network => "/v2.0",
        }
    }
}

/// The source of a command's administrative rights in the OpenStack APIs.
pub enum AdminAccess {
    Openrc(PathBuf),
    /// The `openrc` in this home, or else in the usual one.
    Home(Option<PathBuf>),
    Operator(Session),
}

impl AdminAccess {
    pub fn select(args: &ClientArgs, openrc: Option<&Path>) -> anyhow::Result<AdminAccess> {
        if let Some(file) = openrc {
            ensure!(args.remote == RemoteArgs::default(), "--openrc selects a cell too: pass only one such option");
            return Ok(AdminAccess::Openrc(file.to_owned()));
        }
        Ok(match Choice::resolve(args)? {
            Choice::Home(named) => AdminAccess::Home(named),
            Choice::Remote(account) => AdminAccess::Operator(account.log_in()?),
        })
    }

    pub fn log_in(&self) -> anyhow::Result<Api> {
        match self {
            AdminAccess::Openrc(file) => Api::login(file),
            AdminAccess::Home(named) => Api::login(&daemon::home::which(named.as_deref())?.join("openrc"))
                .context("this command needs a running cell, and the openrc of a control host's home or --openrc FILE"),
            AdminAccess::Operator(session) => Api::for_operator(session),
        }
    }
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
    /// Uses the console's proxy, in which an operator needs no role in a project.
    fn for_operator(session: &Session) -> anyhow::Result<Api> {
        let paths = [(Service::Compute, "compute/v2.1"), (Service::Image, "image"), (Service::Network, "network")];
        let endpoints =
            paths.map(|(service, path)| (service.kind().to_owned(), format!("{}/console/api/{path}", session.url)));
        Ok(Api {
            agent: session.agent.clone(),
            token: session.token.clone(),
            project: text_at(&session.fetch_scope()?, "/project/id")?,
            endpoints: endpoints.into(),
            compute_version: None,
        })
    }

    /// Logs in with the variables of an `openrc`.
    pub fn login(openrc: &Path) -> anyhow::Result<Api> {
        let unusable = || format!("cannot use {}", openrc.display());
        let text = config::text_file::read(openrc).with_context(|| format!("cannot read {}", openrc.display()))?;
        let credentials = Credentials::parse(&text, &|name| std::env::var(name).ok()).with_context(unusable)?;
        let Credentials { url, name, body, cacert } = credentials;
        require_https(&url)?;
        let agent = load_trust(openrc, cacert.as_deref())?.create_agent_with_proxy(None);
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
            .header(CONSOLE_HEADER, "1")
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
        require_https(endpoint)?;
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
        let mut request = request.header(CONSOLE_HEADER, "1").header("accept", "application/json");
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

fn load_trust(openrc: &Path, cacert: Option<&Path>) -> anyhow::Result<Trust> {
    let Some(named) = cacert else {
        return Trust::system_and(&[]).context("OS_CACERT is not set");
    };
    // An openrc that was copied to another host has its certificate beside it.
    let beside =
        named.file_name().map(|name| openrc.with_file_name(name)).filter(|file| !named.exists() && file.exists());
    Trust::load(beside.as_deref().unwrap_or(named))
}

fn require_https(url: &str) -> anyhow::Result<()> {
    ensure!(url.to_lowercase().starts_with("https://"), "{url} would receive credentials unencrypted: use https");
    Ok(())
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
