//! Tests the client against its own loopback servers, with a fake resolver.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use config::{Document, Scope, Settings, Slot, StoredValue};
use futures_util::TryStreamExt;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use world::World;

use super::client::{Resolver, WebClient};
use super::{Web, WebError};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("."))
}

/// Responds to each connection by its request path, and counts the connections.
struct Server {
    port: u16,
    connections: Arc<AtomicUsize>,
}

impl Server {
    async fn start(answers: &[(&str, String)], tls: Option<TlsAcceptor>) -> Server {
        let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let connections = Arc::new(AtomicUsize::new(0));
        let answers: BTreeMap<_, _> =
            answers.iter().map(|(path, answer)| ((*path).to_owned(), answer.clone())).collect();
        let (counted, world) = (Arc::clone(&connections), world());
        world.spawn("server", async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                counted.fetch_add(1, Ordering::Relaxed);
                match &tls {
                    None => answer(stream, &answers).await,
                    Some(tls) => {
                        if let Ok(stream) = tls.accept(stream).await {
                            answer(stream, &answers).await;
                        }
                    }
                }
            }
        });
        Server { port, connections }
    }

    fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin, answers: &BTreeMap<String, String>) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return,
        }
    }
    let head = String::from_utf8(head).unwrap();
    let path = head.split(' ').nth(1).unwrap();
    let answer = answers.get(path).cloned().unwrap_or_else(|| response("404 Not Found", &[], "no"));
    // The client may close the connection before the response is complete.
    let _cut = stream.write_all(answer.replace("HEAD", &head.replace("\r\n", "|")).as_bytes()).await;
    let _closed = stream.shutdown().await;
}

fn response(status: &str, headers: &[&str], body: &str) -> String {
    let headers: String = headers.iter().flat_map(|header| [*header, "\r\n"]).collect();
    format!("HTTP/1.1 {status}\r\n{headers}\r\n{body}")
}

/// A resolver with fixed names.
#[derive(Default)]
struct FakeResolver {
    known: BTreeMap<String, Vec<IpAddr>>,
    lookups: AtomicUsize,
}

#[async_trait]
impl Resolver for FakeResolver {
    async fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        self.lookups.fetch_add(1, Ordering::Relaxed);
        self.known.get(name).cloned().ok_or_else(|| io::Error::other("no such name"))
    }
}

fn names(known: &[(&str, &[IpAddr])]) -> Arc<FakeResolver> {
    let known = known.iter().map(|(name, addresses)| ((*name).to_owned(), addresses.to_vec())).collect();
    Arc::new(FakeResolver { known, ..FakeResolver::default() })
}

fn client(names: &Arc<FakeResolver>, allowed: &str) -> WebClient {
    client_in(&world(), names, allowed)
}

fn client_in(world: &World, names: &Arc<FakeResolver>, allowed: &str) -> WebClient {
    let settings = Settings::defaults();
    let slot = Slot { key: "image.import_from".into(), scope: Scope::Cell };
    let held = StoredValue { schema: 1, text: allowed.into() };
    settings.take(Document { revision: 1, values: [(slot, held)].into(), ..Document::default() });
    WebClient::new(world, &settings, Arc::clone(names) as Arc<dyn Resolver>)
}

async fn fetch(client: &WebClient, url: &str) -> Result<(Option<u64>, String), WebError> {
    let download = client.open(url).await?;
    let chunks: Vec<Bytes> = download.body.try_collect().await.unwrap();
    Ok((download.size_bytes, String::from_utf8(chunks.concat()).unwrap()))
}

#[tokio::test]
async fn data_is_fetched_as_it_is_and_over_redirects() {
    let server = Server::start(
        &[
            ("/old?a=b", response("302 Found", &["Location: new#part", "Content-Length: 0"], "")),
            ("/new", response("200 OK", &["Content-Length: 4"], "data")),
            ("/parts", response("200 OK", &["Transfer-Encoding: chunked"], "2\r\nda\r\n2\r\nta\r\n0\r\n\r\n")),
            ("/head", response("200 OK", &[], "HEAD")),
        ],
        None,
    )
    .await;
    let port = server.port;
    let names = names(&[("images.test", &[LOOPBACK])]);
    let client = client(&names, &format!("127.0.0.1:{port}"));
    let get = async |path: &str| fetch(&client, &format!("http://images.test:{port}{path}")).await;
    assert_eq!(get("/old?a=b").await, Ok((Some(4), "data".into())));
    assert_eq!(names.lookups.load(Ordering::Relaxed), 2, "a name is resolved once for each connection");
    assert_eq!(get("/parts").await, Ok((None, "data".into())));
    let (_, head) = get("/head").await.unwrap();
    assert!(
        head.contains(&format!("host: images.test:{port}|")) && head.contains("accept-encoding: identity|"),
        "{head}"
    );
    let refused = get("/missing").await.unwrap_err().to_string();
    assert_eq!(refused, "images.test answered with status 404 instead of the image");
}

#[tokio::test]
async fn disallowed_addresses_are_never_contacted() {
    let closed = Server::start(&[("/", response("200 OK", &[], "secret"))], None).await;
    let redirect =
        |to: String| response("307 Temporary Redirect", &[&format!("Location: {to}"), "Content-Length: 0"], "");
    let open = Server::start(
        &[
            ("/by-name", redirect(format!("http://closed.test:{}/", closed.port))),
            ("/by-address", redirect(format!("http://127.0.0.1:{}/", closed.port))),
            ("/by-file", redirect("file:///etc/hostname".into())),
            ("/for-ever", redirect("/for-ever".into())),
        ],
        None,
    )
    .await;
    let private = "10.0.0.1".parse().unwrap();
    let names = names(&[
        ("open.test", &[LOOPBACK]),
        ("closed.test", &[LOOPBACK]),
        ("inner.test", &[private]),
        ("empty.test", &[]),
    ]);
    let client = client(&names, &format!("127.0.0.1:{}", open.port));
    let at_open = |path: &str| format!("http://open.test:{}{path}", open.port);
    let at_closed = |host: &str| format!("http://{host}:{}/", closed.port);
    for (url, text) in [
        (at_closed("127.0.0.1"), "loopback"),
        (at_closed("2130706433"), "loopback"),
        (at_closed("[::ffff:127.0.0.1]"), "loopback"),
        (at_open("/by-name"), "the name closed.test resolves to no address"),
        (at_open("/by-address"), "loopback"),
        (at_open("/by-file"), "not by file"),
        (at_open("/for-ever"), "more than 5 times"),
    ] {
        let refused = fetch(&client, &url).await.unwrap_err().to_string();
        assert!(refused.contains(text), "{url}: {refused}");
    }
    // Errors do not reveal which internal names exist, or their addresses.
    for host in ["closed.test", "inner.test", "empty.test", "unknown.test"] {
        let refused = fetch(&client, &at_closed(host)).await;
        assert_eq!(refused, Err(WebError::Unresolved { host: host.into() }));
    }
    assert_eq!(closed.connections(), 0);
    assert!(client.check(&at_closed("127.0.0.1")).is_err() && client.check(&at_closed("closed.test")).is_ok());
}

#[tokio::test]
async fn oversized_response_headers_are_rejected() {
    let long = format!("X-Long: {}", "x".repeat(1 << 20));
    let many: Vec<String> = (0..1000).map(|number| format!("X-{number}: x")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let server =
        Server::start(&[("/long", response("200 OK", &[&long], "")), ("/many", response("200 OK", &many, ""))], None)
            .await;
    let client = client(&names(&[]), "127.0.0.0/8");
    for path in ["long", "many"] {
        let refused = fetch(&client, &format!("http://127.0.0.1:{}/{path}", server.port)).await;
        assert!(matches!(refused, Err(WebError::InvalidResponse { .. })), "{path}: {refused:?}");
    }
}

#[tokio::test]
async fn https_needs_a_certificate_of_a_trusted_authority() {
    let certified = rcgen::generate_simple_self_signed(vec!["images.test".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    let provider = rpc::tls::provider();
    let tls = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let tls = tls.with_no_client_auth().with_single_cert(vec![certified.cert.der().clone()], key.into()).unwrap();
    let answers = [("/", response("200 OK", &["Content-Length: 4"], "data"))];
    let server = Server::start(&answers, Some(TlsAcceptor::from(Arc::new(tls)))).await;
    let names = names(&[("images.test", &[LOOPBACK]), ("other.test", &[LOOPBACK])]);
    let url = |host: &str| format!("https://{host}:{}/", server.port);
    let trusting = client(&names, "127.0.0.0/8").trusting(&certified.cert.pem());
    assert_eq!(fetch(&trusting, &url("images.test")).await, Ok((Some(4), "data".into())));
    for (client, host) in [(&trusting, "other.test"), (&client(&names, "127.0.0.0/8").trusting(""), "images.test")] {
        let refused = fetch(client, &url(host)).await.unwrap_err().to_string();
        assert!(refused.contains("certificate"), "{refused}");
    }
}

#[tokio::test]
async fn silent_server_fails_the_download() {
    let (clock, world) = world_sim::hurry::FastClock::new(world());
    let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let client = client_in(&world, &names(&[]), &address);
    let url = format!("http://{address}/image");
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream.write_all(response("200 OK", &["Content-Length: 9"], "part").as_bytes()).await.unwrap();
        stream
    };
    let (download, _open) = tokio::join!(client.open(&url), serve);
    let body = world.timeout(std::time::Duration::from_secs(59), download.unwrap().body.try_collect::<Vec<Bytes>>());
    let error = clock.while_waiting(body).await.expect("the silence is noticed").unwrap_err();
    assert!(error.contains("silent for 25 s"), "{error}");
}
