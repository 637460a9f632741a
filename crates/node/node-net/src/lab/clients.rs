//! A guest as a client of the node's services, and as a sender of raw frames.

use std::io::{self, Read, Write};
use std::net::{SocketAddrV6, TcpStream, UdpSocket};
use std::time::Duration;

use super::guest::connect;
use super::{Guest, TIMEOUT};
use crate::names;
use crate::sys::frame_socket;

impl Guest {
    /// Waits for the guest to have its IPv6 address from an advertisement.
    pub fn await_v6(&self) {
        let have = || self.ip(&["-6", "-o", "address", "show", "dev", "eth0"]).contains(&format!("{}/64", self.v6()));
        await_that("the guest forms its IPv6 address", have);
    }

    /// Waits until the guest has an IPv6 address and `mac` is its only default router.
    pub fn await_default_router(&self, mac: &str) {
        self.await_v6();
        let router = names::Mac::parse(mac).unwrap().link_local().to_string();
        let routers = || self.ip(&["-6", "-o", "route", "show", "default"]);
        let only = |routes: String| routes.lines().count() == 1 && routes.contains(&format!("via {router} "));
        await_that(&format!("the guest's only default router is {router}"), || only(routers()));
    }

    /// The status and body of a metadata GET.
    pub fn metadata(&self, path: &str) -> io::Result<(u16, String)> {
        self.metadata_within(path, TIMEOUT)
    }

    /// The same with a timeout, for when there may be no response.
    pub fn metadata_within(&self, path: &str, time: Duration) -> io::Result<(u16, String)> {
        let stream = self.connect_within(names::METADATA.into(), 80, time)?;
        http(stream, &format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"))
    }

    /// The same over IPv6, for which a guest needs only a link-local address.
    pub fn metadata_v6(&self, path: &str) -> io::Result<(u16, String)> {
        let connect = || {
            let nic = rustix::net::netdevice::name_to_index(&UdpSocket::bind("[::]:0")?, "eth0")?;
            connect(SocketAddrV6::new(names::METADATA_V6, 80, 0, nic).into(), TIMEOUT)
        };
        http(self.run(connect)?, &format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"))
    }

    /// A socket that sends and receives raw frames on the guest's NIC.
    pub fn nic(&self) -> Nic {
        let socket: socket2::Socket = self.run(|| frame_socket("eth0", true)).unwrap().into();
        socket.set_nonblocking(false).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        Nic(socket)
    }
}

/// A raw socket on a guest's NIC.
pub struct Nic(socket2::Socket);

impl Nic {
    /// Sends a frame as it is.
    pub fn send(&self, frame: &[u8]) {
        assert_eq!((&self.0).write(frame).unwrap(), frame.len());
    }

    /// All frames up to and including the first that matches `last`.
    pub fn until(&self, last: impl Fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        let mut buffer = [0u8; 4096];
        loop {
            let length = (&self.0).read(&mut buffer).expect("the expected frame arrives");
            frames.push(buffer[..length].to_vec());
            if last(&buffer[..length]) {
                return frames;
            }
        }
    }
}

/// Sends a request, and returns the status and body of the response.
pub fn http(mut stream: TcpStream, request: &str) -> io::Result<(u16, String)> {
    stream.write_all(request.as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let status = text.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    let body = text.split_once("\r\n\r\n").map(|(_, body)| body.to_string()).unwrap_or_default();
    Ok((status, body))
}

/// Waits until `condition` holds, and panics after [`TIMEOUT`].
#[expect(clippy::disallowed_methods, reason = "waits for the kernel in real time")]
pub fn await_that(what: &str, condition: impl Fn() -> bool) {
    let end = std::time::Instant::now() + TIMEOUT;
    while !condition() {
        assert!(std::time::Instant::now() < end, "timed out waiting until: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
