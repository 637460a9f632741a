//! Probes a host by opening and closing a plain TCP connection, and a process by beginning a TLS handshake.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use world::{BoxFuture, World};

use crate::probe::{Probe, Prober};

/// Tries TCP connections, without certificates, so no clock affects the result.
pub struct TcpProber {
    world: World,
}

impl TcpProber {
    /// A prober that measures its time limits with `world`.
    pub fn new(world: &World) -> TcpProber {
        TcpProber { world: world.clone() }
    }
}

impl Prober for TcpProber {
    fn probe(&self, endpoint: &str, within: Duration) -> BoxFuture<'static, Probe> {
        let (world, endpoint) = (self.world.clone(), endpoint.to_owned());
        Box::pin(async move {
            match world.timeout(within, TcpStream::connect(&endpoint)).await {
                Ok(Ok(_closed_at_once)) => Probe::Connected,
                Ok(Err(error)) => classify(error.kind()),
                Err(_) => Probe::Silent,
            }
        })
    }

    fn answers_tls(&self, endpoint: &str, within: Duration) -> BoxFuture<'static, bool> {
        let world = self.world.clone();
        let endpoint = endpoint.to_owned();
        Box::pin(async move {
            let Ok(Err(error)) = world.timeout(within, Box::pin(begin_handshake(&endpoint))).await else {
                return false;
            };
            error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>())
        })
    }
}

/// Never succeeds, because no CA is trusted. The error is one of TLS if the peer has sent a certificate or an alert.
async fn begin_handshake(endpoint: &str) -> std::io::Result<()> {
    let config = super::anonymous_client_config("").map_err(std::io::Error::other)?;
    let socket = TcpStream::connect(endpoint).await?;
    let name = ServerName::from(socket.peer_addr()?.ip());
    TlsConnector::from(Arc::new(config)).connect(name, socket).await.map(drop)
}

/// Classifies a connect error. Only known errors count, because many are local: running out of descriptors says nothing
/// about the peer.
fn classify(kind: ErrorKind) -> Probe {
    if kind == ErrorKind::ConnectionRefused {
        Probe::Refused
    } else if matches!(kind, ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) {
        Probe::Silent
    } else {
        Probe::Untried
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use world::os::OsHost;

    use super::*;

    #[tokio::test]
    async fn refusing_and_silent_hosts_are_distinguished() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let prober = TcpProber::new(&world);
        let within = Duration::from_millis(500);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        assert_eq!(prober.probe(&endpoint, within).await, Probe::Connected);
        assert!(!prober.answers_tls(&endpoint, within).await, "only the kernel answers");
        drop(listener);
        assert_eq!(prober.probe(&endpoint, within).await, Probe::Refused);
        assert_eq!(prober.probe("nowhere", within).await, Probe::Untried);

        // With a full accept queue, the kernel drops further connections.
        let full = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        full.bind(&"127.0.0.1:0".parse::<std::net::SocketAddr>().unwrap().into()).unwrap();
        full.listen(0).unwrap();
        let endpoint = full.local_addr().unwrap().as_socket().unwrap().to_string();
        let mut filling = Vec::new();
        while let Ok(Ok(one)) = world.timeout(within, TcpStream::connect(&endpoint)).await {
            filling.push(one);
        }
        assert_eq!(prober.probe(&endpoint, within).await, Probe::Silent);
    }
}
