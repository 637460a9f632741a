//! Public keys as OpenSSH writes them: read, written and fingerprinted.
//!
//! A public key is `type base64 comment`; the base64 encodes a *blob*: fields with a four-byte length prefix, the first
//! of which repeats the type. Import checks only this framing, not the key in it: the guest's SSH server judges that.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use rsa::PrivateKey;
use rsa::traits::PublicKeyParts;
use ssh_encoding::{Decode, Decoder, Encode, Mpint};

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
pub(crate) fn blob(text: &str) -> Option<Vec<u8>> {
    let mut words = text.trim().split([' ', '\t']).filter(|word| !word.is_empty());
    let kind = words.next().filter(|kind| TYPES.contains(kind))?;
    if text.trim().contains(['\n', '\r']) {
        return None;
    }
    let blob = STANDARD.decode(words.next()?).ok()?;
    let fields = fields(&blob)?;
    (fields.len() >= 2 && fields[0] == kind.as_bytes() && !fields[1].is_empty()).then_some(blob)
}

fn fields(blob: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut decoder, mut fields) = (Decoder::from_bytes(blob).ok()?, Vec::new());
    while !decoder.is_finished() {
        fields.push(Vec::<u8>::decode(&mut decoder).ok()?);
    }
    Some(fields)
}

/// MD5 with colons, as Nova shows it.
pub(crate) fn fingerprint(blob: &[u8]) -> String {
    colons(&Md5::digest(blob))
}

/// A digest as fingerprints are written.
pub(crate) fn colons(digest: &[u8]) -> String {
    let pairs: Vec<String> = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(":")
}

/// The public half of `key` in OpenSSH format.
pub(crate) fn encode(key: &PrivateKey, comment: &str) -> Option<String> {
    let mut blob = RSA.encode_vec().ok()?;
    for number in [key.e_bytes(), key.n_bytes()] {
        Mpint::from_bytes(&number).ok()?.encode(&mut blob).ok()?;
    }
    Some(format!("{RSA} {} {comment}", STANDARD.encode(blob)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_checks_only_the_framing() {
        let valid = b"\0\0\0\x07ssh-rsa\0\0\0\x01x\0\0\0\0".to_vec();
        let import = |bytes: &[u8]| blob(&format!(" ssh-rsa\t{} a comment\n", STANDARD.encode(bytes)));
        assert_eq!(import(&valid).as_ref(), Some(&valid));
        assert_eq!(import(&valid[..valid.len() - 1]), None);
        assert_eq!(import(&[valid.as_slice(), &[0xff; 4]].concat()), None);
    }

    #[test]
    fn invalid_public_key_is_rejected() {
        let zeros = format!("ssh-rsa {} someone", "A".repeat(2048));
        for text in ["", "ssh-rsa", "ssh-rsa JUNK", "nonsense AAAA", zeros.as_str(), "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5"]
        {
            assert_eq!(blob(text), None, "{text}");
        }
    }
}
