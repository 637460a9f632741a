//! Misbehaving clients against the real server on loopback.

mod overload;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use auth::AuthError;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use world::World;
use world_sim::hurry::FastClock;

use super::{ClientAddress, Limits, ProxyHeader, TrustedProxies, serve};
use crate::{Authenticator, Caller, Dialect, Fault, Json, Platform, Routes};

/// A token is the id of a project.
struct ProjectTokens;

#[async_trait]
impl Authenticator for ProjectTokens {
    async fn authenticate(&self, token: &str) -> Result<Arc<auth::Caller>, AuthError> {
        Ok(Arc::new(auth::Caller::for_test("user", token, &[])))
    }
}

struct Server {
    address: SocketAddr,
    root: CertificateDer<'static>,
    proxies: TrustedProxies,
}

fn world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir())
}

async fn server(limits: Limits) -> Server {
    server_in(world(), limits).await
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange (docs/internals/trust.md)")]
pub(super) fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

async fn server_in(world: World, limits: Limits) -> Server {
    let view = store::View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
    let platform = Platform {
        public_url: "https://here:1".into(),
        ..crate::fixture::platform(&world, &view, Arc::new(ProjectTokens))
    };
    let routes = Routes::<()>::new(Dialect::Nova)
        .get("/fine", async || "fine")
        .get("/closed", async |_caller: Caller| "authenticated")
        .get("/broken", async || -> Result<(), Fault> { panic!("a defect") })
        .post("/echo", async |Json(body): Json<Value>| Json(body), crate::Repeat::harmless());
    let (router, _) = overload::routes(routes).build((), &platform);
    let client = async |axum::Extension(client): axum::Extension<ClientAddress>| format!("<{}>", client.0);
    let router = router.route("/client", axum::routing::get(client));
    let certificate = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let root = certificate.cert.der().clone();
    let key = PrivatePkcs8KeyDer::from(certificate.signing_key.serialize_der());
    let tls = rustls::ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
    let tls = tls.with_no_client_auth().with_single_cert(vec![root.clone()], key.into()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let proxies = TrustedProxies::default();
    world
        .clone()
        .spawn("server", serve(listener.into(), tls, router, world, limits, proxies.clone(), std::future::pending()));
    Server { address, root, proxies }
}

impl Server {
    async fn connect(&self, protocol: &[u8]) -> TlsStream<TcpStream> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.root.clone()).unwrap();
        let tls =
            rustls::ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
        let mut tls = tls.with_root_certificates(roots).with_no_client_auth();
        tls.alpn_protocols = vec![protocol.to_vec()];
        let stream = TcpStream::connect(self.address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        TlsConnector::from(Arc::new(tls)).connect(name, stream).await.unwrap()
    }

    /// Sends `bytes` over HTTP/1.1 and reads until the server closes.
    async fn send(&self, bytes: &[u8]) -> String {
        let mut stream = self.connect(b"http/1.1").await;
        // The server may close the connection before everything is sent.
        let _cut = stream.write_all(bytes).await;
        read(&mut stream).await
    }
}

async fn read(stream: &mut TlsStream<TcpStream>) -> String {
    let mut answer = Vec::new();
    let mut buffer = [0; 4096];
    let all = async {
        loop {
            match stream.read(&mut buffer).await {
                Ok(0) | Err(_) => break,
                Ok(length) => answer.extend_from_slice(&buffer[..length]),
            }
        }
    };
    world().timeout(Duration::from_secs(20), all).await.expect("the server closes the connection");
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test]
async fn responses_use_the_nova_dialect() {
    let server = server(Limits::default()).await;
    let get = async |path: &str| {
        server.send(format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").as_bytes()).await
    };
    assert!(get("/fine").await.starts_with("HTTP/1.1 200 "));
    let closed = get("/closed").await;
    assert!(closed.starts_with("HTTP/1.1 401 "), "{closed}");
    assert!(closed.contains("www-authenticate: Keystone uri=\"https://here:1/identity/v3\""), "{closed}");
    let broken = get("/broken").await;
    assert!(broken.starts_with("HTTP/1.1 500 ") && broken.contains("{\"computeFault\":"), "{broken}");
    let unknown = get("/unknown").await;
    assert!(unknown.starts_with("HTTP/1.1 404 ") && unknown.contains("{\"itemNotFound\":"), "{unknown}");
    let wrong = get("/echo").await;
    assert!(wrong.starts_with("HTTP/1.1 405 ") && wrong.contains("allow: POST"), "{wrong}");
    for answer in [closed, broken, unknown, wrong] {
        assert!(answer.contains("x-openstack-request-id: req-"), "{answer}");
    }
}

#[tokio::test]
async fn refused_upgrade_ends_with_close_notify() {
    let server = server(Limits::default()).await;
    let mut stream = server.connect(b"http/1.1").await;
    let request = b"GET /closed HTTP/1.1\r\nhost: x\r\nupgrade: websocket\r\nconnection: upgrade, close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("TLS ends with close_notify");
    assert!(response.starts_with("HTTP/1.1 401 "), "{response}");
}

#[tokio::test]
async fn response_to_an_unread_body_announces_the_close() {
    let server = server(Limits::default()).await;
    // `/client` belongs to no API family, like the console's routes.
    for request in ["GET /client", "POST /client", "GET /fine", "GET /closed", "POST /unknown"] {
        for framing in ["content-length: 2", "transfer-encoding: chunked"] {
            let response = server.send(format!("{request} HTTP/1.1\r\nhost: x\r\n{framing}\r\n\r\n").as_bytes()).await;
            assert!(response.contains("connection: close\r\n"), "{request}, {framing}: {response}");
        }
    }
}

#[tokio::test]
async fn connection_is_reused_after_a_complete_or_absent_body() {
    let server = server(Limits::default()).await;
    let post = "POST /echo HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n";
    let requests = [
        format!("{post}content-length: 2\r\n\r\n{{}}"),
        format!("{post}transfer-encoding: chunked\r\n\r\n2\r\n{{}}\r\n0\r\n\r\n"),
        "GET /client HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\n\r\n".to_owned(),
        "GET /fine HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n".to_owned(),
    ];
    let responses = server.send(requests.concat().as_bytes()).await;
    assert_eq!(responses.matches("HTTP/1.1 200 ").count(), requests.len(), "{responses}");
}

#[tokio::test]
async fn only_a_trusted_proxy_names_the_client() {
    let server = server(Limits::default()).await;
    let request = b"GET /client HTTP/1.1\r\nhost: x\r\nx-forwarded-for: 203.0.113.7\r\nconnection: close\r\n\r\n";
    assert!(server.send(request).await.contains("<127.0.0.1>"));
    server.proxies.replace(ProxyHeader::XForwardedFor, |address| address.is_loopback());
    assert!(server.send(request).await.contains("<203.0.113.7>"));
}

#[tokio::test]
async fn oversized_requests_are_rejected_early() {
    let server = server(Limits::default()).await;
    let head = format!("GET /fine HTTP/1.1\r\nhost: x\r\nx-huge: {}\r\n\r\n", "a".repeat(1024 * 1024));
    assert!(server.send(head.as_bytes()).await.starts_with("HTTP/1.1 431 "));
    let many: String = (0..2000).map(|number| format!("x-{number}: a\r\n")).collect();
    let many = format!("GET /fine HTTP/1.1\r\nhost: x\r\n{many}\r\n");
    assert!(server.send(many.as_bytes()).await.starts_with("HTTP/1.1 431 "));
    // Heads that the parser's buffers would accept are still rejected, in the family's dialect.
    for (name, bytes) in [("x-huge", 70 << 10), ("x-huge", 100 << 10), ("x-auth-token", 65 << 10)] {
        let head =
            format!("GET /fine HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{name}: {}\r\n\r\n", "a".repeat(bytes));
        let answer = server.send(head.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 431 ") && answer.contains("{\"badRequest\":"), "{answer}");
    }
    let long = format!("GET /fine?{} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n", "a".repeat(20 << 10));
    let answer = server.send(long.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 414 ") && answer.contains("{\"badRequest\":"), "{answer}");
    let post = "POST /echo HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\nconnection: close\r\n";
    let announced = server.send(format!("{post}content-length: 99999999999\r\n\r\n{{").as_bytes()).await;
    assert!(announced.starts_with("HTTP/1.1 413 ") && announced.contains("overLimit"), "{announced}");
    let chunk = format!("10000\r\n{}\r\n", " ".repeat(0x10000));
    // The last client keeps sending long after the rejection, and still receives it.
    for chunks in [17, 100, 300] {
        let chunked = format!("{post}transfer-encoding: chunked\r\n\r\n{}", chunk.repeat(chunks));
        let answer = server.send(chunked.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 413 ") && answer.contains("overLimit"), "{chunks} chunks: {answer}");
    }
}

#[tokio::test]
async fn slow_clients_are_disconnected() {
    let (hurry, hurried) = FastClock::new(world());
    // The head timeout uses the HTTP library's own clock, which the test cannot advance.
    let server = server_in(hurried, Limits { head: Duration::from_millis(300), ..Limits::default() }).await;
    // No handshake, a partial head, a partial body: the server closes all three.
    let mut mute = TcpStream::connect(server.address).await.unwrap();
    assert_eq!(hurry.while_waiting(mute.read(&mut [0])).await.unwrap_or(0), 0);
    server.send(b"GET /fine HTTP/1.1\r\nhost:").await;
    let mut half = server.connect(b"http/1.1").await;
    let body = b"POST /echo HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 100\r\n\r\n{";
    half.write_all(body).await.unwrap();
    let answer = hurry.while_waiting(read(&mut half)).await;
    assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 4"), "{answer}");
}

#[tokio::test]
async fn idle_connections_are_evicted_for_new_ones() {
    let server = server(Limits { connections: world::permits::Permits::new(8), ..Limits::default() }).await;
    // Fill all slots with clients that skip the handshake, send a partial head, or stay idle after a response.
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(TcpStream::connect(server.address).await.unwrap());
    }
    let mut rude = Vec::new();
    for _ in 0..4 {
        let mut stream = server.connect(b"http/1.1").await;
        stream.write_all(b"GET /fine HTTP/1.1\r\nx-half: ").await.unwrap();
        rude.push(stream);
    }
    for _ in 0..20 {
        let mut stream = server.connect(b"http/1.1").await;
        stream.write_all(b"GET /fine HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut word = [0; 12];
        let answered = world().timeout(Duration::from_secs(10), stream.read_exact(&mut word)).await;
        answered.expect("a slot is freed").unwrap();
        assert_eq!(&word, b"HTTP/1.1 200");
        rude.push(stream);
    }
}

#[tokio::test]
async fn lowered_limit_evicts_idle_on_next_connection() {
    let connections = world::permits::Permits::new(64);
    let server = server(Limits { connections: connections.clone(), ..Limits::default() }).await;
    let mut idle = Vec::new();
    for _ in 0..40 {
        idle.push(server.connect(b"http/1.1").await);
    }
    connections.resize(4);
    let mut stream = server.connect(b"http/1.1").await;
    stream.write_all(b"GET /fine HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut word = [0; 12];
    let answered = world().timeout(Duration::from_secs(10), stream.read_exact(&mut word)).await;
    answered.expect("a slot is freed").unwrap();
    assert_eq!(&word, b"HTTP/1.1 200");
    assert_eq!(connections.over(), 0);
    let mut stay = 0;
    for mut one in idle {
        let gone = world().timeout(Duration::from_millis(50), one.read_u8()).await;
        stay += usize::from(gone.is_err());
    }
    assert!(stay < 4, "{stay} idle connections remain beside the new one");
}

#[tokio::test]
async fn http2_is_negotiated_with_alpn() {
    let server = server(Limits::default()).await;
    let mut stream = server.connect(b"h2").await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut frame = [0; 9];
    stream.read_exact(&mut frame).await.unwrap();
    assert_eq!(frame[3], 4, "the first frame holds the server's settings");
}
