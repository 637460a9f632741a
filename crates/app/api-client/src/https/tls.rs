//! TLS for the HTTP clients of commands. It trusts a file of certificates as curl does: each may be a CA, or the server's own.
//!
//! ureq's verifier accepts only CAs. That would exclude an operator's certificate that is self-signed, or whose root is not on
//! this host.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use anyhow::Context as _;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, RootCertStore, SignatureScheme, StreamOwned};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport, TransportAdapter,
};

/// The certificates that a client trusts. As a connector, it adds TLS to ureq's TCP connections.
#[derive(Clone, Debug)]
pub struct Trust(Arc<ClientConfig>);

impl Trust {
    /// Trusts the certificates in `pem`, and no others.
    pub(super) fn from_pem(pem: &[u8]) -> anyhow::Result<Trust> {
        let pem = config::text_file::decode_or_latin1(pem)?;
        let trusted: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(Result::ok).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let provider = rpc::tls::provider();
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
        Trust::with_policy(Policy::Verify { trusted, chains })
    }

    /// Accepts any certificate: `verify: false` of another cloud. A cell's certificate is always verified.
    pub fn without_verification() -> anyhow::Result<Trust> {
        Trust::with_policy(Policy::AcceptAny)
    }

    fn with_policy(policy: Policy) -> anyhow::Result<Trust> {
        let provider = rpc::tls::provider();
        let verifier = Verifier { policy, algorithms: provider.signature_verification_algorithms };
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(Trust(Arc::new(config.with_no_client_auth())))
    }

    /// Presents a client certificate. Both arguments are PEM.
    pub fn with_client_certificate(mut self, chain: &[u8], key: &[u8]) -> anyhow::Result<Trust> {
        let chain = CertificateDer::pem_slice_iter(chain).filter_map(Result::ok).collect();
        // The parser's error can quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(key).ok().context("it has no unencrypted private key in PEM")?;
        let certified = CertifiedKey::from_der(chain, key, &rpc::tls::provider())?;
        Arc::make_mut(&mut self.0).client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
        Ok(self)
    }
}

impl<Tcp: Transport> Connector<Tcp> for Trust {
    type Out = Either<Tcp, TlsTransport>;

    fn connect(&self, details: &ConnectionDetails<'_>, tcp: Option<Tcp>) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(tcp) = tcp else { return Ok(None) };
        // The connection to a proxy passes through the same connectors.
        if !details.needs_tls() {
            return Ok(Some(Either::A(tcp)));
        }
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(|_| ureq::Error::Tls("the URL has an invalid host"))?;
        let socket = TransportAdapter::new(tcp.boxed(), Arc::clone(&details.current_time));
        let stream = StreamOwned::new(ClientConnection::new(Arc::clone(&self.0), name)?, socket);
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { stream, buffers })))
    }
}

/// One connection. Its first write does the handshake.
pub struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let length = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(length);
        Ok(length > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsTransport").finish_non_exhaustive()
    }
}

/// With either policy, the server proves that it has the key of its certificate.
#[derive(Debug)]
struct Verifier {
    policy: Policy,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
enum Policy {
    /// Accepts a server whose certificate is trusted itself, or has a chain to a trusted one.
    Verify {
        trusted: Vec<CertificateDer<'static>>,
        chains: Arc<WebPkiServerVerifier>,
    },
    AcceptAny,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Policy::Verify { trusted, chains } = &self.policy else { return Ok(ServerCertVerified::assertion()) };
        if !trusted.iter().any(|trusted| trusted.as_ref() == leaf.as_ref()) {
            return chains.verify_server_cert(leaf, intermediates, name, ocsp, now);
        }
        rustls::client::verify_server_name(&leaf.try_into()?, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
