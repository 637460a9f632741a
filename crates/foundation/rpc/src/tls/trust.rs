//! The CAs that a process trusts, which may change at any time.
//!
//! Each handshake is verified against the current CAs. Open connections are registered here, and are verified again
//! after each change.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use pki::TrustBundle;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use tokio::sync::watch;
use world::Wall;

use super::{TlsError, provider, roots};

/// The trusted CAs, and the connections that rely on them.
#[derive(Debug)]
pub(super) struct TrustedCas {
    current: RwLock<Snapshot>,
    peers: Mutex<Vec<Weak<VerifiedPeer>>>,
}

#[derive(Debug)]
struct Snapshot {
    bundle: Arc<TrustBundle>,
    /// `None`: the bundle is empty.
    verifiers: Option<Verifiers>,
    has_changed: bool,
}

/// The verifiers of one bundle.
#[derive(Clone, Debug)]
pub(super) struct Verifiers {
    pub(super) of_clients: Arc<dyn ClientCertVerifier>,
    pub(super) of_servers: Arc<WebPkiServerVerifier>,
}

/// The direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Incoming,
    Outgoing,
}

/// The peer of an open connection.
#[derive(Debug)]
pub(super) struct VerifiedPeer {
    chain: Vec<CertificateDer<'static>>,
    verified: Wall,
    direction: Direction,
    is_distrusted: watch::Sender<bool>,
}

impl VerifiedPeer {
    /// Whether the CA of the peer's certificate is no longer trusted.
    pub(super) fn is_distrusted(&self) -> bool {
        *self.is_distrusted.borrow()
    }

    /// Completes when the CA of the peer's certificate is no longer trusted.
    pub(super) async fn distrusted(self: Arc<Self>) {
        let mut flag = self.is_distrusted.subscribe();
        // `self` holds the sender, so this cannot fail.
        let _never_fails = flag.wait_for(|is_distrusted| *is_distrusted).await;
    }

    fn verify_again(&self, verifiers: Option<&Verifiers>) {
        let at = UnixTime::since_unix_epoch(Duration::from_micros(self.verified.as_micros()));
        // Every certificate of the cell is valid for clients, too.
        let is_trusted = verifiers.zip(self.chain.split_first()).is_some_and(|(verifiers, (leaf, intermediates))| {
            verifiers.of_clients.verify_client_cert(leaf, intermediates, at).is_ok()
        });
        if !is_trusted {
            self.is_distrusted.send_replace(true);
        }
    }
}

fn verifiers(bundle: &TrustBundle) -> Result<Option<Verifiers>, TlsError> {
    let roots = roots(&bundle.trusted_pem)?;
    if roots.is_empty() {
        return Ok(None);
    }
    let of_clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build();
    let of_servers = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
    Ok(Some(Verifiers {
        of_clients: of_clients.map_err(|error| TlsError::Verifier(error.to_string()))?,
        of_servers: of_servers.map_err(|error| TlsError::Verifier(error.to_string()))?,
    }))
}

fn no_authority() -> TlsError {
    TlsError::Verifier("there is no CA certificate".into())
}

impl TrustedCas {
    pub(super) fn new(bundle: TrustBundle) -> Result<TrustedCas, TlsError> {
        let current = Snapshot { verifiers: verifiers(&bundle)?, bundle: Arc::new(bundle), has_changed: false };
        Ok(TrustedCas { current: RwLock::new(current), peers: Mutex::default() })
    }

    pub(super) fn bundle(&self) -> Arc<TrustBundle> {
        Arc::clone(&self.current.read().bundle)
    }

    pub(super) fn verifiers(&self) -> Result<Verifiers, TlsError> {
        self.current.read().verifiers.clone().ok_or_else(no_authority)
    }

    /// Trusts `bundle` from now on. Returns whether it differs from the previous one.
    pub(super) fn replace(&self, bundle: TrustBundle) -> Result<bool, TlsError> {
        let peers = self.peers.lock();
        if *self.bundle() == bundle {
            return Ok(false);
        }
        let fresh = verifiers(&bundle)?.ok_or_else(no_authority)?;
        *self.current.write() =
            Snapshot { bundle: Arc::new(bundle), verifiers: Some(fresh.clone()), has_changed: true };
        peers.iter().filter_map(Weak::upgrade).for_each(|peer| peer.verify_again(Some(&fresh)));
        Ok(true)
    }

    /// Registers the peer of a connection whose handshake has just ended.
    pub(super) fn register(
        &self,
        chain: &[CertificateDer<'static>],
        direction: Direction,
        now: Wall,
    ) -> Arc<VerifiedPeer> {
        let is_distrusted = watch::Sender::new(false);
        let peer = Arc::new(VerifiedPeer { chain: chain.to_vec(), verified: now, direction, is_distrusted });
        let mut peers = self.peers.lock();
        if peers.len() == peers.capacity() {
            peers.retain(|peer| peer.strong_count() > 0);
        }
        peers.push(Arc::downgrade(&peer));
        let current = self.current.read();
        // The CAs may have changed during the handshake.
        if current.has_changed {
            peer.verify_again(current.verifiers.as_ref());
        }
        peer
    }

    /// The number of incoming connections that are still open although their CA is no longer trusted.
    pub(super) fn distrusted_connections(&self) -> usize {
        let peers = self.peers.lock();
        let open = peers.iter().filter_map(Weak::upgrade);
        open.filter(|peer| peer.direction == Direction::Incoming && peer.is_distrusted()).count()
    }
}
