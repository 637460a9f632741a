//! Verifies peers: their certificate must be from the cell's authority, and their key must not be revoked.
//!
//! The checks of certificates are those of rustls. This adds the list of revoked keys, and finds the authority for a process
//! that knows only its hash, because it has not joined yet.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use pki::KeyHash;
use ring::digest::{SHA256, digest};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::trust::{TrustedCas, Verifiers};
use super::{Credentials, TlsError, clock, provider, roots};
use crate::revoked::RevokedKeys;

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| provider().signature_verification_algorithms);

/// Shared by all verifiers: handshake signatures are verified as rustls does.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            rustls::crypto::verify_tls12_signature(message, cert, dss, &ALGORITHMS)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            rustls::crypto::verify_tls13_signature(message, cert, dss, &ALGORITHMS)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

fn check_not_revoked(revoked: &RevokedKeys, certificate: &CertificateDer<'_>) -> Result<(), Error> {
    let key = KeyHash::of_certificate(certificate);
    let key = key.map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
    if revoked.contains(&key) { Err(Error::InvalidCertificate(CertificateError::Revoked)) } else { Ok(()) }
}

fn note_date_error(rejected_dates: &AtomicBool, error: &Error) {
    rejected_dates.fetch_or(clock::is_date_error(&error.to_string()), Ordering::Relaxed);
}

/// The time at which to verify a certificate regardless of its dates. A backdated start may precede that of its CA.
pub(super) fn read_last_valid_time(certificate: &CertificateDer<'_>) -> Result<UnixTime, Error> {
    let end = pki::end_of(certificate).map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
    Ok(UnixTime::since_unix_epoch(Duration::from_secs(end.as_secs())))
}

fn current(trusted: &TrustedCas) -> Result<Verifiers, Error> {
    trusted.verifiers().map_err(|error| Error::General(error.to_string()))
}

/// Verifies clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trusted: Arc<TrustedCas>,
    revoked: Arc<RevokedKeys>,
    rejected_dates: Arc<AtomicBool>,
}

impl ClientVerifier {
    pub(super) fn new(credentials: &Credentials) -> Result<Arc<ClientVerifier>, TlsError> {
        let Credentials { trusted, revoked, rejected_dates, .. } = credentials.clone();
        trusted.verifiers()?;
        Ok(Arc::new(ClientVerifier { trusted, revoked, rejected_dates }))
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A client has only one certificate to choose from.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = current(&self.trusted)?.of_clients.verify_client_cert(end_entity, intermediates, now);
        let verified = verified.inspect_err(|error| note_date_error(&self.rejected_dates, error))?;
        check_not_revoked(&self.revoked, end_entity)?;
        Ok(verified)
    }

    signatures!();
}

/// Verifies servers.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    trusted: Arc<TrustedCas>,
    revoked: Arc<RevokedKeys>,
    rejected_dates: Arc<AtomicBool>,
    server_key: Option<KeyHash>,
}

impl ServerVerifier {
    pub(super) fn new(credentials: &Credentials) -> Result<Arc<ServerVerifier>, TlsError> {
        let Credentials { trusted, revoked, rejected_dates, server_key, .. } = credentials.clone();
        trusted.verifiers()?;
        Ok(Arc::new(ServerVerifier { trusted, revoked, rejected_dates, server_key }))
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verifier = current(&self.trusted)?.of_servers;
        let verified = verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        let verified = verified.inspect_err(|error| note_date_error(&self.rejected_dates, error))?;
        check_not_revoked(&self.revoked, end_entity)?;
        if self.server_key.is_some_and(|key| KeyHash::of_certificate(end_entity).ok() != Some(key)) {
            return Err(Error::General("the server has another key than the one that it joined with".into()));
        }
        Ok(verified)
    }

    signatures!();
}

/// Verifies a server by the SHA-256 of its authority's certificate, which the server presents along with its own.
#[derive(Debug)]
pub(super) struct PinnedCaVerifier {
    pub(super) authority: [u8; 32],
}

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_it = |shown: &&CertificateDer<'_>| digest(&SHA256, shown).as_ref() == self.authority;
        let authority = intermediates.iter().find(is_it).ok_or_else(|| {
            Error::General(
                "the server is not part of the cell: its certificate is not from the authority whose hash is in \
             the token"
                    .into(),
            )
        })?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
        let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_server_cert(end_entity, &[], server_name, ocsp_response, now)
    }

    signatures!();
}

/// Accepts any certificate that a CA of the cell has ever issued, unless its key is revoked. Only for the rejoin endpoint.
#[derive(Debug)]
pub(super) struct UndatedClientVerifier(pub(super) Arc<ClientVerifier>);

impl ClientCertVerifier for UndatedClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let roots = roots(&self.0.trusted.bundle().all_pem()).map_err(|error| Error::General(error.to_string()))?;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
        let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
        let verified = verifier.verify_client_cert(end_entity, &[], read_last_valid_time(end_entity)?)?;
        check_not_revoked(&self.0.revoked, end_entity)?;
        Ok(verified)
    }

    signatures!();
}

/// Verifies everything about a server except its dates.
#[derive(Debug)]
pub(super) struct UndatedServerVerifier(pub(super) Arc<ServerVerifier>);

impl ServerCertVerifier for UndatedServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let at = read_last_valid_time(end_entity)?;
        self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, at)
    }

    signatures!();
}
