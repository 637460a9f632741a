//! Finds certificates and private keys in a file, and names the formats that are not supported.
//!
//! A file is DER, or text with PEM blocks anywhere in it: editors and scripts add byte order marks, indentation and comments,
//! and drop line breaks. The PEM reader of rustls skips such blocks silently, and does not report their labels.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The reason why a file is unusable, worded to follow its name. It never quotes the content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// A PKCS#12 archive.
    #[error("is a PKCS#12 archive, which is not supported. Convert it: openssl pkcs12 -in FILE -noenc -out FILE.pem")]
    Pkcs12,
    /// A PKCS#7 bundle.
    #[error(
        "is a PKCS#7 bundle, which is not supported. Convert it: openssl pkcs7 -print_certs -in FILE -out FILE.pem"
    )]
    Pkcs7,
    /// A key that needs a passphrase.
    #[error("has an encrypted private key, which is not supported. Decrypt it: openssl pkey -in FILE -out FILE.key")]
    EncryptedKey,
    /// A key in the format of OpenSSH.
    #[error("has an OpenSSH key. Use the key from which the certificate request was made")]
    OpenSshKey,
    /// A certificate request instead of a certificate.
    #[error("is a certificate request. Use the certificate that the CA issued for it")]
    Request,
    /// A block that is incomplete, or does not match its label.
    #[error("has an incomplete or damaged PEM block. Copy the file again")]
    Damaged,
    /// No certificate.
    #[error("has no certificate. Use a PEM file with BEGIN CERTIFICATE, or a DER file")]
    NoCertificate,
    /// No private key.
    #[error("has no private key. Give --tls-key a PEM file with BEGIN PRIVATE KEY, or a DER file")]
    NoKey,
}

/// The certificates in a file, in their order; at least one.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, EncodingError> {
    let (mut found, mut absence) = (Vec::new(), EncodingError::NoCertificate);
    for block in blocks(file)? {
        match block {
            Block::Certificate(der) => found.push(parse_certificate(&der)?),
            Block::Pkcs12(_) => return Err(EncodingError::Pkcs12),
            Block::Pkcs7(_) => return Err(EncodingError::Pkcs7),
            Block::Unsupported(EncodingError::Request) => absence = EncodingError::Request,
            Block::Key(_) | Block::EncryptedKey(_) | Block::Revocations(_) | Block::Unsupported(_) => {}
        }
    }
    if found.is_empty() { Err(absence) } else { Ok(found) }
}

pub(crate) fn parse_certificate(der: &[u8]) -> Result<CertificateDer<'static>, EncodingError> {
    // OpenSSL appends its trust settings to a TRUSTED CERTIFICATE.
    let rest = x509_parser::parse_x509_certificate(der).map_err(|_| EncodingError::Damaged)?.0;
    Ok(CertificateDer::from(der[..der.len() - rest.len()].to_vec()))
}

/// The certificates in a file as plain PEM, without its keys and comments.
pub fn extract_certificates(file: &[u8]) -> Result<String, EncodingError> {
    Ok(certificates(file)?.iter().map(|der| pem("CERTIFICATE", der.as_ref())).collect())
}

/// The private keys in a file; at least one.
pub fn private_keys(file: &[u8]) -> Result<Vec<PrivateKeyDer<'static>>, EncodingError> {
    let (mut found, mut absence) = (Vec::new(), EncodingError::NoKey);
    for block in blocks(file)? {
        match block {
            // The content decides the format: some tools write PKCS#8 under the label of PKCS#1.
            Block::Key(der) => {
                found.push(PrivateKeyDer::try_from(crate::ec_key::complete(der)).map_err(|_| EncodingError::Damaged)?);
            }
            Block::Pkcs12(_) => absence = EncodingError::Pkcs12,
            Block::EncryptedKey(_) => absence = EncodingError::EncryptedKey,
            Block::Unsupported(EncodingError::OpenSshKey) => absence = EncodingError::OpenSshKey,
            Block::Pkcs7(_) | Block::Revocations(_) | Block::Certificate(_) | Block::Unsupported(_) => {}
        }
    }
    if found.is_empty() { Err(absence) } else { Ok(found) }
}

/// A PEM block with this label.
pub(crate) fn pem(label: &str, der: &[u8]) -> String {
    // 48 bytes make a line of 64 characters.
    let lines: String = der.chunks(48).map(|chunk| STANDARD.encode(chunk) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

pub(crate) enum Block {
    Certificate(Vec<u8>),
    Key(Vec<u8>),
    EncryptedKey(EncryptedKey),
    Pkcs7(Vec<u8>),
    Pkcs12(Vec<u8>),
    Revocations(Vec<u8>),
    Unsupported(EncodingError),
}

pub(crate) enum EncryptedKey {
    Pkcs8(Vec<u8>),
    /// The body of a PEM block in OpenSSL's traditional format, with its headers.
    Traditional(String),
}

/// The blocks of a file, which may be in base64 as a whole.
pub(crate) fn blocks(file: &[u8]) -> Result<Vec<Block>, EncodingError> {
    // Neither PEM nor DER is valid base64.
    let decoded = decode_base64(&decode_text(file)).ok();
    let file = decoded.as_deref().unwrap_or(file);
    let text = decode_text(file);
    if !text.contains("-----BEGIN ") {
        return Ok(Vec::from_iter(der_block(file)));
    }
    let mut found = Vec::new();
    for section in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = section.split_once("-----").ok_or(EncodingError::Damaged)?;
        let (body, _) = rest.split_once(&format!("-----END {label}-----")).ok_or(EncodingError::Damaged)?;
        let der = || decode_base64(body);
        found.push(match label {
            "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => Block::Certificate(der()?),
            "ENCRYPTED PRIVATE KEY" => Block::EncryptedKey(EncryptedKey::Pkcs8(der()?)),
            "OPENSSH PRIVATE KEY" => Block::Unsupported(EncodingError::OpenSshKey),
            _ if body.contains("Proc-Type:") => Block::EncryptedKey(EncryptedKey::Traditional(body.to_owned())),
            _ if label.ends_with("PRIVATE KEY") => Block::Key(der()?),
            _ if label.ends_with("CERTIFICATE REQUEST") => Block::Unsupported(EncodingError::Request),
            "PKCS7" | "CMS" => Block::Pkcs7(der()?),
            "PKCS12" => Block::Pkcs12(der()?),
            "X509 CRL" => Block::Revocations(der()?),
            // Such as EC PARAMETERS.
            _ => continue,
        });
    }
    Ok(found)
}

fn decode_text(file: &[u8]) -> String {
    // Without its zero bytes, the ASCII in UTF-16 is ASCII again.
    let bytes: Vec<u8> = file.iter().copied().filter(|byte| *byte != 0).collect();
    // Text that was copied from JSON has escaped line breaks.
    String::from_utf8_lossy(&bytes).replace("\\n", "\n").replace("\\r", "\r")
}

pub(crate) fn decode_base64(text: &str) -> Result<Vec<u8>, EncodingError> {
    STANDARD.decode(text.split_whitespace().collect::<String>()).map_err(|_| EncodingError::Damaged)
}

const INTEGER: u8 = 0x02;
const OBJECT_IDENTIFIER: u8 = 0x06;
const SEQUENCE: u8 = 0x30;

/// Recognizes a DER file by the first element of its outer sequence.
fn der_block(file: &[u8]) -> Option<Block> {
    let content = sequence_content(file)?;
    Some(match content {
        // The version: 3 in PKCS#12; 0 or 1 in PKCS#1, SEC1 and PKCS#8.
        [INTEGER, 1, 3, ..] => Block::Pkcs12(file.to_vec()),
        [INTEGER, ..] => Block::Key(file.to_vec()),
        [OBJECT_IDENTIFIER, ..] => Block::Pkcs7(file.to_vec()),
        _ if x509_parser::parse_x509_crl(file).is_ok() => Block::Revocations(file.to_vec()),
        _ => match sequence_content(content)? {
            [OBJECT_IDENTIFIER, ..] => Block::EncryptedKey(EncryptedKey::Pkcs8(file.to_vec())),
            [INTEGER, 1, 0, ..] => Block::Unsupported(EncodingError::Request),
            _ => Block::Certificate(file.to_vec()),
        },
    })
}

/// The bytes after the tag and length of a sequence.
fn sequence_content(der: &[u8]) -> Option<&[u8]> {
    let [SEQUENCE, length, rest @ ..] = der else { return None };
    rest.get(usize::from(length.saturating_sub(0x80))..)
}
