//! A blocking client of the public API.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use ureq::http::{Method, Request};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::{home, until};

const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const SETTLES_WITHIN: Duration = Duration::from_secs(60);
/// Size of the idle connection pool: as many as a test has threads.
const IDLE_CONNECTIONS: usize = 256;

/// A response of the API, including error responses.
#[derive(Debug)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The request id assigned by the API.
    pub request_id: String,
    /// A token that was issued.
    pub subject_token: String,
    /// Whether it is a replayed response for the same `Idempotency-Key`.
    pub replayed: bool,
    /// The `Retry-After` header in seconds, if present.
    pub retry_after: Option<u64>,
    /// All headers, by their names in lower case.
    pub headers: std::collections::BTreeMap<String, String>,
    /// The body: JSON, or else its text.
    pub body: Value,
}

impl Answer {
    /// Asserts that the response has this status.
    ///
    /// # Panics
    /// If it has another.
    #[track_caller]
    pub fn is(self, status: u16) -> Answer {
        assert_eq!(self.status, status, "answered with {}", self.body);
        self
    }

    /// Asserts that the response has status 200, 201 or 202.
    ///
    /// # Panics
    /// If it has another.
    #[track_caller]
    pub fn is_created(self) -> Answer {
        assert!(matches!(self.status, 200..=202), "answered with {} {}", self.status, self.body);
        self
    }

    /// The string at a JSON pointer in the body.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn text(&self, pointer: &str) -> String {
        let text = self.body.pointer(pointer).and_then(Value::as_str);
        text.unwrap_or_else(|| panic!("nothing at {pointer}: {}", self.body)).to_owned()
    }
}

/// An API client. Clones share connections.
#[derive(Clone)]
pub struct Client {
    agent: ureq::Agent,
    url: String,
    token: String,
    /// The project that the token is for.
    pub project: String,
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange (docs/internals/trust.md)")]
pub(crate) fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

impl Client {
    /// Without a token; trusts `authority` only.
    pub fn anonymous(url: &str, authority: &Path) -> Client {
        Client::with_timeout(url, authority, ANSWER_WITHIN)
    }

    /// The same with a custom request timeout.
    pub fn with_timeout(url: &str, authority: &Path, timeout: Duration) -> Client {
        let pem = std::fs::read(authority).expect("the cell's authority is in its home");
        let certificate = Certificate::from_pem(&pem).expect("the cell's authority is a certificate");
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::new_with_certs(&[certificate]))
            .unversioned_rustls_crypto_provider(provider())
            .build();
        let config = ureq::Agent::config_builder().tls_config(tls).http_status_as_error(false).proxy(None);
        let config = config.max_idle_connections(IDLE_CONNECTIONS).max_idle_connections_per_host(IDLE_CONNECTIONS);
        let agent = config.timeout_global(Some(timeout)).build().new_agent();
        Client { agent, url: url.to_owned(), token: String::new(), project: String::new() }
    }

    /// The administrator of the cell in `home`, in the project `admin`.
    pub fn admin(url: &str, home: &Path) -> Client {
        Client::anonymous(url, &home::authority(home)).login("admin", &home::admin_password(home), "admin")
    }

    /// The same with another token.
    pub fn with_token(&self, token: &str) -> Client {
        Client { token: token.to_owned(), ..self.clone() }
    }

    /// Logs in with a password, for a project.
    pub fn login(&self, user: &str, password: &str, project: &str) -> Client {
        let body = login_request(user, password, project);
        let answer = self.post("/identity/v3/auth/tokens", &body).is(201);
        Client { project: answer.text("/token/project/id"), ..self.with_token(&answer.subject_token) }
    }

    /// Sends one request. `Err` means that no response arrived and the outcome is unknown.
    pub fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Answer, String> {
        let bytes = body.map(|body| serde_json::to_vec(body).expect("JSON is encodable"));
        self.send(method, path, &[], bytes.as_deref())
    }

    /// Sends one request with a raw body and extra headers.
    pub fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<&[u8]>,
    ) -> Result<Answer, String> {
        let method: Method = method.parse().expect("a method");
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.url));
        if !self.token.is_empty() {
            request = request.header("x-auth-token", &self.token);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if body.is_some() && !headers.iter().any(|(name, _)| *name == "content-type") {
            request = request.header("content-type", "application/json");
        }
        let response = match body {
            Some(body) => self.agent.run(request.body(body).expect("a valid request")),
            None => self.agent.run(request.body(()).expect("a valid request")),
        };
        let mut response = response.map_err(|error| format!("{path}: {error}"))?;
        let header = |name: &str| {
            let value = response.headers().get(name).and_then(|value| value.to_str().ok());
            value.unwrap_or_default().to_owned()
        };
        let (request_id, subject_token) = (header("x-openstack-request-id"), header("x-subject-token"));
        let replayed = !header("idempotency-replayed").is_empty();
        let retry_after = header("retry-after").parse().ok();
        let headers = response.headers().keys().map(|name| (name.to_string(), header(name.as_str()))).collect();
        let text = response.body_mut().read_to_string().map_err(|error| format!("{path}: {error}"))?;
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        Ok(Answer {
            status: response.status().as_u16(),
            request_id,
            subject_token,
            replayed,
            retry_after,
            headers,
            body,
        })
    }

    /// Saves the body of a `GET` as `file`.
    ///
    /// # Panics
    /// If the request fails.
    pub fn download(&self, path: &str, file: &Path) {
        let request = self.agent.get(format!("{}{path}", self.url)).header("x-auth-token", &self.token);
        let mut response = request.call().expect("an answer");
        assert_eq!(response.status(), 200, "{path}");
        let mut file = std::fs::File::create(file).expect("a new file");
        std::io::copy(&mut response.body_mut().as_reader(), &mut file).expect("the whole body");
    }

    /// `GET`, which must be answered.
    #[track_caller]
    pub fn get(&self, path: &str) -> Answer {
        self.ask("GET", path, None).unwrap_or_else(|error| panic!("{error}"))
    }

    /// `POST`, which must be answered.
    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> Answer {
        self.ask("POST", path, Some(body)).unwrap_or_else(|error| panic!("{error}"))
    }

    /// `DELETE`, which must be answered.
    #[track_caller]
    pub fn delete(&self, path: &str) -> Answer {
        self.ask("DELETE", path, None).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Lifts the project's quotas on servers and their ports. The user must be an administrator.
    pub fn lift_quotas(&self) {
        for (path, body) in unlimited_quotas(&self.project) {
            self.ask("PUT", &path, Some(&body)).expect("an answer").is(200);
        }
    }

    /// Its token.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// The body of a request for a small server on the shared network.
    pub fn server(&self, name: &str) -> Value {
        let image = self.get("/image/v2/images?name=tiny").is(200).text("/images/0/id");
        let network = self.get("/network/v2.0/networks?name=private").is(200).text("/networks/0/id");
        json!({ "server": { "name": name, "flavorRef": "1", "imageRef": image, "networks": [{ "uuid": network }] } })
    }

    /// Creates a small server and returns its id.
    pub fn create(&self, name: &str) -> String {
        self.post("/compute/v2.1/servers", &self.server(name)).is(202).text("/server/id")
    }

    /// Posts a server action.
    pub fn server_action(&self, server: &str, action: &Value) -> Answer {
        self.post(&format!("/compute/v2.1/servers/{server}/action"), action).is(202)
    }

    /// Shows a server.
    pub fn show(&self, server: &str) -> Answer {
        self.get(&format!("/compute/v2.1/servers/{server}"))
    }

    /// Waits until a server has `status` and no task state, and returns it.
    pub fn reaches(&self, server: &str, status: &str) -> Value {
        until(&format!("server {server} is {status}"), SETTLES_WITHIN, || {
            let answer = self.ask("GET", &format!("/compute/v2.1/servers/{server}"), None)?;
            let shown = &answer.body["server"];
            let settled = shown["status"] == status && shown["OS-EXT-STS:task_state"].is_null();
            if settled { Ok(shown.clone()) } else { Err(answer.body.to_string()) }
        })
    }

    /// Waits until a server is gone for its tenant.
    pub fn vanishes(&self, server: &str) {
        until(&format!("server {server} is gone"), SETTLES_WITHIN, || {
            let answer = self.ask("GET", &format!("/compute/v2.1/servers/{server}"), None)?;
            if answer.status == 404 { Ok(()) } else { Err(answer.body.to_string()) }
        });
    }

    /// The details of the project's servers. Reads only the first page.
    pub fn servers(&self) -> Vec<Value> {
        let answer = self.get("/compute/v2.1/servers/detail").is(200);
        answer.body["servers"].as_array().cloned().unwrap_or_default()
    }
}

/// The body of a request for a token, with a password in the default domain.
pub fn login_request(user: &str, password: &str, project: &str) -> Value {
    let user = json!({ "name": user, "password": password, "domain": { "id": "default" } });
    json!({ "auth": {
        "identity": { "methods": ["password"], "password": { "user": user } },
        "scope": { "project": { "name": project, "domain": { "id": "default" } } },
    }})
}

/// The paths and bodies that lift a project's quotas on servers and on the resources that they use.
pub fn unlimited_quotas(project: &str) -> [(String, Value); 2] {
    let compute = json!({ "quota_set": { "instances": -1, "cores": -1, "ram": -1 } });
    [
        (format!("/compute/v2.1/os-quota-sets/{project}"), compute),
        (format!("/network/v2.0/quotas/{project}"), json!({ "quota": { "port": -1 } })),
    ]
}
