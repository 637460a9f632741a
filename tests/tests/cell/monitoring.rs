//! Metrics over TLS: discovery finds every process, and only the keys of `mainstay monitoring add` are accepted.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cell_tests::{Cell, issue, until};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(60);

/// A client that trusts the CA in `dir`, with a certificate and its key, if any.
fn client(dir: &Path, credential: Option<(String, String)>) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join("mainstay-ca.crt")).expect("the CA")).expect("a root");
    let builder = ClientConfig::builder_with_provider(rpc::tls::provider());
    let builder = builder.with_safe_default_protocol_versions().expect("TLS").with_root_certificates(roots);
    let Some((certificate, key)) = credential else { return Arc::new(builder.with_no_client_auth()) };
    let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).expect("a certificate");
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key");
    Arc::new(builder.with_client_auth_cert(vec![certificate], key).expect("a credential"))
}

/// The body of a successful response from `address`, whose certificate must have the name `server`.
fn get(client: &Arc<ClientConfig>, server: &str, address: &str, path: &str) -> Result<String, String> {
    let name = ServerName::try_from(server.to_owned()).expect("a DNS name");
    let socket = TcpStream::connect(address).expect("the process listens");
    socket.set_read_timeout(Some(WITHIN)).expect("a socket has timeouts");
    let mut stream = StreamOwned::new(ClientConnection::new(Arc::clone(client), name).expect("a connection"), socket);
    let mut text = String::new();
    let sent = stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: {address}\r\n\r\n").as_bytes());
    sent.and_then(|()| stream.read_to_string(&mut text)).map_err(|error| error.to_string())?;
    match text.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200") => Ok(body.to_owned()),
        _ => Err(text),
    }
}

#[test]
fn only_added_keys_read_metrics_until_they_are_removed() {
    let cell = Cell::start(2);
    let dir = cell.dir().join("prometheus");
    let to = dir.display().to_string();
    let add = || cell.operator(&["monitoring", "add", "central", "--to", &to]);
    let added = add();
    assert_eq!(add()["key"], added["key"], "a repeated command retains the key");
    let (succeeded, text) = cell.operator_text(&["monitoring", "add", "other", "--to", &to]);
    assert!(!succeeded && text.contains("has the key of the client central"), "{text}");

    let read = |name: &str| std::fs::read_to_string(dir.join(name)).expect("the command has written the file");
    let central = client(&dir, Some((read("mainstay-client.crt"), read("mainstay-client.key"))));
    let name = cell.operator(&["status"])["cell"].as_str().expect("the cell's name").to_owned();
    let url = added["discovery_urls"][0].as_str().expect("a URL");
    let address = url.trim_start_matches("https://").trim_end_matches("/targets");
    let targets = until("discovery", WITHIN, || get(&central, &format!("coordinator.{name}"), address, "/targets"));
    let targets: Vec<Value> = serde_json::from_str(&targets).expect("JSON");
    // Both nodes are in one process.
    let processes: Vec<_> = targets.iter().map(|target| target["labels"]["process"].as_str()).collect();
    assert_eq!(processes, [Some("control/main"), Some("agent/node-1")]);
    let scrape = |client: &Arc<ClientConfig>, target: &Value| {
        let server = format!("{}.{name}", target["labels"]["role"].as_str().expect("a role"));
        get(client, &server, target["targets"][0].as_str().expect("an address"), "/metrics")
    };

    let others = [client(&dir, None), client(&dir, Some(issue(&cell.home(), "agent/node-1", WITHIN)))];
    for (target, line) in targets.iter().zip(["mainstay_node_up{node=\"node-2\"} 1\n", "mainstay_log_syncs_total "]) {
        until("a scrape", WITHIN, || {
            scrape(&central, target).and_then(|text| if text.contains(line) { Ok(()) } else { Err(text) })
        });
        for other in &others {
            let error = scrape(other, target).expect_err("the client has no accepted key");
            assert!(error.contains("alert"), "{error}");
        }
    }

    cell.operator(&["monitoring", "remove", "central"]);
    for target in &targets {
        until("the key is refused", WITHIN, || scrape(&central, target).err().ok_or_else(|| "accepted".to_owned()));
    }
    assert_ne!(add()["key"], added["key"], "a revoked key is not added again");
}
