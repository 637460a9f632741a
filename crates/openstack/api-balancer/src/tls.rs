//! The TLS attributes that the bodies and responses of listeners and pools share.

use api::body::Text;
use balancers::Choice;
use balancers::tls::TlsReference;
use balancers::tls_file::TlsFile;
use serde_json::{Value, json};

use crate::object::{Context, Entry};

/// The value of `tls_ciphers`, with Octavia's limit.
pub(crate) type CipherString = Text<0, 2048>;

/// The [`balancers::tls::TlsUpdate`] of a body whose fields have the same names.
macro_rules! read_update {
    ($body:expr) => {
        balancers::tls::TlsUpdate {
            certificate: $body.certificate.clone(),
            authorities: $body.authorities.clone(),
            revocations: $body.revocations.clone(),
            ciphers: $body.ciphers.clone(),
            versions: $body.versions.clone(),
            alpn: $body.alpn.clone(),
        }
    };
}
pub(crate) use read_update;

pub(crate) fn show_reference(reference: Option<&TlsReference>) -> Option<&str> {
    reference.map(|reference| reference.text.as_str())
}

/// Null for a list that is not set.
pub(crate) fn show_names<T: Choice>(values: &[T]) -> Option<Vec<&'static str>> {
    (!values.is_empty()).then(|| values.iter().map(|value| value.api_name()).collect())
}

/// Adds `tls_certificates` to an object with references. Octavia lacks it, and cannot show when a certificate expires.
pub(crate) fn add_certificates(context: &Context<'_>, entry: Entry, usages: &[(&str, &[TlsReference])]) -> Entry {
    let mut shown = Vec::new();
    for (usage, references) in usages {
        shown.extend(references.iter().filter_map(|reference| describe(context, usage, reference)));
    }
    if shown.is_empty() { entry } else { entry.with("tls_certificates", shown.into()) }
}

/// `None` if a later change has already removed the file.
fn describe(context: &Context<'_>, usage: &str, reference: &TlsReference) -> Option<Value> {
    let file = context.reader.shared::<TlsFile>(&reference.file).ok()??.0;
    Some(json!({
        "ref": reference.text,
        "usage": usage,
        "subject": file.summary.subject,
        "names": file.summary.names,
        "expires_at": file.summary.expires.map(api::time::iso_seconds),
    }))
}
