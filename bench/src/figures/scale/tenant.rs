//! A tenant's client during an outage: it repeats each request until it succeeds, and counts the failures.
//!
//! It reaches several API processes as if through a TCP load balancer. A refused connection is passed on to the next
//! process, and a restarted process gets requests as soon as it listens.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use http::Method;

use super::projects::Project;
use crate::api::{self, text};
use crate::http_client::{Answer, Connection, Endpoint};
use crate::load;

/// The pause before a repetition, and between two polls of a server. `Retry-After` is too coarse to time a recovery.
const PAUSE: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const SUCCEEDS_WITHIN: Duration = Duration::from_secs(600);

/// The failures and acknowledgements that one client has received.
#[derive(Default)]
pub struct Tally {
    /// All requests, including repetitions.
    pub requests: usize,
    /// Requests that got an error or no response.
    pub failed_requests: usize,
    pub first_failure: Option<String>,
    /// Servers that ended in ERROR.
    pub failed_servers: usize,
    /// The times at which creates were accepted.
    pub accepted_at: Vec<Instant>,
}

struct Backend {
    endpoint: Endpoint,
    connection: Option<Connection>,
}

impl Backend {
    async fn send(&mut self, token: &str, method: Method, path: &str, body: Bytes) -> anyhow::Result<Answer> {
        // Taken, so that a failure or a timeout closes it.
        let mut connection = match self.connection.take() {
            Some(open) => open,
            None => self.endpoint.connect(None).await?,
        };
        connection.set_token(token)?;
        let answer = connection.ask(method, path, body).await?;
        self.connection = Some(connection);
        Ok(answer)
    }
}

/// A client with one request at a time.
pub struct TenantClient {
    /// In the order of preference.
    backends: Vec<Backend>,
    pub tally: Tally,
}

impl TenantClient {
    /// Clients with consecutive numbers prefer different endpoints.
    pub fn new(endpoints: &[Endpoint], number: usize) -> TenantClient {
        let rotated = endpoints.iter().cycle().skip(number).take(endpoints.len());
        let backends = rotated.map(|endpoint| Backend { endpoint: endpoint.clone(), connection: None }).collect();
        TenantClient { backends, tally: Tally::default() }
    }

    /// Lists the servers of a project, which must have some.
    pub async fn list_servers(&mut self, project: &Project) -> anyhow::Result<()> {
        let answer = self.send(project, Method::GET, "/compute/v2.1/servers/detail", Bytes::new()).await?;
        // Cheaper than parsing the list.
        ensure!(answer.body.windows(4).any(|part| part == b"\"id\""), "the project's list of servers is empty");
        Ok(())
    }

    /// Requests servers, one after the other, until one becomes ACTIVE.
    pub async fn boot_server(&mut self, project: &Project) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let body = api::numbered(&project.template, self.tally.accepted_at.len());
            let answer = self.send(project, Method::POST, "/compute/v2.1/servers", body).await?;
            self.tally.accepted_at.push(Instant::now());
            let path = format!("/compute/v2.1/servers/{}", load::id(&answer)?);
            loop {
                tokio::time::sleep(PAUSE).await;
                let server = self.send(project, Method::GET, &path, Bytes::new()).await?.json()?;
                let status = text(&server, "/server/status")?;
                if status == "ACTIVE" {
                    return Ok(());
                }
                ensure!(begun.elapsed() < SUCCEEDS_WITHIN, "no server became ACTIVE: {server}");
                if status == "ERROR" {
                    eprintln!("        a server failed: {}", server["server"]["fault"]["message"]);
                    self.tally.failed_servers += 1;
                    break;
                }
            }
        }
    }

    async fn send(&mut self, project: &Project, method: Method, path: &str, body: Bytes) -> anyhow::Result<Answer> {
        let begun = Instant::now();
        let expected = if method == Method::POST { 202 } else { 200 };
        loop {
            self.tally.requests += 1;
            let sent = Box::pin(self.send_once(project, &method, path, &body)).await;
            match sent.and_then(|answer| answer.is(expected)) {
                Ok(answer) => return Ok(answer),
                Err(error) if begun.elapsed() > SUCCEEDS_WITHIN => return Err(error),
                Err(error) => {
                    self.tally.failed_requests += 1;
                    self.tally.first_failure.get_or_insert_with(|| format!("{method} {path}: {error:#}"));
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn send_once(
        &mut self,
        project: &Project,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> anyhow::Result<Answer> {
        for backend in &mut self.backends {
            let request = backend.send(&project.token, method.clone(), path, body.clone());
            let result = tokio::time::timeout(REQUEST_TIMEOUT, request).await.context("the request timed out")?;
            let cause = result.as_ref().err().and_then(|error| error.downcast_ref::<std::io::Error>());
            if cause.is_none_or(|cause| cause.kind() != ErrorKind::ConnectionRefused) {
                return result;
            }
        }
        bail!("no API process listens")
    }
}
