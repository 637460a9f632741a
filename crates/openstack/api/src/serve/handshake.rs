//! The start of a connection: the TLS handshake.
//!
//! Handshakes precede admission control, so a burst of connections queues here. Time in the queue is not charged to the
//! client, and a client that has disconnected meanwhile costs no signature.

use std::sync::Arc;
use std::time::Duration;

use throttle::Report;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use world::World;

use super::cpu::CpuPool;
use super::owner::Owner;

/// The maximum duration of a handshake, including its time in the queue.
const QUEUED_SPAN_MAX: Duration = Duration::from_secs(60);

/// Runs TLS handshakes off the async workers.
#[derive(Clone)]
pub(super) struct Handshakes {
    pub(super) world: World,
    pub(super) acceptor: TlsAcceptor,
    pub(super) pool: Arc<CpuPool>,
    /// The total time that a client may take for its messages.
    pub(super) timeout: Duration,
    pub(super) report: Report,
}

impl Handshakes {
    /// Completes the handshake of `stream`. `None`: it has failed or timed out.
    pub(super) async fn accept(&self, stream: TcpStream, owner: &Owner) -> Option<TlsStream<TcpStream>> {
        // Without TCP_NODELAY small responses wait for ACKs; a failure only makes them slower.
        let _slower = stream.set_nodelay(true);
        let deadline = self.world.now() + self.timeout;
        self.world.timeout_at(deadline, stream.readable()).await.ok()?.ok()?;
        let (world, acceptor, left) = (self.world.clone(), self.acceptor.clone(), deadline.since(self.world.now()));
        let handshake = Box::pin(async move {
            if stream.ready(Interest::READABLE).await.ok()?.is_read_closed() {
                return None;
            }
            world.timeout(left, Box::pin(acceptor.accept(stream))).await.ok()?.ok()
        });
        let Ok(finished) = self.world.timeout(QUEUED_SPAN_MAX, self.pool.run(owner, handshake)).await else {
            self.report.refused(self.world.now(), "connections", owner.subject());
            return None;
        };
        finished?.0
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::sync::mpsc;

    use futures_util::FutureExt;
    use futures_util::future::{Either, select};
    use rustls::pki_types::ServerName;
    use rustls::server::{ClientHello, ResolvesServerCert};
    use rustls::sign::CertifiedKey;
    use tokio::io::AsyncWriteExt;
    use world_sim::hurry::FastClock;

    use super::*;
    use crate::serve::listen;
    use crate::serve::tests::provider;

    /// Counts the handshakes that reach the choice of a certificate, and ends them there.
    #[derive(Debug, Default)]
    struct HelloCount(AtomicU32);

    impl ResolvesServerCert for HelloCount {
        fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            None
        }
    }

    fn world() -> World {
        world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir())
    }

    fn owner() -> Owner {
        Owner::Address([127, 0, 0, 1].into())
    }

    fn handshakes(world: &World) -> (Handshakes, Arc<HelloCount>) {
        let count = Arc::new(HelloCount::default());
        let tls =
            rustls::ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
        let tls = tls.with_no_client_auth().with_cert_resolver(Arc::<HelloCount>::clone(&count));
        let handshakes = Handshakes {
            world: world.clone(),
            acceptor: TlsAcceptor::from(Arc::new(tls)),
            pool: CpuPool::for_handshakes(world, 1),
            timeout: Duration::from_secs(1),
            report: Report::default(),
        };
        (handshakes, count)
    }

    /// The client's and the server's end of a connection on which a ClientHello has arrived.
    async fn greeted() -> (TcpStream, TcpStream) {
        let tls =
            rustls::ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
        let tls = tls.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
        let (name, mut hello) = (ServerName::try_from("localhost").unwrap(), Vec::<u8>::new());
        rustls::ClientConnection::new(Arc::new(tls), name).unwrap().write_tls(&mut hello).unwrap();
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(&hello).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        server.readable().await.unwrap();
        (client, server)
    }

    #[tokio::test]
    async fn time_in_the_queue_is_not_the_clients() {
        let ((hurry, world), owner) = (FastClock::new(world()), owner());
        let ((handshakes, count), (_client, server)) = (handshakes(&world), greeted().await);
        let ((release, released), (start, started)) = (mpsc::channel::<()>(), mpsc::channel::<()>());
        let block = async move {
            start.send(()).unwrap();
            released.recv().unwrap();
        };
        let mut blocker = pin!(handshakes.pool.run::<()>(&owner, Box::pin(block)));
        assert!(blocker.as_mut().now_or_never().is_none());
        started.recv().unwrap();
        let mut queued = Box::pin(handshakes.accept(server, &owner));
        let later = pin!(hurry.while_waiting(world.sleep(handshakes.timeout * 2)));
        assert!(matches!(select(queued.as_mut(), later).await, Either::Right(_)));
        release.send(()).unwrap();
        assert!(queued.await.is_none());
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn disconnected_client_costs_no_signature() {
        let ((handshakes, count), (client, server)) = (handshakes(&world()), greeted().await);
        drop(client);
        while !server.ready(Interest::READABLE).await.unwrap().is_read_closed() {
            tokio::task::yield_now().await;
        }
        assert!(handshakes.accept(server, &owner()).await.is_none());
        assert_eq!(count.0.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn backlog_holds_a_burst_of_connections() {
        let (world, listener) = (world(), listen("127.0.0.1:0".parse().unwrap()).unwrap());
        for _ in 0..200 {
            let connect = TcpStream::connect(listener.local_addr().unwrap());
            world.timeout(Duration::from_secs(10), connect).await.expect("the backlog is not full").unwrap();
        }
    }
}
