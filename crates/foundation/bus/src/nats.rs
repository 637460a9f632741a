//! A NATS client that can only publish.
//!
//! One connection, with mutual TLS using this process's certificate. While disconnected, events wait in a bounded
//! queue, and are dropped when it is full. Reconnects use exponential backoff. Events that were written but not
//! received when a connection breaks are lost: NATS guarantees no more.
//!
//! Deliberately absent: subscriptions, headers, clusters' hints, streams.

use std::sync::Arc;
use std::time::Duration;

use rpc::tls::{Credentials, TlsError};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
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
/// How long one event may take to be written.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The maximum length of a line from a server.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// Sends events to NATS. Ends with the process.
pub struct Nats {
    queue: Arc<Queue<Arc<Event>>>,
}

/// An error of a connection; only for logs.
type ConnectionError = Box<dyn std::error::Error + Send + Sync>;

struct Connection {
    stream: BufReader<TlsStream<TcpStream>>,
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
        let connected = self.world.timeout(PROBE_WAIT_MAX, Box::pin(connect(&self.tls, server))).await;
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
        let connected = world.timeout(GREETING_WAIT_MAX, connect(tls, server)).await;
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

async fn connect(tls: &TlsConnector, server: &str) -> Result<Connection, ConnectionError> {
    let tcp = TcpStream::connect(server).await?;
    tcp.set_nodelay(true)?;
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
    connection.write(format!("CONNECT {hello}\r\nPING\r\n").as_bytes()).await?;
    loop {
        let received = line(&mut connection.stream).await?;
        match received.as_str() {
            "PONG" => return Ok(connection),
            refused if refused.starts_with("-ERR") => return Err(refused.to_owned().into()),
            _ => {}
        }
    }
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
}

/// Sends queued events and answers the server's pings until the connection breaks.
async fn serve(
    world: &World,
    connection: &mut Connection,
    prefix: &str,
    queue: &Queue<Arc<Event>>,
) -> Result<std::convert::Infallible, ConnectionError> {
    let mut received = Vec::new();
    loop {
        let answer = {
            let next = std::pin::pin!(queue.next());
            // Cancel-safe: received bytes stay in the buffer.
            let incoming = std::pin::pin!(connection.stream.fill_buf());
            match futures_util::future::select(incoming, next).await {
                futures_util::future::Either::Left((bytes, _)) => {
                    received.extend_from_slice(bytes?);
                    None
                }
                futures_util::future::Either::Right((event, _)) => Some(published(prefix, &event)),
            }
        };
        let bytes = match answer {
            Some(bytes) => bytes,
            None => {
                let incoming = connection.stream.buffer().len();
                connection.stream.consume(incoming);
                if incoming == 0 || received.len() > LINE_BYTES_MAX as usize {
                    return Err("the server closed the connection".into());
                }
                replies(&mut received)?
            }
        };
        if !bytes.is_empty() {
            world.timeout(WRITE_WAIT_MAX, connection.write(&bytes)).await??;
        }
    }
}

/// The replies to the complete lines in `received`, which are removed from it.
fn replies(received: &mut Vec<u8>) -> Result<Vec<u8>, ConnectionError> {
    let mut replies = Vec::new();
    while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
        let line: Vec<u8> = received.drain(..=end).collect();
        match String::from_utf8_lossy(&line).trim_end() {
            "PING" => replies.extend_from_slice(b"PONG\r\n"),
            refused if refused.starts_with("-ERR") => return Err(refused.to_owned().into()),
            _ => {}
        }
    }
    Ok(replies)
}

fn published(prefix: &str, event: &Event) -> Vec<u8> {
    let json = event.json();
    format!("PUB {prefix}.{} {}\r\n{json}\r\n", event.kind(), json.len()).into_bytes()
}
