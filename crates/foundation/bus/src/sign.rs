//! Signs events, and checks signatures.
//!
//! The sender signs with the key of its certificate, and includes the certificate. Any reader with the cell's CA
//! certificate can verify both, regardless of the event's path. The source is trusted only because the certificate
//! names it.
//!
//! A signature does not prove that an event is new. [`verify`] refuses events that are further than [`WINDOW`] from the given
//! time; within that, consumers that must not act twice have to remember the ids.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pki::Identity;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rpc::tls::Credentials;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use serde_json::{Map, Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use world::{Wall, World};

use crate::event::{Draft, Event, VERSION};

/// How old, or how far ahead, an event may be when it is checked.
pub const WINDOW: Duration = Duration::from_secs(300);

/// Why an event fails verification.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// A field is missing or invalid.
    #[error("it is not a signed event: {0}")]
    Malformed(&'static str),
    /// The certificate was not issued by the cell's CA, or has expired.
    #[error("its certificate is not valid: {0}")]
    Certificate(String),
    /// The certificate belongs to another process.
    #[error("it claims to come from {claimed}, but its certificate is that of {certified}")]
    Source {
        /// The claimed source.
        claimed: String,
        /// The name in the certificate.
        certified: String,
    },
    /// It was changed after it was signed.
    #[error("its signature is wrong: the event was changed, or signed with another key")]
    Signature,
    /// It may be a replay.
    #[error("its time is {0}, which is too far from now")]
    Late(String),
}

/// Signs this process's events.
pub struct Signer {
    own: Identity,
    credentials: Credentials,
}

impl Signer {
    /// With the certificate of this process, which may be replaced meanwhile.
    pub fn new(own: Identity, credentials: &Credentials) -> Signer {
        Signer { own, credentials: credentials.clone() }
    }

    /// The signed event; `None`: the key cannot sign.
    pub(crate) fn sign(&self, world: &World, draft: Draft) -> Option<Event> {
        let Draft { kind, subject, at, data } = draft;
        let mut attributes = Map::new();
        let mut set = |name: &str, value: Value| drop(attributes.insert(name.to_owned(), value));
        set("specversion", json!("1.0"));
        set("id", json!(world::ids::random_uuid(world).to_string()));
        set("source", json!(self.own.uri()));
        set("type", json!(kind));
        set("subject", json!(subject));
        set("time", json!(text_of(at)?));
        set("datacontenttype", json!("application/json"));
        set("dataschema", json!(format!("urn:mainstay:event:{VERSION}")));
        set("data", Value::Object(data));
        let signing = self.credentials.signing()?;
        attributes.insert("certificate".to_owned(), json!(STANDARD.encode(&signing.certificate)));
        let signature = signing.sign(&Event::new(attributes.clone()).canonical())?;
        attributes.insert("signature".to_owned(), json!(STANDARD.encode(signature)));
        Some(Event::new(attributes))
    }
}

fn text_of(at: Wall) -> Option<String> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(at.as_micros()) * 1000).ok()?.format(&Rfc3339).ok()
}

/// Verifies that a process of the cell of `authority_pem` published the event recently, and returns that process's
/// identity.
pub fn verify(event: &Event, authority_pem: &str, now: Wall) -> Result<Identity, VerifyError> {
    let decoded = |name: &'static str| STANDARD.decode(event.text(name)).ok().filter(|bytes| !bytes.is_empty());
    let certificate = decoded("certificate").ok_or(VerifyError::Malformed("there is no certificate"))?;
    let signature = decoded("signature").ok_or(VerifyError::Malformed("there is no signature"))?;
    verify_certificate(&certificate, authority_pem, now)?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&certificate)
        .map_err(|error| VerifyError::Certificate(error.to_string()))?;
    let key = &parsed.public_key().subject_public_key.data;
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key.as_ref());
    key.verify(&event.canonical(), &signature).map_err(|_| VerifyError::Signature)?;
    let signer =
        Identity::from_certificate(&certificate).map_err(|error| VerifyError::Certificate(error.to_string()))?;
    if signer.uri() != event.text("source") {
        return Err(VerifyError::Source { claimed: event.text("source").to_owned(), certified: signer.uri() });
    }
    let at =
        OffsetDateTime::parse(event.text("time"), &Rfc3339).map_err(|_| VerifyError::Malformed("it has no time"))?;
    let now_secs = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if at.unix_timestamp().abs_diff(now_secs) > WINDOW.as_secs() {
        return Err(VerifyError::Late(event.text("time").to_owned()));
    }
    Ok(signer)
}

/// Verifies that the cell's CA issued a certificate, and that it is currently valid.
fn verify_certificate(certificate: &[u8], authority_pem: &str, now: Wall) -> Result<(), VerifyError> {
    let bad = |error: &dyn std::fmt::Display| VerifyError::Certificate(error.to_string());
    let mut roots = rustls::RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(authority_pem.as_bytes()) {
        roots.add(authority.map_err(|error| bad(&error))?).map_err(|error| bad(&error))?;
    }
    let provider = rpc::tls::provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let verifier = verifier.build().map_err(|error| bad(&error))?;
    let now = UnixTime::since_unix_epoch(Duration::from_micros(now.as_micros()));
    let certificate = CertificateDer::from(certificate.to_vec());
    verifier.verify_client_cert(&certificate, &[], now).map(drop).map_err(|error| bad(&error))
}
