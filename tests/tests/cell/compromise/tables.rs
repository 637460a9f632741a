//! Reads the store, and writes a record to each of its tables.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pki::{IssuedCertificate, Role};
use rpc::Target;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use store::{CommitError, Key, Store, Txn};
use store_remote::RemoteStore;
use telemetry::Ring;
use world::World;

use super::CELL;
use super::keys::StolenKeys;

/// Stands for the keys outside all tables: counters and claims.
pub(super) const NO_TABLE: &str = "no-table/";

/// The roles whose keys give access to one store.
#[derive(Default)]
pub(super) struct Access {
    pub(super) readers: Vec<Role>,
    /// By the table's prefix.
    pub(super) writers: BTreeMap<&'static str, Vec<Role>>,
}

impl Access {
    /// Tries all `stores`, one for each certificate of `role`. The text of a refusal must contain `denial`.
    async fn add(&mut self, role: Role, stores: &[impl Store], denial: &str) {
        for store in stores {
            match store.get(&Key::from(NO_TABLE)).await {
                Ok(_) if !self.readers.contains(&role) => self.readers.push(role),
                Ok(_) => {}
                Err(error) => assert!(error.reason.contains(denial), "{role} reads: {error}"),
            }
        }
        for prefix in records::tables().map(|table| table.prefix).chain([NO_TABLE]) {
            let writers = self.writers.entry(prefix).or_default();
            for store in stores {
                let mut txn = Txn::new();
                txn.create(Key::from(format!("{prefix}thief-{role}").as_str()), "forged");
                match store.commit(txn).await {
                    Ok(_) => {
                        writers.push(role);
                        break;
                    }
                    Err(CommitError::NotNow { reason }) if reason.contains(denial) => {}
                    Err(error) => panic!("{role} writes {prefix}: {error}"),
                }
            }
        }
    }
}

/// The access to the store that `control` serves.
pub(super) async fn try_embedded(world: &World, thieves: &[StolenKeys], control: &Target) -> Access {
    let (mut access, ring) = (Access::default(), Ring::new(world, "thief"));
    for thief in thieves {
        let clients = thief.clients(world).into_iter();
        let stores: Vec<_> = clients.map(|client| RemoteStore::new(client, control.clone(), &ring)).collect();
        access.add(thief.role, &stores, " may not ").await;
    }
    access
}

/// The access to the etcd at `address`, whose CA certificate is in `home`.
pub(super) async fn try_etcd(world: &World, thieves: &[StolenKeys], home: &Path, address: &str) -> Access {
    let authority = std::fs::read_to_string(home.join("pki/quorum.crt")).expect("etcd's CA");
    let mut access = Access::default();
    for thief in thieves {
        let mut stores = Vec::new();
        for issued in thief.certificates.iter().filter(|issued| etcd_accepts(address, &authority, issued)) {
            let tls = store_etcd::Tls::new(&authority, &issued.certificate_pem, &issued.key_pem).expect("a client");
            let settings = store_etcd::Settings {
                endpoints: vec![format!("https://{address}")],
                tls: Some(tls),
                prefix: format!("/mainstay/{CELL}/"),
                generation: u32::try_from(store::Generation::FIRST.as_u64()).expect("a small number"),
                user: None,
            };
            stores.push(store_etcd::open(world, settings).expect("valid settings"));
        }
        access.add(thief.role, &stores, "permission denied").await;
    }
    access
}

/// Whether etcd speaks HTTP/2 with the holder of this certificate. The store's client would retry a refusal for seconds.
fn etcd_accepts(address: &str, authority: &str, issued: &IssuedCertificate) -> bool {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(certificate(authority)).expect("a CA");
    let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).expect("a key");
    let config = ClientConfig::builder_with_provider(rpc::tls::provider());
    let config = config.with_safe_default_protocol_versions().expect("TLS 1.3").with_root_certificates(roots);
    let mut config = config.with_client_auth_cert(vec![certificate(&issued.certificate_pem)], key).expect("a client");
    config.alpn_protocols = vec![b"h2".to_vec()];
    let address: SocketAddr = address.parse().expect("an address");
    let connection = ClientConnection::new(Arc::new(config), address.ip().into()).expect("a client");
    let socket = TcpStream::connect(address).expect("etcd listens");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket has timeouts");
    let mut stream = StreamOwned::new(connection, socket);
    // The client's preface, with an empty SETTINGS frame.
    let sent = stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
    sent.and_then(|()| stream.read_exact(&mut [0])).is_ok()
}
