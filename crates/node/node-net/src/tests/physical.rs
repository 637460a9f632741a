//! Test-only helpers for the external network.

use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};

use socket2::{Domain, Protocol, Socket, Type};

use super::lab::{Guest, TIMEOUT};
pub(super) use crate::lab::physical::{BRIDGE, Physical, WORLD, assign_floating_ip, external_address, gateway};

impl Physical {
    /// Runs a server that replies to each client with the client's source address.
    pub(super) fn report_client_addresses(&self, port: u16) {
        let listener = self.0.run(|| TcpListener::bind(("::", port))).unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let from = stream.peer_addr().unwrap().ip().to_canonical();
                // The caller may have given up.
                let _gone = std::io::Write::write_all(&mut stream, from.to_string().as_bytes());
                let _gone = stream.shutdown(Shutdown::Both);
            }
        });
    }
}

/// The source address of `guest`, as a `report_client_addresses` server sees it.
pub(super) fn seen_as(guest: &Guest, at: impl Into<IpAddr>, port: u16) -> String {
    let mut stream: TcpStream = guest.connect(at, port).unwrap();
    let mut text = String::new();
    std::io::Read::read_to_string(&mut stream, &mut text).unwrap();
    text
}

/// A raw IPv4 socket for a protocol.
pub(super) fn raw(guest: &Guest, protocol: i32) -> Socket {
    let socket = guest.run(|| Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(protocol)))).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// Sends a message of any protocol.
pub(super) fn send(socket: &Socket, to: IpAddr, message: &[u8]) {
    socket.send_to(message, &SocketAddr::new(to, 0).into()).unwrap();
}

/// The sender and the content of the next message.
pub(super) fn receive(socket: &Socket) -> (IpAddr, Vec<u8>) {
    let mut buffer = [0u8; 1500];
    let length = std::io::Read::read(&mut &*socket, &mut buffer).expect("the expected message arrives");
    let source = <[u8; 4]>::try_from(&buffer[12..16]).unwrap();
    (source.into(), buffer[20..length].to_vec())
}
