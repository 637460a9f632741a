//! Public keys as OpenSSH writes them: read, written and fingerprinted.
//!
//! A public key is `type base64 comment`; the base64 encodes a *blob*: fields with a four-byte length prefix, the first
//! of which repeats the type.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};

/// The accepted key types.
const TYPES: [&str; 8] = [
    RSA,
    "ssh-dss",
    "ssh-ed25519",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "sk-ssh-ed25519@openssh.com",
    "sk-ecdsa-sha2-nistp256@openssh.com",
];
const RSA: &str = "ssh-rsa";

/// The blob of a public key; `None` if the text is no public key.
pub(super) fn blob(text: &str) -> Option<Vec<u8>> {
    let mut words = text.trim().split([' ', '\t']).filter(|word| !word.is_empty());
    let kind = words.next().filter(|kind| TYPES.contains(kind))?;
    if text.trim().contains(['\n', '\r']) {
        return None;
    }
    let blob = STANDARD.decode(words.next()?).ok()?;
    let fields = fields(&blob)?;
    (fields.len() >= 2 && fields[0] == kind.as_bytes() && !fields[1].is_empty()).then_some(blob)
}

fn fields(mut rest: &[u8]) -> Option<Vec<&[u8]>> {
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (length, behind) = rest.split_first_chunk::<4>()?;
        let (field, behind) = behind.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        fields.push(field);
        rest = behind;
    }
    Some(fields)
}

/// MD5 with colons, as the API has always shown it.
pub(super) fn fingerprint(blob: &[u8]) -> String {
    colons(&Md5::digest(blob))
}

/// A digest as fingerprints are written.
pub(super) fn colons(digest: &[u8]) -> String {
    let pairs: Vec<String> = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(":")
}

/// The text of an RSA key with these big-endian numbers.
pub(super) fn rsa(exponent: &[u8], modulus: &[u8], comment: &str) -> String {
    let mut blob = Vec::new();
    put(&mut blob, RSA.as_bytes());
    for number in [exponent, modulus] {
        // A set top bit would make the number negative.
        let sign: &[u8] = if number.first().is_some_and(|first| *first >= 0x80) { &[0] } else { &[] };
        put(&mut blob, &[sign, number].concat());
    }
    format!("{RSA} {} {comment}", STANDARD.encode(blob))
}

fn put(out: &mut Vec<u8>, field: &[u8]) {
    out.extend_from_slice(&u32::try_from(field.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(field);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_public_key_is_rejected() {
        let zeros = format!("ssh-rsa {} someone", "A".repeat(2048));
        for text in ["", "ssh-rsa", "ssh-rsa JUNK", "nonsense AAAA", zeros.as_str(), "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5"]
        {
            assert_eq!(blob(text), None, "{text}");
        }
    }
}
