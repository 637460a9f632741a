//! The load generator: clients that create servers on a schedule, each on its own connection.
//!
//! It shares the CPUs with the cell, so a request is one write of prepared bytes, and only the status line and three
//! headers of a response are read. As in HTTP/1.1, a client has one request in flight: a cell that holds requests
//! instead of refusing them receives less than the demand.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_rustls::client::TlsStream;

use crate::http_client::Endpoint;

/// Concurrent TLS handshakes while connections are opened in advance.
const HANDSHAKES: usize = 16;
/// The pause of a client whose connection failed.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a refusal in a closed loop: short enough to keep the cell busy.
const CLOSED_LOOP_PAUSE: Duration = Duration::from_millis(10);
const RESPONSE_BYTES: usize = 2048;

/// A client's reaction to a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// It waits as long as `Retry-After` says.
    Obey,
    /// It continues on its schedule.
    Ignore,
}

/// The number of clients and their schedule.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    pub clients: usize,
    /// The interval between two requests of a client. Zero in a closed loop.
    period: Duration,
    pub retry: Retry,
}

impl Demand {
    /// Clients that send their next request as soon as they have a response.
    pub fn closed_loop(clients: usize) -> Demand {
        Demand { clients, period: Duration::ZERO, retry: Retry::Ignore }
    }

    /// Clients that together try to send `rate` requests per second.
    pub fn paced(clients: usize, rate: f64, retry: Retry) -> Demand {
        Demand { clients, period: Duration::from_secs_f64(clients as f64 / rate), retry }
    }

    /// The project of a client. In a flood every second project has three times as many clients as its neighbour, so
    /// that first come, first served would give unequal shares.
    fn project(&self, client: usize, projects: usize) -> usize {
        if self.period.is_zero() {
            return client % projects;
        }
        let pair = client / 4 * 2;
        (pair + usize::from(!client.is_multiple_of(4))) % projects
    }
}

/// Responses and connections since the start of the load.
#[derive(Debug, Clone, Default)]
pub struct Counts {
    pub accepted: u64,
    /// Responses 429 and 503.
    pub refused: u64,
    /// The sum of their `Retry-After` values.
    pub retry_after_s: u64,
    /// Other responses, refusals without `Retry-After`, and failed connections.
    pub failed: u64,
    pub first_failure: Option<String>,
    /// Connections opened during the load.
    pub connections: u64,
}

impl Counts {
    /// The increase since `before`.
    #[must_use]
    pub fn since(self, before: &Counts) -> Counts {
        Counts {
            accepted: self.accepted - before.accepted,
            refused: self.refused - before.refused,
            retry_after_s: self.retry_after_s - before.retry_after_s,
            failed: self.failed - before.failed,
            first_failure: self.first_failure,
            connections: self.connections - before.connections,
        }
    }

    fn fail(&mut self, cause: impl FnOnce() -> String) {
        self.failed += 1;
        self.first_failure.get_or_insert_with(cause);
    }
}

/// The bytes of a request that creates a server.
pub fn request(host: &str, token: &str, body: &[u8]) -> Bytes {
    let head = format!(
        "POST /compute/v2.1/servers HTTP/1.1\r\nhost: {host}\r\nx-auth-token: {token}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat().into()
}

/// Opens connections in advance, so that their handshakes are not measured.
pub async fn connect(endpoint: &Endpoint, count: usize) -> anyhow::Result<Vec<TlsStream<TcpStream>>> {
    stream::iter(0..count).map(|_| endpoint.stream()).buffer_unordered(HANDSHAKES).try_collect().await
}

/// A running load.
pub struct Flood {
    clients: JoinSet<()>,
    counts: Rc<RefCell<Counts>>,
}

impl Flood {
    /// Starts the clients, with one of `requests` for each project. Those that get one of the `open` connections are
    /// spread over a period; the others connect and send at once.
    pub fn start(
        endpoint: &Endpoint,
        requests: &[Bytes],
        demand: Demand,
        mut open: Vec<TlsStream<TcpStream>>,
    ) -> Flood {
        let (mut clients, counts) = (JoinSet::new(), Rc::<RefCell<Counts>>::default());
        let begun = Instant::now();
        for number in 0..demand.clients {
            let stream = open.pop();
            let phase = if stream.is_some() { number as f64 / demand.clients as f64 } else { 0.0 };
            let client = Client {
                endpoint: endpoint.clone(),
                request: requests[demand.project(number, requests.len())].clone(),
                stream,
                response: Vec::with_capacity(RESPONSE_BYTES),
                counts: Rc::clone(&counts),
            };
            clients.spawn_local(Box::pin(client.run(demand, begun + demand.period.mul_f64(phase))));
        }
        Flood { clients, counts }
    }

    pub fn counts(&self) -> Counts {
        self.counts.borrow().clone()
    }

    /// Closes all connections, also those with a request in flight.
    pub async fn stop(mut self) {
        self.clients.shutdown().await;
    }
}

struct Client {
    endpoint: Endpoint,
    request: Bytes,
    stream: Option<TlsStream<TcpStream>>,
    response: Vec<u8>,
    counts: Rc<RefCell<Counts>>,
}

impl Client {
    async fn run(mut self, demand: Demand, mut due: Instant) {
        loop {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            let outcome = self.exchange().await;
            let pause = self.count(outcome, demand);
            if !pause.is_zero() {
                sleep(pause).await;
            }
            // A late client sends at once, but does not make up for the requests that it has missed.
            due = (due + demand.period).max(Instant::now());
        }
    }

    /// Counts an outcome, and returns the pause that it demands.
    fn count(&self, outcome: anyhow::Result<Head>, demand: Demand) -> Duration {
        let mut counts = self.counts.borrow_mut();
        match outcome {
            Ok(Head { status: 202, .. }) => {
                counts.accepted += 1;
                Duration::ZERO
            }
            Ok(Head { status: 429 | 503, retry_after_s: Some(seconds), .. }) => {
                counts.refused += 1;
                counts.retry_after_s += seconds;
                match demand.retry {
                    Retry::Obey => Duration::from_secs(seconds),
                    Retry::Ignore if demand.period.is_zero() => CLOSED_LOOP_PAUSE,
                    Retry::Ignore => Duration::ZERO,
                }
            }
            Ok(head) => {
                counts.fail(|| format!("{} {}", head.status, String::from_utf8_lossy(&self.response[head.bytes..])));
                RECONNECT_PAUSE
            }
            Err(error) => {
                counts.fail(|| format!("{error:#}"));
                RECONNECT_PAUSE
            }
        }
    }

    /// Sends the request and reads the whole response. A connection that failed is not reused.
    async fn exchange(&mut self) -> anyhow::Result<Head> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = Box::pin(self.endpoint.stream()).await?;
                self.counts.borrow_mut().connections += 1;
                stream
            }
        };
        stream.write_all(&self.request).await?;
        stream.flush().await?;
        self.response.clear();
        loop {
            ensure!(stream.read_buf(&mut self.response).await? > 0, "the cell closed the connection");
            let head = Head::parse(&self.response)?;
            if let Some(head) = head.filter(|head| self.response.len() >= head.bytes + head.body_bytes) {
                self.stream = (!head.closes).then_some(stream);
                return Ok(head);
            }
        }
    }
}

/// The parts of a response's head that the generator needs.
#[derive(Debug, Default, PartialEq, Eq)]
struct Head {
    status: u16,
    retry_after_s: Option<u64>,
    closes: bool,
    /// The length of the head.
    bytes: usize,
    body_bytes: usize,
}

impl Head {
    /// `None` if the head is incomplete. The cell writes header names in lower case.
    fn parse(response: &[u8]) -> anyhow::Result<Option<Head>> {
        // The bytes that have arrived may end within a character of the body.
        let text = str::from_utf8(response).or_else(|error| str::from_utf8(&response[..error.valid_up_to()]))?;
        let (mut head, mut body_bytes) = (Head::default(), None);
        for line in text.split_inclusive('\n').take_while(|line| line.ends_with('\n')) {
            head.bytes += line.len();
            if let Some(rest) = line.strip_prefix("HTTP/1.1 ") {
                head.status = rest.get(..3).context("the response has no status")?.parse()?;
            } else if let Some(length) = line.strip_prefix("content-length: ") {
                body_bytes = Some(length.trim_end().parse()?);
            } else if let Some(seconds) = line.strip_prefix("retry-after: ") {
                head.retry_after_s = Some(seconds.trim_end().parse()?);
            } else if line == "connection: close\r\n" {
                head.closes = true;
            } else if line == "\r\n" {
                head.body_bytes = body_bytes.context("the response has no content-length")?;
                return Ok(Some(head));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_parsed_only_when_complete() {
        let text =
            "HTTP/1.1 429 Too Many Requests\r\nretry-after: 3\r\nconnection: close\r\ncontent-length: 2\r\n\r\né";
        let bytes = text.len() - 2;
        for length in 0..=text.len() {
            let whole = Head { status: 429, retry_after_s: Some(3), closes: true, bytes, body_bytes: 2 };
            assert_eq!(Head::parse(&text.as_bytes()[..length]).unwrap(), (length >= bytes).then_some(whole));
        }
        assert!(Head::parse(b"HTTP/1.1 202 Accepted\r\ntransfer-encoding: chunked\r\n\r\n").is_err());
    }

    #[test]
    fn flooding_projects_have_unequal_numbers_of_clients() {
        let demand = Demand::paced(1900, 1000.0, Retry::Obey);
        let clients = |project| (0..1900).filter(|client| demand.project(*client, 50) == project).count();
        assert_eq!([0, 1, 48, 49].map(clients), [19, 57, 19, 57]);
        assert!((0..1900).all(|client| demand.project(client, 1) == 0));
    }
}
