//! Syslog messages (RFC 5424) and their transports: Unix datagrams, UDP (RFC 5426) and TCP with octet counting
//! (RFC 6587).
//!
//! Syslog has no acknowledgements. Over TCP, a batch counts as delivered when the receiver has closed the connection in
//! response to our end of it. Over UDP, only a refusal is noticed.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use config::Syslog;
use rpc::outgoing::{self, limit_silence};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UdpSocket, UnixDatagram, lookup_host};
use world::World;

use crate::json;

/// The facility "log audit".
const FACILITY: u8 = 13;
const WARNING: u8 = 4;
const INFORMATIONAL: u8 = 6;
/// Lists are cut from longer entries. Common receivers accept 8 KiB.
const JSON_BYTES_MAX: usize = 7800;
/// UDP has no flow control, so a pause follows this many datagrams.
const BURST: usize = 50;
const BURST_PAUSE: Duration = Duration::from_millis(10);
/// How long a refusal of the last datagram may take to arrive.
const REFUSAL_WAIT: Duration = Duration::from_millis(100);

/// The message for an entry in JSON.
pub(super) fn message(cell: &str, mut object: Value) -> String {
    let mut line = json::line(&object);
    for (list, retained) in [("usage", 0), ("ended_operations", 0), ("resources", 8), ("resources", 1)] {
        if line.len() > JSON_BYTES_MAX
            && let Some(items) = object.get_mut(list).and_then(Value::as_array_mut)
        {
            items.truncate(retained);
            object["truncated"] = true.into();
            line = json::line(&object);
        }
    }
    let severity = if object["outcome"] == "success" { INFORMATIONAL } else { WARNING };
    let time = object["time"].as_str().unwrap_or("-");
    format!("<{}>1 {time} {cell} mainstay - audit - {line}", FACILITY * 8 + severity)
}

pub(super) async fn send(world: &World, receiver: &Syslog, messages: &[String]) -> io::Result<()> {
    match receiver {
        Syslog::Unix(path) => {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            for message in messages {
                // A send waits while the queue of the receiver is full.
                limit_silence(world, socket.send(message.as_bytes())).await?;
            }
            Ok(())
        }
        Syslog::Udp(address) => send_udp(world, address, messages).await,
        Syslog::Tcp(address) => send_tcp(world, address, messages).await,
    }
}

async fn send_udp(world: &World, address: &str, messages: &[String]) -> io::Result<()> {
    let remote = limit_silence(world, lookup_host(address.to_owned())).await?.next();
    let remote = remote.ok_or_else(|| io::Error::other("the name has no address"))?;
    let local: SocketAddr =
        if remote.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(remote).await?;
    for burst in messages.chunks(BURST) {
        for message in burst {
            socket.send(message.as_bytes()).await?;
        }
        world.sleep(BURST_PAUSE).await;
    }
    world.sleep(REFUSAL_WAIT).await;
    socket.take_error()?.map_or(Ok(()), Err)
}

async fn send_tcp(world: &World, address: &str, messages: &[String]) -> io::Result<()> {
    let frames: String = messages.iter().map(|message| format!("{} {message}", message.len())).collect();
    let mut stream = outgoing::connect(world, address).await?;
    stream.write_all(frames.as_bytes()).await?;
    stream.shutdown().await?;
    // A receiver that closes with unread data resets the connection, which is an error here.
    while stream.read(&mut [0; 256]).await? > 0 {}
    stream.socket().take_error()?.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use proto::audit::state::v1::{Entry, Outcome, Resource};
    use tokio::net::TcpListener;
    use world::os::OsHost;

    use super::*;

    fn os_world() -> World {
        OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"))
    }

    #[test]
    fn message_is_one_ascii_line_of_limited_size() {
        let name = "a\n<13>1 \u{1b}[2J\u{9b}é😀";
        let resources = vec![Resource { name: name.into(), ..Resource::default() }; 500];
        let entry = Entry { at_us: 1_500_000, outcome: Outcome::Denied.into(), resources, ..Entry::default() };
        let message = message("cell", json::object(7, &entry));
        let line = message.strip_prefix("<108>1 1970-01-01T00:00:01.500000Z cell mainstay - audit - ").unwrap();
        assert!(message.len() < 8192 && message.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
        let object: Value = serde_json::from_str(line).unwrap();
        assert_eq!((&object["resources"][0]["name"], &object["truncated"]), (&name.into(), &true.into()));
    }

    #[tokio::test]
    async fn datagrams_arrive_and_absent_receivers_fail() {
        let (world, messages, dir) = (os_world(), ["one".to_owned(), "two".to_owned()], tempfile::tempdir().unwrap());
        let path = dir.path().join("log");
        let (unix, udp) = (UnixDatagram::bind(&path).unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let receivers = [Syslog::Unix(path.display().to_string()), Syslog::Udp(udp.local_addr().unwrap().to_string())];
        for receiver in &receivers {
            send(&world, receiver, &messages).await.unwrap();
        }
        let mut buffer = [0; 16];
        for message in &messages {
            let size = unix.recv(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..size], message.as_bytes());
            let size = udp.recv(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..size], message.as_bytes());
        }
        // The port stays bound, and refuses every sender except itself.
        udp.connect(udp.local_addr().unwrap()).await.unwrap();
        drop(unix);
        for receiver in &receivers {
            assert!(send(&world, receiver, &messages[..1]).await.is_err(), "{receiver}");
        }
    }

    #[tokio::test]
    async fn tcp_delivery_fails_unless_the_receiver_reads_all() {
        let (world, messages) = (os_world(), ["one".to_owned(), "three".to_owned()]);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receiver = Syslog::Tcp(listener.local_addr().unwrap().to_string());
        let receive = async |bytes: u64| {
            let mut text = String::new();
            listener.accept().await.unwrap().0.take(bytes).read_to_string(&mut text).await.unwrap();
            text
        };
        let (sent, text) = tokio::join!(send(&world, &receiver, &messages), receive(100));
        assert_eq!((sent.is_ok(), text.as_str()), (true, "3 one5 three"));
        let (sent, _) = tokio::join!(send(&world, &receiver, &messages), receive(5));
        assert!(sent.is_err());
    }

    #[tokio::test]
    async fn stopped_receivers_time_out() {
        let (clock, world) = world_sim::hurry::FastClock::new(os_world());
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let _unix = UnixDatagram::bind(&path).unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let messages = vec!["entry".to_owned(); 5000];
        for receiver in [Syslog::Unix(path.display().to_string()), Syslog::Tcp(tcp.local_addr().unwrap().to_string())] {
            let sending = world.timeout(Duration::from_secs(100), Box::pin(send(&world, &receiver, &messages)));
            let sent = clock.while_waiting(sending).await.expect("the silence is noticed");
            assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::TimedOut, "{receiver}");
        }
    }
}
