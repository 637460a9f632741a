//! A simulated guest or other endpoint in a namespace.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use ipnet::IpNet;

use super::{SILENCE, TIMEOUT};
use crate::sys::in_namespace;
use crate::{netns, programs};

/// An endpoint in a network namespace.
pub struct Guest {
    pub(crate) namespace: String,
    /// Its MAC address.
    pub mac: String,
    /// Its addresses: IPv4, then IPv6.
    pub addresses: Vec<IpNet>,
}

impl Guest {
    /// An endpoint with these addresses in an existing namespace.
    pub fn within(namespace: String, addresses: &[&str]) -> Guest {
        let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
        Guest { namespace, mac: String::new(), addresses }
    }

    /// Runs `ip` in it.
    pub fn ip(&self, arguments: &[&str]) -> String {
        programs::run(Some(&self.namespace), "ip", arguments, "").unwrap()
    }

    /// Runs `f` in the guest's namespace. Sockets that it opens stay in that namespace.
    pub fn run<T: Send>(&self, f: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        in_namespace(&netns::path(&self.namespace), f)
    }

    /// Removes its namespace.
    pub fn remove(&self) {
        netns::remove(&self.namespace).unwrap();
    }

    /// Its IPv4 address.
    pub fn v4(&self) -> IpAddr {
        self.addresses[0].addr()
    }

    /// Its IPv6 address.
    pub fn v6(&self) -> IpAddr {
        self.addresses[1].addr()
    }

    /// Opens a TCP connection to a listener.
    pub fn connect(&self, to: impl Into<IpAddr>, port: u16) -> io::Result<TcpStream> {
        self.connect_within(to.into(), port, TIMEOUT)
    }

    /// Whether a TCP connection attempt fails.
    pub fn cannot_connect(&self, to: impl Into<IpAddr>, port: u16) -> bool {
        self.connect_within(to.into(), port, SILENCE).is_err()
    }

    pub(crate) fn connect_within(&self, to: IpAddr, port: u16, time: Duration) -> io::Result<TcpStream> {
        self.run(|| connect(SocketAddr::new(to, port), time))
    }

    /// Runs a TCP echo server on `port` in a background thread.
    pub fn echo(&self, port: u16) {
        let listener = self.run(|| TcpListener::bind(("::", port))).unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                std::thread::spawn(move || {
                    let mut back = stream.try_clone().unwrap();
                    io::copy(&mut stream, &mut back)
                });
            }
        });
    }
}

/// Opens a TCP connection from this thread's namespace. `time` limits that, and each read.
pub fn connect(to: SocketAddr, time: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, time)?;
    stream.set_read_timeout(Some(time))?;
    Ok(stream)
}

/// Whether data sent on `stream` is echoed.
pub fn echoes(stream: &mut TcpStream) -> bool {
    let mut back = [0u8; 5];
    stream.write_all(b"hello").is_ok() && stream.read_exact(&mut back).is_ok() && back == *b"hello"
}
