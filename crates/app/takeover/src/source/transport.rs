//! Sends one HTTP request, and repeats it while that is safe and may help.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;
use std::time::Duration;

use api_client::https::{ApiResponse, Trust, is_untrusted};
use http::{Method, Response};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use ureq::{Agent, AsSendBody, Body, BodyReader, Timeout};
use url::Url;

use super::error::SourceError;
use crate::cell::CellError;

pub(super) const TOKEN_HEADER: &str = "x-auth-token";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Below the 5 s after which Apache closes an idle connection.
const IDLE_MAX: Duration = Duration::from_secs(4);
/// The pause between attempts doubles from the first value to the second.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Their pauses add up to a minute, in which a service can restart. Throttled attempts do not count.
const FAILURES_MAX: u32 = 13;
const PROBE_FAILURES_MAX: u32 = 4;
/// No attempt starts later than this after the first.
const RETRY_PERIOD: Duration = Duration::from_secs(600);
/// The longest quotation from an error response, in characters.
const MESSAGE_MAX: usize = 500;

/// Fails if this run may no longer change the source.
pub type Guard = Arc<dyn Fn() -> Result<(), CellError> + Send + Sync>;

/// It has no `Debug`, because the headers and the body contain credentials.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) url: Url,
    pub(super) headers: BTreeMap<&'static str, String>,
    pub(super) body: Option<String>,
    /// An error response is then not shown, because it can quote the body.
    pub(super) has_secret_body: bool,
    pub(super) is_repeatable: bool,
    /// The address may be wrong, so that waiting for the service is in vain.
    pub(super) is_probe: bool,
    pub(super) guard: Option<Guard>,
}

impl Request {
    pub(super) fn get(url: Url) -> Request {
        Request {
            method: Method::GET,
            url,
            headers: BTreeMap::from([("accept", "application/json".to_owned())]),
            body: None,
            has_secret_body: false,
            is_repeatable: true,
            is_probe: false,
            guard: None,
        }
    }

    pub(super) fn set_body(&mut self, body: &Value) {
        self.headers.insert("content-type", "application/json".to_owned());
        self.body = Some(if body.is_null() { String::new() } else { body.to_string() });
    }

    fn quote(&self, response: &ApiResponse) -> String {
        if self.has_secret_body {
            return "the login has failed".to_owned();
        }
        let mut message = response.message();
        if let Some(token) = self.headers.get(TOKEN_HEADER) {
            message = message.replace(token, "TOKEN");
        }
        message.chars().take(MESSAGE_MAX).collect()
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.url)
    }
}

/// The body of a response. A read fails if the source stalls, or closes the connection before the announced end.
pub struct Download {
    /// The announced number of bytes.
    pub length: Option<u64>,
    reader: BodyReader<'static>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader.read(buffer)
    }
}

/// The reason why one attempt has no result.
enum Failure {
    /// The source has not executed the request, and asks for this pause.
    Throttled(Duration),
    NotSent(String),
    UnknownOutcome(String),
    Final(SourceError),
}

pub(super) struct Transport {
    trust: Trust,
    timeout: Duration,
    /// By origin, on which the proxy depends.
    agents: Mutex<BTreeMap<String, Agent>>,
}

impl Transport {
    pub(super) fn new(trust: Trust, timeout: Duration) -> Transport {
        Transport { trust, timeout, agents: Mutex::default() }
    }

    /// A successful response, whose body is JSON or null.
    pub(super) fn fetch(&self, request: &Request) -> Result<ApiResponse, SourceError> {
        retry(request, || {
            let mut response = read_body(self.send(request, Some(self.timeout))?)?;
            let Some(text) = response.body.as_str() else { return Ok(response) };
            let needs_body = request.method == Method::GET && response.status != 204;
            // Without a length, only the syntax shows that a body was cut.
            if text.starts_with(['{', '[']) || (needs_body && text.is_empty()) {
                return Err(Failure::UnknownOutcome("the response is cut off".to_owned()));
            }
            if needs_body {
                return Err(Failure::Final(SourceError::malformed(request, "it is not JSON. Check the endpoint")));
            }
            response.body = Value::Null;
            Ok(response)
        })
    }

    pub(super) fn decode<T: DeserializeOwned>(&self, request: &Request) -> Result<T, SourceError> {
        retry(request, || {
            let body = self.send(request, Some(self.timeout))?.into_body().into_reader();
            serde_json::from_reader(io::BufReader::new(body)).map_err(|error| {
                if error.is_io() || error.is_eof() {
                    Failure::UnknownOutcome(format!("the response is cut off ({error})"))
                } else {
                    Failure::Final(SourceError::malformed(request, error))
                }
            })
        })
    }

    pub(super) fn download(&self, request: &Request) -> Result<Download, SourceError> {
        let response = retry(request, || self.send(request, None))?;
        if response.status() != 200 {
            return Err(SourceError::malformed(request, format!("it has no data (HTTP {})", response.status())));
        }
        Ok(Download { length: response.body().content_length(), reader: response.into_body().into_reader() })
    }

    /// One attempt, up to the head of a successful response. `limit` includes the time for its body.
    fn send(&self, request: &Request, limit: Option<Duration>) -> Result<Response<Body>, Failure> {
        let agent = self.select_agent(&request.url).map_err(Failure::Final)?;
        let sent = match &request.body {
            Some(body) => self.run(&agent, request, body, limit),
            None => self.run(&agent, request, (), limit),
        };
        let response = sent.map_err(|error| classify_error(request, error))?;
        // A list of versions has the status 300.
        if response.status().is_success() || (response.status() == 300 && request.url.path().ends_with('/')) {
            return Ok(response);
        }
        Err(classify_status(request, &read_body(response)?))
    }

    fn run(
        &self,
        agent: &Agent,
        request: &Request,
        body: impl AsSendBody,
        limit: Option<Duration>,
    ) -> Result<Response<Body>, ureq::Error> {
        let mut builder = http::Request::builder().method(&request.method).uri(request.url.as_str());
        for (name, value) in &request.headers {
            builder = builder.header(*name, value);
        }
        let configured = agent
            .configure_request(builder.body(body)?)
            .timeout_global(limit)
            .timeout_resolve(Some(CONNECT_TIMEOUT))
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_per_read(Some(self.timeout))
            .timeout_per_write(Some(self.timeout))
            // The source may close an idle connection just as it is reused, which leaves the outcome unknown.
            .max_idle_age(if request.is_repeatable { IDLE_MAX } else { Duration::ZERO });
        agent.run(configured.build())
    }

    fn select_agent(&self, url: &Url) -> Result<Agent, SourceError> {
        let origin = url.origin().ascii_serialization();
        let mut agents = self.agents.lock();
        if let Some(agent) = agents.get(&origin) {
            return Ok(agent.clone());
        }
        let agent = self.trust.create_agent_for_any_scheme(url).map_err(SourceError::from_settings)?;
        Ok(agents.entry(origin).or_insert(agent).clone())
    }
}

fn retry<T>(request: &Request, attempt: impl Fn() -> Result<T, Failure>) -> Result<T, SourceError> {
    let start = steps::now();
    let mut failures_left = if request.is_probe { PROBE_FAILURES_MAX } else { FAILURES_MAX };
    let mut backoff = PAUSE_FIRST;
    loop {
        if let Some(guard) = &request.guard {
            guard()?;
        }
        let mut pause = backoff;
        let cause = match attempt() {
            Ok(result) => return Ok(result),
            Err(Failure::Final(error)) => return Err(error),
            Err(Failure::UnknownOutcome(cause)) if !request.is_repeatable => {
                return Err(SourceError::UnknownOutcome { request: request.to_string(), cause });
            }
            Err(Failure::UnknownOutcome(cause) | Failure::NotSent(cause)) => {
                failures_left -= 1;
                cause
            }
            Err(Failure::Throttled(requested)) => {
                pause = pause.max(requested);
                format!("its rate limit demands a pause of {} s", pause.as_secs())
            }
        };
        if failures_left == 0 || start.elapsed().saturating_add(pause) > RETRY_PERIOD {
            return Err(SourceError::Unavailable { request: request.to_string(), cause });
        }
        if start.elapsed() + pause >= PAUSE_MAX {
            eprintln!("mainstay: {request}: {cause}; trying again");
        }
        steps::pause(pause);
        backoff = (backoff * 2).min(PAUSE_MAX);
    }
}

fn read_body(response: Response<Body>) -> Result<ApiResponse, Failure> {
    ApiResponse::read(response).map_err(|error| Failure::UnknownOutcome(format!("the response is cut off ({error})")))
}

fn classify_error(request: &Request, error: ureq::Error) -> Failure {
    use ureq::Error::{ConnectProxyFailed, ConnectionFailed, HostNotFound};
    let is_unconnected = matches!(
        error,
        HostNotFound
            | ConnectionFailed
            | ConnectProxyFailed(_)
            | ureq::Error::Timeout(Timeout::Resolve | Timeout::Connect)
    );
    let error = error.into_io();
    if is_untrusted(&error) {
        let origin = request.url.origin().ascii_serialization();
        let cause = format!("the certificate of {origin} is not trusted: name its CA as cacert in clouds.yaml");
        return Failure::Final(SourceError::Settings { cause });
    }
    if is_unconnected || error.kind() == ErrorKind::ConnectionRefused {
        return Failure::NotSent(error.to_string());
    }
    Failure::UnknownOutcome(error.to_string())
}

fn classify_status(request: &Request, response: &ApiResponse) -> Failure {
    let status = response.status;
    let message = request.quote(response);
    let is_from_service = response.body.is_object() || response.header("x-openstack-request-id").is_some();
    match (status, read_retry_after(response)) {
        (429, pause) => Failure::Throttled(pause.unwrap_or_default()),
        (503, Some(pause)) => Failure::Throttled(pause),
        // Cinder reports an exceeded quota as 413 with a pause of zero.
        (413, Some(pause)) if !pause.is_zero() => Failure::Throttled(pause),
        (408 | 500 | 502.., _) => Failure::UnknownOutcome(format!("{message} (HTTP {status})")),
        (..400, _) => Failure::Final(SourceError::malformed(
            request,
            "it is a redirect, which could pass the token to another site. Put the final address into clouds.yaml",
        )),
        // A proxy without a backend must not make a resource look deleted.
        (404, _) if !is_from_service => {
            Failure::Final(SourceError::malformed(request, "no OpenStack service is at this address (HTTP 404)"))
        }
        _ => Failure::Final(SourceError::Refused { request: request.to_string(), status, message }),
    }
}

fn read_retry_after(response: &ApiResponse) -> Option<Duration> {
    if let Ok(pause) = world::duration::parse_or_seconds(&response.header("retry-after")?) {
        return Some(pause);
    }
    // A date is compared with the source's own clock.
    let read_date = |name: &str| OffsetDateTime::parse(&response.header(name)?, &Rfc2822).ok();
    Duration::try_from(read_date("retry-after")? - read_date("date")?).ok()
}
