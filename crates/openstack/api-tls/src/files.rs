//! Reads the operator's files, and makes a certificate of their content.

use std::fmt::Display;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use world::Wall;

use crate::chain::{Candidates, Certificate, Chain, Root, date, seconds, to_wall};
use crate::encoding;

/// Far more than a bundle of all public roots.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// Expiry is reported in the last quarter of a certificate's life, but no earlier than this. ACME clients renew when a third
/// is left.
const WARNING_SECONDS_MAX: i64 = 30 * 86_400;
/// OpenSSL's trust settings "for TLS servers". With them, it accepts a certificate that is not a root as the end of a chain.
const TRUSTED_FOR_SERVERS: &[u8] =
    &[0x30, 0x0c, 0x30, 0x0a, 0x06, 0x08, 0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];

/// A file that cannot be used, with the cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} {problem}", .file.display())]
pub struct CertificateError {
    file: PathBuf,
    problem: String,
}

fn error(file: &Path, problem: impl Display) -> CertificateError {
    CertificateError { file: file.to_owned(), problem: problem.to_string() }
}

/// The operator's files, and the name that they must certify.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    /// The server's certificate and its intermediates.
    pub chain: PathBuf,
    /// The private key. It may be the same file.
    pub key: PathBuf,
    /// The root at which the chain must end.
    pub ca: Option<PathBuf>,
    /// The host name or address in the public URL.
    pub host: String,
}

/// The content of the files at one time.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Content {
    chain: Vec<u8>,
    key: Vec<u8>,
    ca: Option<Vec<u8>>,
}

/// An operator's certificate that has passed all checks.
#[derive(Clone)]
pub struct OperatorCertificate {
    /// The ordered chain, with its key.
    pub certified: Arc<CertifiedKey>,
    /// The certificates (PEM) that a client has to trust to accept it.
    pub client_trust: String,
    /// The subject and validity of the chain's certificate that expires first.
    first_to_expire: (String, (i64, i64)),
    /// The issuer, if the chain is a single certificate and this host knows nothing about its issuer.
    pub(crate) unknown_issuer: Option<String>,
}

impl CertificateFiles {
    /// Opens the files by name, so that replaced files and changed symbolic links are followed.
    pub(crate) fn read(&self) -> Result<Content, CertificateError> {
        Ok(Content { chain: read(&self.chain)?, key: read(&self.key)?, ca: self.ca.as_deref().map(read).transpose()? })
    }

    /// Checks `content`. `system` has the roots of this host as PEM, and `previous` is the certificate in use.
    pub(crate) fn check(
        &self,
        content: &Content,
        system: &[u8],
        previous: Option<&OperatorCertificate>,
        now: Wall,
    ) -> Result<OperatorCertificate, CertificateError> {
        let file = encoding::certificates(&content.chain).map_err(|cause| error(&self.chain, cause))?;
        let ca = match self.ca.as_ref().zip(content.ca.as_ref()) {
            Some((path, bytes)) => encoding::certificates(bytes).map_err(|cause| error(path, cause))?,
            None => Vec::new(),
        };
        let system_roots = system_roots(system);
        let previous = previous.and_then(|previous| previous.certified.cert.get(1..)).unwrap_or_default();
        let (file, ca) = (Certificate::all(&file), Certificate::all(&ca));
        let (system_roots, previous) = (Certificate::all(&system_roots), Certificate::all(previous));

        let (mut pairs, mut has_supported_key) = (Vec::new(), false);
        for key in encoding::private_keys(&content.key).map_err(|cause| error(&self.key, cause))? {
            let Ok(key) = rustls::crypto::ring::sign::any_supported_type(&key) else { continue };
            has_supported_key = true;
            let is_its =
                |it: &&Certificate<'_>| key.public_key().is_some_and(|own| own.as_ref() == it.fields.public_key().raw);
            pairs.extend(file.iter().filter(is_its).map(|leaf| (leaf, Arc::clone(&key))));
        }
        let Some((leaf, key)) = pairs.into_iter().max_by_key(|(leaf, _)| leaf.preference(now)) else {
            return Err(self.key_error(has_supported_key));
        };
        let candidates = Candidates { file: &file, ca: &ca, system: &system_roots, previous: &previous };
        let chain = candidates.chain(leaf, now).map_err(|cause| error(&self.chain, cause))?;
        leaf.check_server(&self.host).map_err(|cause| error(&self.chain, cause))?;
        let is_alone = matches!(chain.root, Root::Unknown) && chain.sent.len() == 1;
        Ok(OperatorCertificate {
            certified: Arc::new(CertifiedKey::new(chain.sent.iter().map(|it| it.der.clone()).collect(), key)),
            client_trust: client_trust(&chain, system),
            first_to_expire: (chain.first_to_expire.subject(), chain.first_to_expire.validity()),
            unknown_issuer: is_alone.then(|| leaf.fields.issuer().to_string()),
        })
    }

    fn key_error(&self, is_supported: bool) -> CertificateError {
        if !is_supported {
            let problem = "has a private key that is damaged or of an unsupported type. Use RSA with 2048 to 4096 bits, \
                           ECDSA on the named curve P-256 or P-384, or Ed25519";
            return error(&self.key, problem);
        }
        let chain = self.chain.display();
        error(
            &self.key,
            format!(
                "has a private key that does not match any certificate in {chain}. Use the key of that certificate"
            ),
        )
    }
}

impl OperatorCertificate {
    /// When the first certificate of its chain expires.
    pub fn expiry(&self) -> Wall {
        let (_, (_, end)) = self.first_to_expire;
        to_wall(end)
    }

    pub(crate) fn is_valid_at(&self, now: Wall) -> bool {
        let (_, (start, end)) = self.first_to_expire;
        (start..=end).contains(&seconds(now))
    }

    /// A warning if it has expired, or will soon.
    pub(crate) fn expiry_warning(&self, file: &Path, now: Wall) -> Option<String> {
        let (subject, (start, end)) = &self.first_to_expire;
        let left = end - seconds(now);
        let verb = if left < 0 { "expired" } else { "expires" };
        (left < WARNING_SECONDS_MAX.min((end - start) / 4)).then(|| {
            format!(
                "the API's certificate {subject:?} {verb} at {}. Renew it, and replace {}",
                date(*end),
                file.display()
            )
        })
    }
}

/// The certificates of the host's bundle. A damaged one is skipped.
fn system_roots(bundle: &[u8]) -> Vec<CertificateDer<'static>> {
    use rustls::pki_types::pem::PemObject as _;
    CertificateDer::pem_slice_iter(bundle).filter_map(Result::ok).collect()
}

fn client_trust(chain: &Chain<'_>, system: &[u8]) -> String {
    match (&chain.root, chain.sent.last()) {
        (Root::Given(root), _) => encoding::pem("CERTIFICATE", root.der),
        // All of them, because a public CA may renew under another root.
        (Root::System, _) | (Root::Unknown, None) => String::from_utf8_lossy(system).into_owned(),
        // OpenSSL uses the first form, and other libraries the second.
        (Root::Unknown, Some(top)) => {
            encoding::pem("TRUSTED CERTIFICATE", &[top.der.as_ref(), TRUSTED_FOR_SERVERS].concat())
                + &encoding::pem("CERTIFICATE", top.der)
        }
    }
}

fn read(file: &Path) -> Result<Vec<u8>, CertificateError> {
    let unreadable = |cause: io::Error| {
        error(file, format!("cannot be read: {cause}. Check the path, and that the user of this process may read it"))
    };
    // Opening a pipe would block, and it could not be read twice.
    let metadata = std::fs::metadata(file).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(error(file, "is not a regular file of at most 4 MiB. Name the PEM file itself"));
    }
    let mut bytes = Vec::new();
    std::fs::File::open(file).and_then(|open| open.take(FILE_BYTES_MAX).read_to_end(&mut bytes)).map_err(unreadable)?;
    Ok(bytes)
}
