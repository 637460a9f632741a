//! Access control of etcd and NATS: they must reject certificates that were issued for another purpose.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::{ETCD_PEERS, Host, HostRole, NATS, READY_WITHIN, Rig};

/// Checks that node and client certificates grant no access beyond their own.
///
/// # Panics
/// If one does.
pub fn assert_access_denied(rig: &Rig) {
    let control = rig.control();
    let listens = |host: &Host, subject: &str| {
        let request = "CONNECT {\"verbose\":false}\r\nSUB > 1\r\nPING\r\n";
        probe(rig, (&control[0], NATS), &rig.home(host).join("pki"), ("authority", subject), request)
    };
    let reply = listens(&control[0], "operator-admin");
    assert!(reply.as_ref().is_ok_and(|response| response.contains("PONG")), "an operator receives events: {reply:?}");
    for node in rig.hosts().iter().filter(|host| host.kind == HostRole::Node) {
        let reply = listens(node, &format!("agent-{}", node.name()));
        assert!(
            reply.as_ref().is_ok_and(|response| response.contains("Authorization Violation")),
            "a node is rejected: {reply:?}"
        );
    }
    // Any client accepted on the peer port is a quorum member with full access. That real members are accepted follows
    // from the quorum serving.
    let pki = rig.home(&control[0]).join("pki");
    let members =
        probe(rig, (&control[0], ETCD_PEERS), &pki, ("quorum", "quorum-control"), "GET /members HTTP/1.0\r\n\r\n");
    assert!(members.is_err(), "an etcd client is not accepted as a member: {members:?}");
}

/// Sends `request` to a host's port and returns the first response. It presents the certificate `own` and trusts
/// `authority`, both from the directory `pki`.
fn probe(
    rig: &Rig,
    (host, port): (&Host, u16),
    pki: &Path,
    (authority, own): (&str, &str),
    request: &str,
) -> Result<String, String> {
    let address = rig.address(host);
    let certificate = |name: &str| CertificateDer::from_pem_file(pki.join(name).with_extension("crt"));
    let key = PrivateKeyDer::from_pem_file(pki.join(own).with_extension("key")).expect("a key");
    let mut roots = RootCertStore::empty();
    roots.add(certificate(authority).expect("a certificate")).expect("an authority");
    let provider = rpc::tls::provider();
    let tls = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let tls = tls.expect("ring speaks TLS 1.2 and 1.3").with_root_certificates(roots);
    let tls = tls
        .with_client_auth_cert(vec![certificate(own).expect("a certificate")], key)
        .expect("the certificate matches the key");

    let mut tcp = TcpStream::connect((address, port)).map_err(|error| error.to_string())?;
    tcp.set_read_timeout(Some(READY_WITHIN)).expect("a socket has timeouts");
    if port == NATS {
        // NATS sends its greeting in plaintext, then both sides upgrade to TLS.
        let mut byte = [0];
        while byte != *b"\n" {
            tcp.read_exact(&mut byte).map_err(|error| error.to_string())?;
        }
    }
    let connection = ClientConnection::new(Arc::new(tls), ServerName::from(std::net::IpAddr::from(address)));
    let mut stream = StreamOwned::new(connection.expect("a client's configuration"), tcp);
    let mut response = vec![0; 4096];
    let length = stream.write_all(request.as_bytes()).and_then(|()| stream.read(&mut response));
    response.truncate(length.map_err(|error| error.to_string())?);
    Ok(String::from_utf8_lossy(&response).into_owned())
}
