//! A NATS client that can only publish.
//!
//! One connection, with mutual TLS using this process's certificate. While disconnected, events wait in a bounded
//! queue, and are dropped when it is full. Reconnects use exponential backoff. Each batch of events ends with a ping, and the next
//! one waits for the reply. So a server that fails or falls silent loses one batch at most. It is not sent again, because it may
//! have arrived.
//!
//! Deliberately absent: subscriptions, headers, clusters' hints, streams.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use rpc::outgoing::{self, OutgoingStream};
use rpc::tls::{Credentials, TlsError};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use world::World;

use crate::Queue;
use crate::event::Event;

/// The initial and the maximum reconnect backoff.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));
/// How long a server may take to greet.
const GREETING_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a [`Probe`] waits for a server.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(2);
/// An idle connection is pinged this often.
const PING_INTERVAL: Duration = Duration::from_secs(4);
/// How long a server may be silent. It is short, because the queue fills meanwhile, but exceeds [`PING_INTERVAL`].
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// The maximum number of events in a batch.
const BATCH_EVENTS_MAX: usize = 256;
/// The maximum length of a line from a server.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// Sends events to NATS. Ends with the process.
pub struct Nats {
    queue: Arc<Queue<Arc<Event>>>,
}

/// An error of a connection; only for logs.
type ConnectionError = Box<dyn std::error::Error + Send + Sync>;

struct Connection {
    stream: BufReader<TlsStream<OutgoingStream>>,
}

impl Nats {
    /// Sends to the first of `servers` (`HOST:PORT`) that answers, under `mainstay.CELL.TYPE`.
    pub fn start(world: &World, cell: &str, servers: Vec<String>, credentials: &Credentials) -> Result<Nats, TlsError> {
        let mut tls = credentials.client_config()?;
        tls.alpn_protocols.clear();
        let (tls, queue) = (TlsConnector::from(Arc::new(tls)), Arc::new(Queue::new()));
        let (own, waiting, prefix) = (world.clone(), Arc::clone(&queue), format!("mainstay.{cell}"));
        world.spawn("nats", async move { run(&own, &tls, &servers, &prefix, &waiting).await });
        Ok(Nats { queue })
    }

    /// Returns `false` if the queue is full.
    pub(crate) fn send(&self, event: Arc<Event>) -> bool {
        self.queue.push(event)
    }
}

/// Checks the NATS servers, each on a new connection.
pub struct Probe {
    world: World,
    tls: TlsConnector,
    servers: Vec<String>,
}

/// The result of checking one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbedServer {
    /// Its address, as `HOST:PORT`.
    pub address: String,
    /// Its certificate (DER), or the reason why it accepted no connection.
    pub certificate: Result<Vec<u8>, String>,
}

impl Probe {
    /// A probe of `servers` (`HOST:PORT`).
    pub fn new(world: &World, servers: Vec<String>, credentials: &Credentials) -> Result<Probe, TlsError> {
        let mut tls = credentials.client_config()?;
        tls.alpn_protocols.clear();
        // A resumed session would show the certificate of the first handshake.
        tls.resumption = rustls::client::Resumption::disabled();
        Ok(Probe { world: world.clone(), tls: TlsConnector::from(Arc::new(tls)), servers })
    }

    /// Connects to all servers concurrently.
    pub async fn run(&self) -> Vec<ProbedServer> {
        futures_util::future::join_all(self.servers.iter().map(|server| self.check(server))).await
    }

    async fn check(&self, server: &str) -> ProbedServer {
        let connected = self.world.timeout(PROBE_WAIT_MAX, Box::pin(connect(&self.world, &self.tls, server))).await;
        let certificate = connected.unwrap_or_else(|late| Err(late.into())).map(|connection| {
            let presented = connection.stream.get_ref().get_ref().1.peer_certificates();
            presented.and_then(<[_]>::first).map(|der| der.to_vec()).unwrap_or_default()
        });
        ProbedServer { address: server.to_owned(), certificate: certificate.map_err(|error| error.to_string()) }
    }
}

async fn run(world: &World, tls: &TlsConnector, servers: &[String], prefix: &str, queue: &Queue<Arc<Event>>) {
    let mut retry = throttle::Retry::new(PAUSE.0, PAUSE.1);
    for server in servers.iter().cycle() {
        let connected = world.timeout(GREETING_WAIT_MAX, Box::pin(connect(world, tls, server))).await;
        let ended = match connected.unwrap_or_else(|late| Err(late.into())) {
            Ok(mut connection) => {
                tracing::info!(server, "sending events to NATS");
                retry.reset();
                match serve(world, &mut connection, prefix, queue).await {
                    Ok(never) => match never {},
                    Err(error) => error,
                }
            }
            Err(error) => error,
        };
        tracing::warn!(server, error = %ended, "cannot send events to NATS; retrying");
        retry.wait(world).await;
    }
}

async fn connect(world: &World, tls: &TlsConnector, server: &str) -> Result<Connection, ConnectionError> {
    let tcp = outgoing::connect(world, server).await?.with_silence_max(SILENCE_MAX);
    // The server speaks first, in the clear; then both change to TLS.
    let mut plain = BufReader::with_capacity(1, tcp);
    let info = line(&mut plain).await?;
    if !info.starts_with("INFO ") {
        return Err(format!("it answers with {info:?}, and is not a NATS server").into());
    }
    let (host, _) = server.rsplit_once(':').ok_or("the address must have the form HOST:PORT")?;
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
    let stream = tls.connect(name, plain.into_inner()).await?;
    let mut connection = Connection { stream: BufReader::new(stream) };
    let hello =
        r#"{"verbose":false,"pedantic":false,"tls_required":true,"lang":"rust","version":"1","name":"mainstay"}"#;
    connection.send_confirmed(format!("CONNECT {hello}\r\n").into_bytes()).await?;
    Ok(connection)
}

async fn line<R: AsyncBufReadExt + Unpin>(from: &mut R) -> Result<String, ConnectionError> {
    let mut line = String::new();
    if from.take(LINE_BYTES_MAX).read_line(&mut line).await? == 0 {
        return Err("the connection ended".into());
    }
    Ok(line.trim_end().to_owned())
}

impl Connection {
    async fn write(&mut self, bytes: &[u8]) -> Result<(), ConnectionError> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// Sends `commands` and a ping. The server replies after it has processed them.
    async fn send_confirmed(&mut self, mut commands: Vec<u8>) -> Result<(), ConnectionError> {
        commands.extend_from_slice(b"PING\r\n");
        self.write(&commands).await?;
        loop {
            match line(&mut self.stream).await?.as_str() {
                "PONG" => return Ok(()),
                "PING" => self.write(b"PONG\r\n").await?,
                refused if refused.starts_with("-ERR") => return Err(refused.to_owned().into()),
                _ => {}
            }
        }
    }
}

/// Sends queued events and pings until the connection breaks.
async fn serve(
    world: &World,
    connection: &mut Connection,
    prefix: &str,
    queue: &Queue<Arc<Event>>,
) -> Result<std::convert::Infallible, ConnectionError> {
    loop {
        let batch = {
            let next = pin!(world.timeout(PING_INTERVAL, next_batch(prefix, queue)));
            // Cancel-safe: received bytes stay in the buffer.
            let incoming = pin!(connection.stream.fill_buf());
            match select(incoming, next).await {
                // An empty batch processes the server's message, or finds the connection closed without losing an event.
                Either::Left((received, _)) => received.map(|_| Vec::new())?,
                Either::Right((batch, _)) => batch.unwrap_or_default(),
            }
        };
        connection.send_confirmed(batch).await?;
    }
}

/// Waits for an event, and returns the commands that publish it and the following ones. Cancel-safe.
async fn next_batch(prefix: &str, queue: &Queue<Arc<Event>>) -> Vec<u8> {
    let first = queue.next().await;
    let mut batch = published(prefix, &first);
    for event in std::iter::from_fn(|| queue.next().now_or_never()).take(BATCH_EVENTS_MAX - 1) {
        batch.extend(published(prefix, &event));
    }
    batch
}

fn published(prefix: &str, event: &Event) -> Vec<u8> {
    let json = event.json();
    format!("PUB {prefix}.{} {}\r\n{json}\r\n", event.kind(), json.len()).into_bytes()
}
