//! A listener for unauthenticated peers, which have no certificate yet: a separate port, with its own server.
//!
//! This does not weaken the other port: only methods that the table opens to such peers are served here, even if the
//! server has others, and the peers never get an identity. They are few, and their connections short. When all slots
//! are taken, a new connection evicts the oldest, and a call begins only when its whole request has arrived, so that a
//! slow peer cannot lock others out.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use world::World;

use super::handshakes::Handshakes;
use super::server::{ACCEPT_PAUSE, ListenError, Listener};
use super::socket::AcceptedSocket;
use super::{Credentials, restricted};
use crate::server::{Server, UnauthenticatedPeer};
use crate::shutdown::Stage;

/// The limit of connections without a certificate.
const SLOTS: usize = 64;
/// The lifetime limit of a connection, including the handshake: it is meant for a single call.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(15);

impl Listener {
    /// Serves the methods of `server` that are open to unauthenticated peers, until the process exits or shuts down.
    /// Presents the certificate and chain of `credentials`, and requests no client certificate.
    pub fn serve_unauthenticated(
        self,
        world: &World,
        server: Server,
        credentials: &Credentials,
    ) -> Result<(), ListenError> {
        let acceptor = TlsAcceptor::from(Arc::new(credentials.unauthenticated_config()?));
        let accepting = world.clone();
        world.spawn("rpc unauthenticated accept", async move { accept(&accepting, &self, &acceptor, &server).await });
        Ok(())
    }
}

async fn accept(world: &World, listener: &Listener, acceptor: &TlsAcceptor, server: &Server) {
    let slots = Handshakes::new(world, SLOTS);
    loop {
        let slot = slots.acquire().await;
        let draining = pin!(server.shutdown().clone().reached(Stage::Draining));
        let (socket, from) = match select(pin!(listener.socket().accept()), draining).await {
            Either::Left((Ok(accepted), _)) => accepted,
            Either::Left((Err(error), _)) => {
                tracing::warn!(%error, "cannot accept a connection");
                world.sleep(ACCEPT_PAUSE).await;
                continue;
            }
            Either::Right(((), _)) => return,
        };
        let (acceptor, server, task) = (acceptor.clone(), server.clone(), world.clone());
        world.spawn("rpc unauthenticated connection", async move {
            let serve_connection =
                pin!(task.timeout(CONNECTION_TIME_MAX, serve_connection(&task, &acceptor, server, socket, from)));
            if let Either::Left((Ok(Err(reason)), _)) = select(serve_connection, pin!(slot.evicted())).await {
                tracing::info!(%from, %reason, "a connection of a caller without a certificate failed");
            }
        });
    }
}

async fn serve_connection(
    world: &World,
    acceptor: &TlsAcceptor,
    server: Server,
    socket: TcpStream,
    from: SocketAddr,
) -> Result<(), String> {
    let socket = AcceptedSocket::new(world, socket).map_err(|error| error.to_string())?;
    let stream = acceptor.accept(socket).await.map_err(|error| error.to_string())?;
    let mut peer = http::Extensions::new();
    peer.insert(UnauthenticatedPeer(from));
    restricted::serve(world, server, stream, peer).await
}
