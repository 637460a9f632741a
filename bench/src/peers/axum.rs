//! Bare axum over HTTPS: routes of the same shape that return the same bytes, without any processing.
//!
//! If the directory names a database, `PUT` bodies are written to bare SQLite with group commit before the response.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path as Segment, State};
use axum::routing::{get, put};
use bytes::Bytes;
use http::StatusCode;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::peers::sqlite::Sqlite;
use crate::serve::Pem;

/// Files in the directory: the responses for one server and for the list.
pub const ONE: &str = "one.json";
/// See [`ONE`].
pub const MANY: &str = "many.json";
/// A file that contains the path of the database for `PUT` bodies.
pub const DATABASE_PATH: &str = "kept";

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// Serves on a loopback port until the process exits.
pub async fn serve(dir: &Path) -> anyhow::Result<SocketAddr> {
    let (one, many) = (Bytes::from(std::fs::read(dir.join(ONE))?), Bytes::from(std::fs::read(dir.join(MANY))?));
    let found = one.clone();
    let shown = |_: Segment<String>| async move { (JSON, one) };
    let listed = || async move { (JSON, many) };
    let candidates = || async move { (JSON, found) };
    let router = Router::new()
        .route("/compute/v2.1/servers/detail", get(listed))
        .route("/compute/v2.1/servers/{id}", get(shown))
        .route("/placement/allocation_candidates", get(candidates));
    let database = std::fs::read_to_string(dir.join(DATABASE_PATH))
        .ok()
        .map(|path| Sqlite::create(Path::new(&path)))
        .transpose()?;
    let router = match database {
        Some(database) => {
            router.merge(Router::new().route("/placement/allocations/{consumer}", put(persist)).with_state(database))
        }
        None => router,
    };
    let own = Pem::read(dir, "public")?.own;
    let chain = CertificateDer::pem_slice_iter(own.certificate_pem.as_bytes()).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes())?;
    let mut tls = ServerConfig::builder_with_provider(rpc::tls::provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(connection(acceptor.clone(), socket, router.clone()));
        }
    });
    Ok(address)
}

async fn persist(State(database): State<Sqlite>, Segment(consumer): Segment<String>, body: Bytes) -> StatusCode {
    match database.commit(consumer.into(), body).await {
        Ok(()) => StatusCode::NO_CONTENT,
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

async fn connection(acceptor: TlsAcceptor, socket: TcpStream, router: Router) {
    let _as_fast_as_it_goes = socket.set_nodelay(true);
    let Ok(stream) = acceptor.accept(socket).await else { return };
    let mut http = auto::Builder::new(TokioExecutor::new());
    http.http1().timer(TokioTimer::new());
    // Connection errors are reported by the client.
    let _ended = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router)).await;
}
