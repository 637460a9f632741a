//! DNS for guests. Names in the network's zone ([`crate::zone`]) are answered here. All other queries are relayed to
//! the host's resolvers, and the replies back, without parsing.
//!
//! Resolvers are queried from the host namespace, so host-only ones (127.0.0.53) work too. The resolver list is reread
//! for each query, since hosts change networks. Nothing is cached, so a bad reply affects only the guest that asked.
//!
//! Limits: each tap has a maximum of in-flight queries, each with a timeout. Excess queries are dropped, and any
//! resolver library retries them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;

use super::{CurrentAnswers, pause_after};
use crate::{rules, sys};

/// Maximum in-flight queries per tap.
const QUERIES_PER_TAP: usize = 64;
/// Maximum TCP connections per tap. They are used for long replies.
const CONNECTIONS_PER_TAP: usize = 4;
/// Timeout for a resolver's reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of resolvers tried, as in the C library.
const RESOLVERS_MAX: usize = 3;
/// Maximum datagram size in bytes.
const DATAGRAM_MAX: usize = 65_535;
/// DNS header size in bytes.
const HEADER_LEN: usize = 12;

/// In-flight counts per tap.
#[derive(Default)]
struct PerTap(BTreeMap<u32, usize>);

impl PerTap {
    fn acquire(&mut self, mark: u32, max: usize) -> bool {
        let count = self.0.entry(mark).or_default();
        let available = *count < max;
        *count += usize::from(available);
        available
    }

    fn release(&mut self, mark: u32) {
        if let Some(count) = self.0.get_mut(&mark) {
            *count -= 1;
            if *count == 0 {
                self.0.remove(&mark);
            }
        }
    }
}

/// Serves UDP queries forever. Dropping the future cancels all in-flight queries.
pub(super) async fn answer(socket: AsyncFd<socket2::Socket>, current: Arc<CurrentAnswers>, resolvers: Arc<Path>) {
    let mut open: JoinSet<(u32, SocketAddr, Option<Vec<u8>>)> = JoinSet::new();
    let mut per_tap = PerTap::default();
    let mut buffer = vec![0u8; DATAGRAM_MAX];
    loop {
        let receive = |socket: &socket2::Socket| sys::receive(socket.as_fd(), &mut buffer);
        let received = tokio::select! {
            Some(done) = open.join_next() => {
                let Ok((mark, from, answer)) = done else { continue };
                per_tap.release(mark);
                if let Some(Err(error)) = answer.map(|answer| send(socket.get_ref(), mark, from, &answer)) {
                    tracing::debug!(%error, "failed to send a DNS reply");
                }
                continue;
            }
            received = socket.async_io(Interest::READABLE, receive) => received,
        };
        let received = match received {
            Ok(received) => received,
            Err(error) => {
                pause_after("receiving a DNS query", &error).await;
                continue;
            }
        };
        let Some(mark) = rules::mark_from_address(received.to).filter(|mark| current.port(*mark).is_some()) else {
            continue;
        };
        if let Some(answer) = current.name(mark, &buffer[..received.length]) {
            if let Err(error) = send(socket.get_ref(), mark, received.from, &answer) {
                tracing::debug!(%error, "failed to send a DNS reply");
            }
            continue;
        }
        if received.length < HEADER_LEN || !per_tap.acquire(mark, QUERIES_PER_TAP) {
            continue;
        }
        let (query, resolvers) = (buffer[..received.length].to_vec(), Arc::clone(&resolvers));
        open.spawn(async move { (mark, received.from, forward(&query, &resolvers).await) });
    }
}

/// The query's mark confines the reply to the requesting tap.
fn send(socket: &socket2::Socket, mark: u32, to: SocketAddr, answer: &[u8]) -> io::Result<()> {
    socket.set_mark(mark)?;
    socket.send_to(answer, &to.into()).map(drop)
}

/// The reply of the first resolver that responds.
async fn forward(query: &[u8], resolvers: &Path) -> Option<Vec<u8>> {
    for resolver in read(resolvers) {
        let result = tokio::time::timeout(REPLY_TIMEOUT, forward_to(query, resolver)).await;
        match result {
            Ok(Ok(answer)) => return Some(answer),
            Ok(Err(error)) => tracing::debug!(%resolver, %error, "failed to query a host resolver"),
            Err(_) => tracing::debug!(%resolver, "a host resolver timed out"),
        }
    }
    None
}

async fn forward_to(query: &[u8], resolver: SocketAddr) -> io::Result<Vec<u8>> {
    let any: IpAddr = match resolver {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(resolver).await?;
    socket.send(query).await?;
    let mut buffer = vec![0u8; DATAGRAM_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        // A reply repeats the id of its query.
        if length >= HEADER_LEN && buffer[..2] == query[..2] {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

/// Serves TCP connections, used for long replies. Dropping the future closes them all.
pub(super) async fn serve_tcp(listener: TcpListener, current: Arc<CurrentAnswers>, resolvers: Arc<Path>) {
    let mut open = JoinSet::new();
    let mut per_tap = PerTap::default();
    loop {
        let accepted = tokio::select! {
            Some(done) = open.join_next() => {
                if let Ok(mark) = done {
                    per_tap.release(mark);
                }
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                let Ok(mark) = socket2::SockRef::from(&stream.as_fd()).mark() else { continue };
                if current.port(mark).is_some() && per_tap.acquire(mark, CONNECTIONS_PER_TAP) {
                    let (current, resolvers) = (Arc::clone(&current), Arc::clone(&resolvers));
                    open.spawn(async move {
                        let answer = |query: &[u8]| current.name(mark, query);
                        // The outcome concerns only the guest.
                        let _outcome =
                            tokio::time::timeout(CONNECTION_TIMEOUT, serve_connection(stream, answer, &resolvers))
                                .await;
                        mark
                    });
                }
            }
            Err(error) => pause_after("accepting a DNS connection", &error).await,
        }
    }
}

/// Answers a connection's queries. From the first one that `answer` cannot handle, the connection is proxied to a host
/// resolver.
async fn serve_connection(
    mut stream: TcpStream,
    answer: impl Fn(&[u8]) -> Option<Vec<u8>>,
    resolvers: &Path,
) -> io::Result<()> {
    let mut buffer = vec![0u8; DATAGRAM_MAX];
    loop {
        let length = stream.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        match whole(&buffer[..length]).and_then(&answer) {
            Some(answer) => {
                let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
                stream.write_all(&[&length.to_be_bytes(), &answer[..]].concat()).await?;
            }
            None => return proxy(stream, &buffer[..length], resolvers).await,
        }
    }
}

/// The message, if exactly one has arrived. Over TCP it has a length prefix, which clients send in the same write.
fn whole(received: &[u8]) -> Option<&[u8]> {
    let (length, message) = received.split_first_chunk::<2>()?;
    (usize::from(u16::from_be_bytes(*length)) == message.len()).then_some(message)
}

async fn proxy(mut stream: TcpStream, received: &[u8], resolvers: &Path) -> io::Result<()> {
    for resolver in read(resolvers) {
        if let Ok(Ok(mut other)) = tokio::time::timeout(REPLY_TIMEOUT, TcpStream::connect(resolver)).await {
            other.write_all(received).await?;
            return tokio::io::copy_bidirectional(&mut stream, &mut other).await.map(drop);
        }
    }
    Ok(())
}

/// The host's resolvers, from its resolv.conf.
fn read(resolvers: &Path) -> Vec<SocketAddr> {
    parse(&std::fs::read_to_string(resolvers).unwrap_or_default())
}

fn parse(text: &str) -> Vec<SocketAddr> {
    let servers = text.lines().filter_map(|line| {
        let mut words = line.split_ascii_whitespace();
        let address = words.next().filter(|word| *word == "nameserver").and_then(|_| words.next())?;
        // Scoped addresses are skipped: they need an ifindex, and few hosts use them for DNS.
        Some(SocketAddr::new(address.parse().ok()?, 53))
    });
    servers.take(RESOLVERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolvers_are_read_as_the_host_reads_them() {
        let text =
            "# nameserver 1.1.1.1\nsearch lan\nnameserver 127.0.0.53\n nameserver\tfd00::53 # second\nnameserver x\n";
        assert_eq!(parse(text), ["127.0.0.53:53".parse().unwrap(), "[fd00::53]:53".parse().unwrap()]);
    }
}
