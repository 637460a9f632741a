//! Minimal HTTP members and clients, with one thread for each connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::PAUSE;

pub(super) const SERVER_NAME: &str = "bench.test";
const SMALL_BYTES: usize = 2;
const LARGE_BYTES: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);
/// Much shorter than the kernel's retransmission of a SYN.
const PROBE_TIMEOUT: Duration = Duration::from_millis(50);

/// The behaviour of clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pattern {
    /// Small responses on one connection.
    Requests,
    /// Small responses, each on a new connection.
    Connections,
    /// Responses of 1 MiB on one connection.
    Downloads,
}

/// Starts a member at `address`, and returns its port.
pub(super) fn serve(address: &str) -> io::Result<u16> {
    let listener = TcpListener::bind((address, 0))?;
    let port = listener.local_addr()?.port();
    let response = |bytes: usize| format!("HTTP/1.1 200 OK\r\ncontent-length: {bytes}\r\n\r\n{}", "x".repeat(bytes));
    let responses = Arc::new([SMALL_BYTES, LARGE_BYTES].map(response));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let responses = Arc::clone(&responses);
            std::thread::spawn(move || respond(&stream, &responses));
        }
    });
    Ok(port)
}

fn respond(mut stream: &TcpStream, responses: &[String; 2]) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    loop {
        let is_large = read_head(&mut reader)?.starts_with("GET /large");
        stream.write_all(responses[usize::from(is_large)].as_bytes())?;
    }
}

fn read_head(reader: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// A listener.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    /// For the server name [`SERVER_NAME`]; `None`: plain HTTP.
    pub(super) tls: Option<Arc<ClientConfig>>,
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Endpoint {
        Endpoint { address, tls: None }
    }
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// One connection.
pub(super) struct Client(BufReader<Box<dyn Stream>>);

impl Client {
    fn connect(endpoint: &Endpoint, timeout: Duration) -> io::Result<Client> {
        let stream = TcpStream::connect_timeout(&endpoint.address, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        let Some(tls) = &endpoint.tls else { return Ok(Client(BufReader::new(Box::new(stream)))) };
        // Otherwise the request waits for the acknowledgement of the handshake.
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        let connection = ClientConnection::new(Arc::clone(tls), name).map_err(io::Error::other)?;
        Ok(Client(BufReader::new(Box::new(StreamOwned::new(connection, stream)))))
    }

    /// One request on a new connection, which fails quickly.
    pub(super) fn probe(address: SocketAddr) -> io::Result<()> {
        Client::probe_within(address, PROBE_TIMEOUT)
    }

    pub(super) fn probe_within(address: SocketAddr, timeout: Duration) -> io::Result<()> {
        Client::connect(&address.into(), timeout)?.get("/", &mut [0; SMALL_BYTES]).map(drop)
    }

    /// Fills `body`, and returns whether the connection stays open.
    fn get(&mut self, path: &str, body: &mut [u8]) -> io::Result<bool> {
        self.0.get_mut().write_all(format!("GET {path} HTTP/1.1\r\nhost: bench\r\n\r\n").as_bytes())?;
        let head = read_head(&mut self.0)?;
        if !head.starts_with("HTTP/1.1 200") {
            return Err(io::Error::other(head));
        }
        self.0.read_exact(body)?;
        Ok(!head.contains("connection: close"))
    }
}

/// The results of a [`Load`].
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) responses: u64,
    pub(super) failures: u64,
    pub(super) seconds: f64,
    /// The longest time in which one client got no response.
    pub(super) longest_gap: Duration,
}

/// Clients that run until it is stopped or dropped.
pub(super) struct Load {
    is_stopped: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Outcome>>,
    begun: Instant,
}

impl Load {
    pub(super) fn start(endpoint: &Endpoint, pattern: Pattern, clients: usize) -> Load {
        let (path, bytes) = if pattern == Pattern::Downloads { ("/large", LARGE_BYTES) } else { ("/", SMALL_BYTES) };
        let mut load = Load::empty();
        for _ in 0..clients {
            let (mut open, mut body) = (None::<Client>, vec![0; bytes]);
            let endpoint = endpoint.clone();
            load.add(move || {
                let mut client = open.take().map_or_else(|| Client::connect(&endpoint, TIMEOUT), Ok)?;
                if client.get(path, &mut body)? && pattern != Pattern::Connections {
                    open = Some(client);
                }
                Ok(())
            });
        }
        load
    }

    /// One client that probes `address` every few milliseconds.
    pub(super) fn start_probes(address: SocketAddr) -> Load {
        let mut load = Load::empty();
        load.add(move || {
            std::thread::sleep(PAUSE);
            Client::probe(address)
        });
        load
    }

    fn empty() -> Load {
        Load { is_stopped: Arc::default(), clients: Vec::new(), begun: Instant::now() }
    }

    fn add(&mut self, mut request: impl FnMut() -> io::Result<()> + Send + 'static) {
        let is_stopped = Arc::clone(&self.is_stopped);
        self.clients.push(std::thread::spawn(move || {
            let (mut outcome, mut last) = (Outcome::default(), Instant::now());
            while !is_stopped.load(Ordering::Relaxed) {
                let result = request();
                outcome.longest_gap = outcome.longest_gap.max(last.elapsed());
                match result {
                    Ok(()) => (outcome.responses, last) = (outcome.responses + 1, Instant::now()),
                    Err(_) => outcome.failures += 1,
                }
            }
            outcome
        }));
    }

    pub(super) fn stop(mut self) -> Outcome {
        self.is_stopped.store(true, Ordering::Relaxed);
        let mut sum = Outcome { seconds: self.begun.elapsed().as_secs_f64(), ..Outcome::default() };
        for client in self.clients.drain(..) {
            let one = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            sum.responses += one.responses;
            sum.failures += one.failures;
            sum.longest_gap = sum.longest_gap.max(one.longest_gap);
        }
        sum
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}
