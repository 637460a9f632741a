//! Tenants' certificates, CAs and revocation lists: from the forms in which people store them to PEM that HAProxy loads.
//!
//! Content that OpenSSL would refuse is refused here, because HAProxy would then reject the whole balancer. Expiry, names and the
//! completeness of a chain are the tenant's concern, as in Octavia. Pure, and the work for one input is bounded.

mod ber;
mod decrypt;
mod error;
mod items;
mod key;
#[cfg(test)]
mod tests;

use world::Wall;
use x509_parser::revocation_list::CertificateRevocationList;

pub use self::error::BundleError;
use self::items::Items;
use crate::chain::{Certificate, order_chain, to_wall};
use crate::encoding::pem;

/// The most names in a summary. Public CAs issue no more.
const NAMES_MAX: usize = 100;
/// The most bytes of a subject or a name in a summary.
const TEXT_BYTES_MAX: usize = 255;

/// The facts by which a tenant recognizes a bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The subject of the certificate, or the issuer of the revocation list.
    pub subject: String,
    /// The alternative names of the certificate.
    pub names: Vec<String>,
    /// The end of its validity. A revocation list need not have one.
    pub expires: Option<Wall>,
}

/// Validated content in PEM. It has no `Debug`, which would print the key.
pub struct Bundle {
    /// The certificates or revocation lists.
    pub public_pem: String,
    /// The unencrypted key of the first certificate.
    pub key_pem: Option<String>,
    /// The summary of the certificate with the key, or else of the item that expires first.
    pub summary: Summary,
}

/// The secrets from which a bundle is read. Their order and their roles do not matter.
#[derive(Default)]
pub struct Parts {
    /// The payloads.
    pub payloads: Vec<Vec<u8>>,
    /// The passphrase of a key or an archive; empty: none.
    pub passphrase: String,
}

impl Parts {
    /// One payload without a passphrase.
    pub fn single(payload: impl Into<Vec<u8>>) -> Parts {
        Parts { payloads: vec![payload.into()], passphrase: String::new() }
    }

    /// Reads a certificate with its key and its chain, without roots and unrelated certificates. `now` only selects among renewed
    /// certificates.
    pub fn parse_certificate(&self, now: Wall) -> Result<Bundle, BundleError> {
        let items = self.read_items()?;
        let certificates = items.require_certificates()?;
        let pair = key::find_pair(&certificates, items.require_keys()?, now)?;
        let mut unused: Vec<_> = certificates.iter().filter(|it| it.der != pair.leaf.der && !it.is_root()).collect();
        let chain = order_chain(pair.leaf, &mut unused, now);
        // ring verifies no signature of a weak key, so a weak intermediate would be dropped silently.
        let top = chain.last().copied().unwrap_or(pair.leaf);
        unused.retain(|it| it.fields.subject() == top.fields.issuer() && it.fields.subject() != it.fields.issuer());
        chain.iter().chain(&unused).try_for_each(|certificate| key::check_strength(certificate))?;
        let public_pem = chain.iter().map(|it| pem("CERTIFICATE", it.der)).collect();
        Ok(Bundle { public_pem, key_pem: Some(pair.key_pem), summary: summarize(pair.leaf) })
    }

    /// Reads the certificates of CAs. Keys among them are dropped.
    pub fn parse_authorities(&self) -> Result<Bundle, BundleError> {
        let items = self.read_items()?;
        let certificates = items.require_certificates()?;
        let first = certificates.iter().min_by_key(|it| it.validity().1).ok_or(BundleError::NoCertificate)?;
        let public_pem = certificates.iter().map(|it| pem("CERTIFICATE", it.der)).collect();
        Ok(Bundle { public_pem, key_pem: None, summary: summarize(first) })
    }

    /// Reads revocation lists.
    pub fn parse_revocations(&self) -> Result<Bundle, BundleError> {
        let items = self.read_items()?;
        let lists = items.parse_revocations()?;
        let find_end = |list: &CertificateRevocationList<'_>| list.next_update().map(|time| time.timestamp());
        let first = lists.iter().min_by_key(|list| find_end(list).unwrap_or(i64::MAX));
        let first = first.ok_or(BundleError::NoRevocationList)?;
        let subject = shorten(first.issuer().to_string());
        let summary = Summary { subject, names: Vec::new(), expires: find_end(first).map(to_wall) };
        Ok(Bundle {
            public_pem: lists.iter().map(|list| pem("X509 CRL", list.as_raw())).collect(),
            key_pem: None,
            summary,
        })
    }

    /// Checks that one of `authorities` has signed each of its revocation lists.
    pub fn verify_revocations(&self, authorities: &Parts) -> Result<(), BundleError> {
        let items = self.read_items()?;
        let authorities = authorities.read_items()?;
        let authorities = authorities.require_certificates()?;
        for list in items.parse_revocations()? {
            if !authorities.iter().any(|it| it.has_signed(list.issuer(), |key| list.verify_signature(key))) {
                return Err(BundleError::ForeignRevocationList(shorten(list.issuer().to_string())));
            }
        }
        Ok(())
    }

    fn read_items(&self) -> Result<Items, BundleError> {
        // A passphrase from a file ends with a line break, which OpenSSL ignores too.
        Items::read(&self.payloads, self.passphrase.trim_end_matches(['\r', '\n']))
    }
}

fn summarize(certificate: &Certificate<'_>) -> Summary {
    Summary {
        subject: shorten(certificate.subject()),
        names: certificate.names().into_iter().take(NAMES_MAX).map(shorten).collect(),
        expires: Some(to_wall(certificate.validity().1)),
    }
}

fn shorten(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}
