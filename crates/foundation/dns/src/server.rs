//! The sockets, and the limits on a client's resource use.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use hickory_proto::rr::Name;
use names::Directory;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Notify;
use world::{Mono, World};

use crate::wire::{Transport, respond};
use crate::zone::Zone;

/// Connections of one listener. A new one replaces the oldest (RFC 7766, section 6.2.2), so a client with many connections
/// cannot keep others out.
const CONNECTIONS_MAX: usize = 256;
/// The maximum number of queries on one connection.
const QUESTIONS_MAX: usize = 128;
/// Timeout for receiving a complete query and sending its response.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// A longer UDP query is truncated, and so invalid.
const DATAGRAM_READ: usize = 4096;
/// A longer TCP query closes the connection.
const QUESTION_MAX: usize = 4096;
/// Delay before retrying after a socket error.
const PAUSE: Duration = Duration::from_millis(50);
/// A zone is reused for at least this multiple of its build time. So in a large cell with constant changes, rebuilding
/// uses at most a tenth of one CPU, and answers may be that much older.
const REUSE_FACTOR: u32 = 9;
/// The upper limit on that reuse time, even after a slow build.
const REUSE_MAX: Duration = Duration::from_secs(5);
/// Attempts to find a port that is free for both TCP and UDP.
const TRIES: usize = 16;

/// A server cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address cannot be used.
    #[error("cannot answer DNS on {address}: {reason}")]
    Address {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        reason: io::Error,
    },
    /// The cell's name is not a valid DNS name.
    #[error("{cell:?} cannot be the name of a zone: {reason}")]
    Cell {
        /// The cell.
        cell: String,
        /// Why.
        reason: String,
    },
}

/// A bound address, for UDP and TCP, that is not served yet.
pub struct Listener {
    udp: UdpSocket,
    tcp: TcpListener,
    address: SocketAddr,
}

/// The source of answers.
struct Source {
    world: World,
    apex: Name,
    directory: Arc<Directory>,
    ttl: Box<dyn Fn() -> Duration + Send + Sync>,
    /// The most recently built zone.
    cached: Mutex<CachedZone>,
}

struct CachedZone {
    zone: Arc<Zone>,
    /// The earliest time for a rebuild.
    rebuild_after: Mono,
}

/// The open connections in arrival order, each with a signal to close it.
type OpenConnections = Arc<Mutex<BTreeMap<u64, Arc<Notify>>>>;

impl Listener {
    /// Binds `address`; port 0 selects a port that is free for both protocols. Use a specific address, not a wildcard:
    /// otherwise the route selects the source address of UDP responses, and clients reject those from another address.
    pub async fn bind(address: SocketAddr) -> Result<Listener, ListenError> {
        let mut tries = if address.port() == 0 { TRIES } else { 1 };
        loop {
            tries -= 1;
            match bind(address).await {
                Ok(bound) => return Ok(bound),
                Err(_) if tries > 0 => {}
                Err(reason) => return Err(ListenError::Address { address, reason }),
            }
        }
    }

    /// The address really bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Answers for the zone of `cell`, from `directory`, until the process ends. Clients may cache records of roles for the
    /// `ttl` at that moment.
    pub fn serve(
        self,
        world: &World,
        cell: &str,
        directory: Arc<Directory>,
        ttl: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> Result<(), ListenError> {
        let named = Name::from_ascii(cell).and_then(|mut apex| {
            apex.set_fqdn(true);
            apex.prepend_label("hostmaster").map(|_| apex)
        });
        let apex = named
            .map_err(|error| ListenError::Cell { cell: cell.to_owned(), reason: error.to_string() })?
            .to_lowercase();
        let cached = Mutex::new(build_zone(world, &apex, &directory));
        let source = Arc::new(Source { world: world.clone(), apex, directory, ttl: Box::new(ttl), cached });
        let Listener { udp, tcp, .. } = self;
        let (task, datagrams) = (world.clone(), Arc::clone(&source));
        world.spawn("dns datagrams", async move { answer_datagrams(&task, &udp, &datagrams).await });
        let task = world.clone();
        world.spawn("dns accept", async move { accept(&task, &tcp, &source).await });
        Ok(())
    }
}

async fn bind(address: SocketAddr) -> io::Result<Listener> {
    let tcp = TcpListener::bind(address).await?;
    let address = tcp.local_addr()?;
    let udp = UdpSocket::bind(address).await?;
    Ok(Listener { udp, tcp, address })
}

impl Source {
    fn respond(&self, request: &[u8], over: Transport) -> Option<Vec<u8>> {
        respond(&self.zone(), (self.ttl)(), request, over)
    }

    /// The zone of the current directory, rebuilt if that has changed since the last query.
    fn zone(&self) -> Arc<Zone> {
        let mut cached = self.cached.lock();
        if cached.zone.version() != self.directory.version() && self.world.now() >= cached.rebuild_after {
            *cached = build_zone(&self.world, &self.apex, &self.directory);
        }
        Arc::clone(&cached.zone)
    }
}

fn build_zone(world: &World, apex: &Name, directory: &Directory) -> CachedZone {
    let begun = world.now();
    // Read before the listings: if those are newer, the next query sees another version and rebuilds.
    let version = directory.version();
    let zone = Arc::new(Zone::new(apex, version, &directory.all()));
    let now = world.now();
    CachedZone { zone, rebuild_after: now + REUSE_MAX.min(now.since(begun) * REUSE_FACTOR) }
}

async fn answer_datagrams(world: &World, socket: &UdpSocket, source: &Source) {
    let mut request = vec![0; DATAGRAM_READ];
    loop {
        match socket.recv_from(&mut request).await {
            Ok((length, from)) => {
                if let Some(answer) = source.respond(&request[..length], Transport::Udp) {
                    // The client retries if the response is lost.
                    let _lost = socket.send_to(&answer, from).await;
                }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot receive a DNS query");
                world.sleep(PAUSE).await;
            }
        }
    }
}

async fn accept(world: &World, listener: &TcpListener, source: &Arc<Source>) {
    let open = OpenConnections::default();
    let mut number = 0;
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                // Usually out of file descriptors: wait for open connections to close.
                tracing::warn!(%error, "cannot accept a connection");
                world.sleep(PAUSE).await;
                continue;
            }
        };
        number += 1;
        let end = Arc::new(Notify::new());
        {
            let mut open = open.lock();
            if open.len() >= CONNECTIONS_MAX
                && let Some((_, oldest)) = open.pop_first()
            {
                oldest.notify_one();
            }
            open.insert(number, Arc::clone(&end));
        }
        let (task, source, open) = (world.clone(), Arc::clone(source), Arc::clone(&open));
        world.spawn("dns connection", async move {
            let serving = std::pin::pin!(answer_stream(&task, stream, &source));
            let ended = std::pin::pin!(end.notified());
            let _either = select(serving, ended).await;
            open.lock().remove(&number);
        });
    }
}

/// Answers queries sequentially. TCP backpressure stalls a client that sends many without reading the responses.
async fn answer_stream(world: &World, mut stream: TcpStream, source: &Source) {
    for _ in 0..QUESTIONS_MAX {
        let exchange = world.timeout(IDLE_MAX, exchange(&mut stream, source)).await;
        if !matches!(exchange, Ok(Ok(()))) {
            return;
        }
    }
    let _gone = world.timeout(IDLE_MAX, close_gracefully(&mut stream)).await;
}

/// Closes a connection gracefully: closing it with unread queries would reset it and discard responses in flight.
async fn close_gracefully(stream: &mut TcpStream) -> io::Result<()> {
    stream.shutdown().await?;
    let mut unread = [0; QUESTION_MAX];
    while stream.read(&mut unread).await? > 0 {}
    Ok(())
}

async fn exchange(stream: &mut TcpStream, source: &Source) -> io::Result<()> {
    let length = usize::from(stream.read_u16().await?);
    if length > QUESTION_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut request = vec![0; length];
    stream.read_exact(&mut request).await?;
    // The connection is closed if the client sends anything but queries.
    let answer = source.respond(&request, Transport::Tcp).ok_or(io::ErrorKind::InvalidData)?;
    let length = u16::try_from(answer.len()).map_err(|_| io::ErrorKind::InvalidData)?;
    let mut framed = Vec::with_capacity(answer.len() + 2);
    framed.extend_from_slice(&length.to_be_bytes());
    framed.extend_from_slice(&answer);
    stream.write_all(&framed).await
}
