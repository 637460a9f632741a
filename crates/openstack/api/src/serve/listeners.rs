//! The server's sockets: one on the host's own address, and optionally one on a virtual IP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use rustix::net::sockopt::set_ip_freebind;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Holds a burst of connections. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: u32 = 4096;

/// Listens on `address`.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = create_socket(address)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn create_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    Ok(socket)
}

/// A replaceable socket on an address that the host may not have yet. Cloning shares it.
#[derive(Clone, Default)]
pub struct VirtualListener(Arc<Mutex<VirtualSocket>>);

#[derive(Default)]
struct VirtualSocket {
    listener: Option<TcpListener>,
    /// Wakes the server, which must poll a new listener once to be notified by it.
    server: Option<Waker>,
}

impl VirtualListener {
    /// Listens on `address` instead of the previous one. Accepted connections stay open.
    pub fn bind(&self, address: SocketAddr) -> io::Result<()> {
        let mut shared = self.0.lock();
        if shared.listener.as_ref().is_some_and(|listener| listener.local_addr().ok() == Some(address)) {
            return Ok(());
        }
        shared.listener = None;
        let socket = create_socket(address)?;
        // Linux applies this IPv4 option to IPv6 sockets too.
        set_ip_freebind(&socket, true)?;
        socket.bind(address)?;
        shared.listener = Some(socket.listen(BACKLOG)?);
        if let Some(server) = shared.server.take() {
            server.wake();
        }
        Ok(())
    }

    /// Stops listening.
    pub fn close(&self) {
        self.0.lock().listener = None;
    }

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let mut shared = self.0.lock();
        shared.server = Some(context.waker().clone());
        shared.listener.as_ref().map_or(Poll::Pending, |listener| listener.poll_accept(context))
    }
}

/// The sockets of one server. Their connections share its limits.
pub struct Listeners {
    /// The socket on the host's own address.
    pub own: TcpListener,
    /// The socket on the virtual IP.
    pub virtual_ip: VirtualListener,
}

impl Listeners {
    /// Accepts the connection with this sequence number.
    pub(super) async fn accept(&self, number: u64) -> io::Result<(TcpStream, SocketAddr)> {
        // The order alternates, so that a flood on one address does not starve the other.
        let is_own_first = number.is_multiple_of(2);
        std::future::poll_fn(|context| {
            for is_own in [is_own_first, !is_own_first] {
                let polled = if is_own { self.own.poll_accept(context) } else { self.virtual_ip.poll_accept(context) };
                if polled.is_ready() {
                    return polled;
                }
            }
            Poll::Pending
        })
        .await
    }
}

impl From<TcpListener> for Listeners {
    fn from(own: TcpListener) -> Listeners {
        Listeners { own, virtual_ip: VirtualListener::default() }
    }
}

impl Drop for Listeners {
    fn drop(&mut self) {
        self.virtual_ip.close();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;

    use super::*;

    #[tokio::test]
    async fn waiting_server_accepts_on_a_replaced_address() {
        let listeners = Listeners::from(listen("127.0.0.1:0".parse().unwrap()).unwrap());
        let port = listeners.own.local_addr().unwrap().port();
        // The host lacks this address.
        listeners.virtual_ip.bind(([192, 0, 2, 9], port).into()).unwrap();
        let replacement = SocketAddr::from(([127, 0, 0, 9], port));
        let connect = async {
            listeners.virtual_ip.bind(replacement).unwrap();
            TcpStream::connect(replacement).await.unwrap()
        };
        let (accepted, _client) = join(listeners.accept(0), connect).await;
        assert_eq!(accepted.unwrap().0.local_addr().unwrap(), replacement);
    }
}
