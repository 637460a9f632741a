//! The CAs that a process trusts, and those that it trusted before a rotation.
//!
//! Certificates are compared by name here, to choose among files. Signatures are verified by TLS.

use world::Wall;
use x509_parser::certificate::X509Certificate;

use crate::authority::PkiError;

const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const PEM_END: &str = "-----END CERTIFICATE-----";

/// A CA that was replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetiredAuthority {
    /// Its certificate, PEM.
    pub certificate_pem: String,
    /// When the cell stopped trusting it.
    pub retired: Wall,
}

/// The trusted and the retired CAs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustBundle {
    /// The certificates of the trusted CAs, PEM: one, or two during a rotation.
    pub trusted_pem: String,
    /// The retired CAs, the oldest first. They verify only old signatures, and hosts that ask to rejoin.
    pub retired: Vec<RetiredAuthority>,
}

impl TrustBundle {
    /// A bundle without retired CAs.
    pub fn new(trusted_pem: &str) -> TrustBundle {
        TrustBundle { trusted_pem: trusted_pem.to_owned(), retired: Vec::new() }
    }

    /// The certificates (PEM) of the trusted and the retired CAs.
    pub fn all_pem(&self) -> String {
        let retired = self.retired.iter().map(|authority| &authority.certificate_pem);
        let all = std::iter::once(&self.trusted_pem).chain(retired);
        all.flat_map(|pem| certificates(pem)).collect()
    }
}

/// The certificates in a PEM text, each as a PEM text of its own.
pub fn certificates(pem: &str) -> Vec<String> {
    let bodies = pem.split(PEM_BEGIN).skip(1).filter_map(|rest| Some(rest.split_once(PEM_END)?.0));
    bodies.map(|body| format!("{PEM_BEGIN}{}{PEM_END}\n", body.replace('\r', ""))).collect()
}

/// Whether the PEM text `bundle` contains the first certificate of `certificate_pem`.
pub fn contains(bundle: &str, certificate_pem: &str) -> bool {
    certificates(certificate_pem).first().is_some_and(|wanted| certificates(bundle).contains(wanted))
}

/// The subject (DER) of the first certificate in a PEM text.
pub fn subject_of(pem: &str) -> Result<Vec<u8>, PkiError> {
    read(pem, |certificate| Ok(certificate.subject().as_raw().to_vec()))
}

/// Whether the first certificate of `certificate_pem` names the first of `authority_pem` as its issuer.
pub fn names_issuer(certificate_pem: &str, authority_pem: &str) -> bool {
    let issuer = read(certificate_pem, |certificate| Ok(certificate.issuer().as_raw().to_vec()));
    matches!((issuer, subject_of(authority_pem)), (Ok(issuer), Ok(subject)) if issuer == subject)
}

/// Parses the first certificate of a PEM text.
pub(crate) fn read<T>(pem: &str, f: impl FnOnce(&X509Certificate<'_>) -> Result<T, PkiError>) -> Result<T, PkiError> {
    let (_, pem) =
        x509_parser::pem::parse_x509_pem(pem.as_bytes()).map_err(|error| PkiError::Damaged(error.to_string()))?;
    f(&pem.parse_x509().map_err(|error| PkiError::Damaged(error.to_string()))?)
}

#[cfg(test)]
mod tests {

    use world::os::OsHost;

    use super::*;
    use crate::Authority;

    #[tokio::test]
    async fn key_selects_its_certificate_from_a_bundle() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let old = Authority::create(&world, "c.mainstay").unwrap();
        let (new, cross) = old.create_successor(&world).unwrap();
        let bundle = format!("{}{}", old.certificate_pem, new.certificate_pem).replace('\n', "\r\n");
        let loaded = Authority::load("c.mainstay", &bundle, &new.key_pem).unwrap();
        assert_eq!(loaded.certificate_pem, new.certificate_pem);
        assert!(Authority::load("c.mainstay", &old.certificate_pem, &new.key_pem).is_err());

        let issued = loaded.with_chain(std::slice::from_ref(&cross)).issue_public(&world, &["a".into()]).unwrap();
        let chain = issued.certificate_pem;
        assert!(names_issuer(&chain, &new.certificate_pem) && !names_issuer(&chain, &old.certificate_pem));
        assert!(contains(&chain, &cross) && names_issuer(&cross, &old.certificate_pem));
        let issued = old.with_chain(std::slice::from_ref(&cross)).issue_public(&world, &["a".into()]).unwrap();
        assert!(!contains(&issued.certificate_pem, &cross), "it certifies another CA");
    }

    #[tokio::test]
    async fn retired_authority_is_listed_whatever_its_date() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let [old, new] = [(); 2].map(|()| Authority::create(&world, "c.mainstay").unwrap().certificate_pem);
        let retired = Wall::from_micros(0);
        let bundle = TrustBundle {
            trusted_pem: new.clone(),
            retired: vec![RetiredAuthority { certificate_pem: old.clone(), retired }],
        };
        assert_eq!(certificates(&bundle.all_pem()), [new, old]);
    }
}
