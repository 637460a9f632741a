//! Unpacks secrets into certificates, keys and revocation lists.

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, Class, FromBer};
use x509_parser::revocation_list::CertificateRevocationList;

use super::ber::split_fields;
use super::decrypt;
use super::error::BundleError;
use crate::chain::Certificate;
use crate::encoding::{self, Block, EncodingError};

// These limits bound the signature checks and key derivations of one reference.
const CERTIFICATES_MAX: usize = 64;
const KEYS_MAX: usize = 4;
const REVOCATION_LISTS_MAX: usize = 16;
const DECRYPTIONS_MAX: usize = 2;

/// The content of some secrets, in DER.
#[derive(Default)]
pub(super) struct Items {
    certificates: Vec<CertificateDer<'static>>,
    keys: Vec<Vec<u8>>,
    revocations: Vec<Vec<u8>>,
    /// A block that was probably mistaken for a certificate or a key.
    mistake: Option<EncodingError>,
    decryptions: usize,
}

impl Items {
    pub(super) fn read(payloads: &[Vec<u8>], passphrase: &str) -> Result<Items, BundleError> {
        let mut items = Items::default();
        for payload in payloads {
            for block in encoding::blocks(payload)? {
                items.add(block, passphrase)?;
            }
        }
        check_count("private keys", items.keys.len(), KEYS_MAX)?;
        check_count("revocation lists", items.revocations.len(), REVOCATION_LISTS_MAX)?;
        items.keys = items.keys.into_iter().map(crate::ec_key::complete).collect();
        Ok(items)
    }

    fn add(&mut self, block: Block, passphrase: &str) -> Result<(), BundleError> {
        self.decryptions += usize::from(matches!(block, Block::EncryptedKey(_) | Block::Pkcs12(_)));
        check_count("encrypted keys or archives", self.decryptions, DECRYPTIONS_MAX)?;
        match block {
            // Microsoft's CA labels PKCS#7 as a certificate.
            Block::Certificate(der) | Block::Pkcs7(der) => {
                unpack_pkcs7(&der)
                    .unwrap_or_else(|| vec![der.as_slice()])
                    .into_iter()
                    .try_for_each(|it| self.add_certificate(it))?;
            }
            Block::Key(der) => self.keys.push(der),
            Block::EncryptedKey(key) => self.keys.push(decrypt::decrypt_key(&key, passphrase)?),
            Block::Pkcs12(der) => {
                let archive = decrypt::open_archive(&der, passphrase)?;
                self.keys.extend(archive.keys.iter().map(|bag| bag.key.as_der().to_vec()));
                archive.certs.iter().try_for_each(|bag| self.add_certificate(bag.cert.as_der()))?;
            }
            Block::Revocations(der) => self.revocations.push(der),
            Block::Unsupported(error) => self.mistake = Some(error),
        }
        Ok(())
    }

    fn add_certificate(&mut self, der: &[u8]) -> Result<(), BundleError> {
        let certificate = encoding::parse_certificate(der)?;
        if !self.certificates.contains(&certificate) {
            self.certificates.push(certificate);
        }
        check_count("certificates", self.certificates.len(), CERTIFICATES_MAX)
    }

    /// Its certificates; at least one.
    pub(super) fn require_certificates(&self) -> Result<Vec<Certificate<'_>>, BundleError> {
        if self.certificates.is_empty() {
            return Err(self.mistake.clone().map_or(BundleError::NoCertificate, BundleError::from));
        }
        Ok(Certificate::all(&self.certificates))
    }

    /// Its keys; at least one.
    pub(super) fn require_keys(&self) -> Result<&[Vec<u8>], BundleError> {
        if self.keys.is_empty() {
            let mistake = self.mistake.clone().filter(|mistake| *mistake == EncodingError::OpenSshKey);
            return Err(mistake.map_or(BundleError::NoKey, BundleError::from));
        }
        Ok(&self.keys)
    }

    pub(super) fn parse_revocations(&self) -> Result<Vec<CertificateRevocationList<'_>>, EncodingError> {
        let lists = self.revocations.iter().map(|der| x509_parser::parse_x509_crl(der));
        lists.map(|parsed| parsed.map(|(_, list)| list).map_err(|_| EncodingError::Damaged)).collect()
    }
}

fn check_count(noun: &'static str, count: usize, limit: usize) -> Result<(), BundleError> {
    if count > limit { Err(BundleError::TooMany { noun, limit }) } else { Ok(()) }
}

/// The certificates of a PKCS#7 `SignedData`; `None` if it is something else.
fn unpack_pkcs7(ber: &[u8]) -> Option<Vec<&[u8]>> {
    // The content of a `ContentInfo` and the certificates of a `SignedData` are the first tagged fields.
    let is_tagged = |field: &&[u8]| Any::from_ber(field).is_ok_and(|(_, it)| it.class() == Class::ContextSpecific);
    let content = split_fields(ber)?.into_iter().find(is_tagged)?;
    let signed_data = *split_fields(content)?.first()?;
    split_fields(split_fields(signed_data)?.into_iter().find(is_tagged)?)
}
