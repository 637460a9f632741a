//! The reasons why a reference is unusable, and Octavia's phrases for them.

use api::Fault;
use api_tls::bundle::BundleError;
use balancers::BalancerError;
use balancers::tls::{ContentKind, Lookup};

use crate::fault::fault;

/// The cause and the fix, worded to follow the name of the reference.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ReadError {
    #[error("is not the URL or id of a secret or container. Use the href that `openstack secret list` shows")]
    Malformed,
    #[error("does not exist, has expired, or has no payload. Check it with `openstack secret get`")]
    NotFound,
    #[error("has no readable secret as its {0}. Store that secret again, and create a new container")]
    MissingEntry(&'static str),
    #[error("cannot be read with your token. Use a secret of your project, or ask its owner for an ACL")]
    Forbidden,
    #[error("cannot be read with this application credential. Add an access rule for GET /v1/** of key-manager")]
    AccessRule,
    /// With the words of the built-in key manager.
    #[error("cannot be read: {}", .0.trim_end_matches('.'))]
    Refused(String),
    #[error("is larger than {0} bytes. Remove the certificates or entries that are not needed")]
    TooLarge(usize),
    #[error(transparent)]
    Content(#[from] BundleError),
    #[error("cannot be read now: {0}. Try again later, or ask the operator")]
    Unavailable(String),
}

impl From<key_manager::Error> for ReadError {
    fn from(error: key_manager::Error) -> ReadError {
        if error.is_unavailable() {
            ReadError::Unavailable(error.to_string())
        } else if matches!(error, key_manager::Error::NotFound(_)) {
            ReadError::NotFound
        } else {
            ReadError::Refused(error.to_string())
        }
    }
}

pub(super) fn explain(lookup: &Lookup, error: &ReadError) -> Fault {
    let reference = &lookup.reference;
    let general = format!("Could not retrieve certificate: ['{reference}']. It {error}.");
    let ReadError::Content(cause) = error else {
        let is_temporary = matches!(error, ReadError::Unavailable(_));
        return if is_temporary { Fault::unavailable(general) } else { Fault::bad_request(general) };
    };
    let invalid = |noun| {
        fault(BalancerError::validation(format!("The client authentication {noun} is invalid. {reference} {cause}.")))
    };
    // Octavia reads every secret as PKCS#12.
    let is_unreadable = !reference.contains("/containers/")
        && matches!(cause, BundleError::DamagedArchive | BundleError::NeedsPassphrase | BundleError::NoCertificate);
    match lookup.kind {
        ContentKind::Authorities => invalid("CA certificate"),
        ContentKind::Revocations => invalid("certificate revocation list"),
        ContentKind::Certificate if is_unreadable => {
            Fault::bad_request(format!("The PKCS12 bundle is unreadable. {reference} {cause}."))
        }
        ContentKind::Certificate => Fault::bad_request(general),
    }
}

pub(super) fn explain_foreign_list(cause: BundleError) -> Fault {
    let phrase = "The CRL specified is not valid for client certificate authority reference supplied";
    fault(BalancerError::validation(format!("{phrase}. Its secret {cause}.")))
}
