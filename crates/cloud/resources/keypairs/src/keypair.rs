//! The key pair record, and its queries.

use auth::UserId;
use placement::quota;
use proto::compute::state::v1 as stored;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rsa::pkcs1::{EncodeRsaPrivateKey, LineEnding};
use store::port::LIMITS;
use store::{
    About, AuditRank, AuditSummary, DecodeError, KeyRange, OwnerField, Reader, Record, RecordLimit, Redaction,
    Revision, Txn, WrittenBy, audit,
};
use world::{Wall, World};

use crate::error::KeyPairError;
use crate::{openssh, private_key, x509};

/// The quota of key pairs, of a user.
pub const KEY_PAIRS: &str = "key_pairs";
/// Transaction operations needed besides one per deleted key pair: the counter and the limits, with their
/// preconditions.
const OVERHEAD_OPS: usize = 4;

/// How many bytes of a long name are hex-encoded in its key.
const LONG_NAME_HEX_BYTES: usize = 170;

/// The type of a key pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// Logins by SSH.
    Ssh,
    /// Logins by certificate, as on Windows.
    X509,
}

impl KeyType {
    /// The name used in the API and in the store.
    pub const fn as_str(self) -> &'static str {
        match self {
            KeyType::Ssh => "ssh",
            KeyType::X509 => "x509",
        }
    }

    /// The type with this name.
    pub fn named(word: &str) -> Option<KeyType> {
        [KeyType::Ssh, KeyType::X509].into_iter().find(|kind| kind.as_str() == word)
    }

    /// The type of a stored public key.
    pub fn of(public_key: &str) -> KeyType {
        if public_key.trim_start().starts_with("-----BEGIN") { KeyType::X509 } else { KeyType::Ssh }
    }
}

/// A key pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPair {
    /// The user.
    pub user: UserId,
    /// Its name, unique for the user.
    pub name: String,
    /// The OpenSSH public key or PEM certificate, verbatim, including surrounding text.
    pub public_key: String,
    /// Its fingerprint as Nova shows it: MD5 of a key, SHA-1 of a certificate.
    pub fingerprint: String,
    /// When it was created.
    pub created: Wall,
}

impl KeyPair {
    /// The record id: the user and the name, hex-encoded so that it contains no separator. If that is too long, only
    /// the start of the name is encoded and the rest is appended as is. Names are ASCII, and their keys sort like them.
    pub fn record_id(user: &UserId, name: &str) -> String {
        let id = format!("{user}/{}", hex::encode(name));
        match name.split_at_checked(LONG_NAME_HEX_BYTES) {
            Some((start, rest)) if KeyPair::TABLE.len() + id.len() > LIMITS.key_bytes => {
                format!("{user}/{}~{rest}", hex::encode(start))
            }
            Some(_) | None => id,
        }
    }

    /// The type of the key pair.
    pub fn kind(&self) -> KeyType {
        KeyType::of(&self.public_key)
    }

    /// Imports a user's public key or certificate; `None` if the text is invalid.
    pub fn import(user: &UserId, name: &str, kind: KeyType, text: &str, now: Wall) -> Option<KeyPair> {
        let fingerprint = match kind {
            KeyType::Ssh => openssh::fingerprint(&openssh::blob(text)?),
            KeyType::X509 => fingerprint_of_certificate(text)?,
        };
        // Stored verbatim: clients compare it with their file, which ends with a newline.
        let (user, name, public_key) = (user.clone(), name.to_owned(), text.to_owned());
        Some(KeyPair { user, name, public_key, fingerprint, created: now })
    }

    /// A new RSA key pair, drawn from `world`. This takes some tenths of a second.
    pub(crate) fn generate(world: &World, user: &UserId, name: &str, kind: KeyType) -> Option<NewKeyPair> {
        let key = private_key::generate(world)?;
        let (public_key, private_key) = match kind {
            KeyType::Ssh => (openssh::encode(&key, name)?, key.to_pkcs1_pem(LineEnding::LF).ok()?.to_string()),
            KeyType::X509 => {
                let new = x509::self_signed(world, &key, user)?;
                (new.certificate, new.private_key)
            }
        };
        let pair = KeyPair::import(user, name, kind, &public_key, world.wall())?;
        Some(NewKeyPair { pair, private_key })
    }
}

/// SHA-1 of the certificate in a PEM text; `None`: there is none.
fn fingerprint_of_certificate(text: &str) -> Option<String> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(text.as_bytes()).ok()?;
    let (rest, _) = x509_parser::parse_x509_certificate(&pem.contents).ok()?;
    let is_one = pem.label == "CERTIFICATE" && rest.is_empty() && KeyType::of(text) == KeyType::X509;
    is_one.then(|| openssh::colons(digest(&SHA1_FOR_LEGACY_USE_ONLY, &pem.contents).as_ref()))
}

impl Record for KeyPair {
    const TABLE: &'static str = "srv/keypair/";
    const ABOUT: About<KeyPair> = About::<Self>::new(
        "key pair",
        WrittenBy::Both,
        RecordLimit::Quota { name: "key_pairs", owner: OwnerField::user(&[1]), free_bytes: 0 },
    )
    .counted(|pair| vec![(quota::used_key(pair.user.as_str(), KEY_PAIRS), 1)])
    .with_redaction(Redaction::Withheld)
    .audited(AuditRank(460), |stored| {
        let id = format!("{}/{}", stored.user, stored.name);
        AuditSummary::named(stored.name).with_id(id).and(audit::USERS, stored.user)
    });
    type Stored = stored::KeyPair;
    type Id = str;

    fn id(&self) -> String {
        KeyPair::record_id(&self.user, &self.name)
    }

    fn to_stored(&self) -> stored::KeyPair {
        stored::KeyPair {
            user: self.user.to_string(),
            name: self.name.clone(),
            public_key: self.public_key.clone(),
            fingerprint: self.fingerprint.clone(),
            created_us: self.created.as_micros(),
        }
    }

    fn from_stored(stored: stored::KeyPair) -> Result<KeyPair, String> {
        Ok(KeyPair {
            user: stored.user.parse::<UserId>().map_err(|error| error.to_string())?,
            name: stored.name,
            public_key: stored.public_key,
            fingerprint: stored.fingerprint,
            created: Wall::from_micros(stored.created_us),
        })
    }
}

/// A newly generated key pair.
#[derive(Clone, Debug)]
pub struct NewKeyPair {
    /// The stored part.
    pub pair: KeyPair,
    /// The private key as PEM, or with its certificate as PKCS12: shown once, never stored.
    pub private_key: String,
}

/// The key pair `name` of `user`.
pub fn required(reader: &Reader<'_>, user: &UserId, name: &str) -> Result<(KeyPair, Revision), KeyPairError> {
    reader.get::<KeyPair>(&KeyPair::record_id(user, name))?.ok_or_else(|| KeyPairError::NotFound(name.to_owned()))
}

/// The key pairs of `user` sorted by name, starting after `after` if given. They are decoded lazily.
pub fn of_user<'r>(
    reader: &'r Reader<'_>,
    user: &UserId,
    after: Option<&str>,
) -> impl Iterator<Item = Result<KeyPair, DecodeError>> + 'r {
    // Keys sort like the names.
    let all = KeyRange::prefix(format!("{}{user}/", KeyPair::TABLE).as_bytes());
    let range = match after {
        Some(name) => all.after(&KeyPair::key_of(&KeyPair::record_id(user, name))),
        None => all,
    };
    reader.range(range).map(|(_, entry)| Ok(KeyPair::decode_entry(entry)?.0))
}

/// For user deletion: a transaction of at most `ops_max` operations that deletes key pairs of `user`, and with the last
/// one the user's counter and limits. `None` if nothing is left.
pub fn remove_of_user(reader: &Reader<'_>, user: &UserId, ops_max: usize) -> Option<Txn> {
    let prefix = format!("{}{user}/", KeyPair::TABLE);
    let pairs: Vec<_> = reader.range(KeyRange::prefix(prefix.as_bytes())).collect();
    let (counter, limits) = (quota::used_key(user.as_str(), KEY_PAIRS), quota::Limits::key_of(user.as_str()));
    let mut txn = Txn::new();
    // A concurrent create or delete of a key pair changes the counter.
    if let Some(entry) = reader.entry(&counter) {
        txn.unchanged(counter.clone(), entry.modified);
    }
    let last = pairs.len() + OVERHEAD_OPS <= ops_max;
    let removed = if last { pairs.len() } else { ops_max.saturating_sub(OVERHEAD_OPS) };
    for (key, _) in &pairs[..removed] {
        txn.delete((*key).clone());
    }
    if last {
        if reader.entry(&counter).is_some() {
            txn.delete(counter);
        }
        if let Some(entry) = reader.entry(&limits) {
            txn.remove(limits, entry.modified);
        }
    } else {
        quota::refund(user.as_str(), KEY_PAIRS, removed as u64, &mut txn);
    }
    (!txn.ops.is_empty()).then_some(txn)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn keys_of_long_names_fit_and_stay_sorted() {
        let user: UserId = "u".repeat(64).parse().unwrap();
        let key = |name: &str| KeyPair::key_of(&KeyPair::record_id(&user, name));
        let released = format!("srv/keypair/{user}/{}", hex::encode("a".repeat(217)));
        assert_eq!(key(&"a".repeat(217)).to_text(), released, "the key is the same as in earlier releases");
        let long = ["a".repeat(169), "a".repeat(170), "a".repeat(255), "a".repeat(254) + "b", "b".repeat(255)];
        let keys: Vec<_> = long.iter().map(|name| key(name)).collect();
        assert!(keys.is_sorted_by(|one, next| one < next), "{keys:?}");
        assert!(keys.iter().all(|key| key.as_bytes().len() <= LIMITS.key_bytes), "{keys:?}");
    }

    #[test]
    fn import_stores_certificate_verbatim_and_rejects_junk() {
        let user: UserId = "u".parse().unwrap();
        let import = |kind: KeyType, text: &str| KeyPair::import(&user, "k", kind, text, Wall::from_micros(1));
        let pair = import(KeyType::X509, CERTIFICATE).unwrap();
        assert_eq!(pair.fingerprint, "f6:92:e7:67:bd:03:61:2c:02:6a:7c:26:f1:a2:9f:ba:99:d8:c5:8d");
        assert_eq!((pair.kind(), pair.public_key.as_str()), (KeyType::X509, CERTIFICATE));
        assert_eq!(KeyPair::from_stored(pair.to_stored()).unwrap(), pair);
        assert_eq!(import(KeyType::Ssh, CERTIFICATE), None);
        let broken = CERTIFICATE.replace("MIIB", "MIIC");
        for text in ["", "ssh-rsa AAAA", &CERTIFICATE[..200], &broken, &CERTIFICATE.replace("CERTIFICATE", "KEY")] {
            assert_eq!(import(KeyType::X509, text), None, "{text}");
        }
    }

    #[test]
    fn generated_ssh_key_is_a_valid_rsa_key() {
        world_sim::run(async {
            let new = KeyPair::generate(&world_sim::world(), &"anna".parse().unwrap(), "mine", KeyType::Ssh).unwrap();
            let (public, private) = (new.pair.public_key, new.private_key);
            assert!(private.starts_with("-----BEGIN RSA PRIVATE KEY-----\n"), "{private}");
            assert!(private.ends_with("-----END RSA PRIVATE KEY-----\n"), "{private}");
            // This checks that the key's components are consistent.
            let (_, pem) = x509_parser::pem::parse_x509_pem(private.as_bytes()).unwrap();
            assert_eq!(ring::rsa::KeyPair::from_der(&pem.contents).unwrap().public().modulus_len(), 256);
            assert!(public.starts_with("ssh-rsa AAAAB3NzaC1yc2EAAAADAQABAAABAQ"), "{public}");
            assert!(public.ends_with(" mine"), "{public}");
        });
    }

    #[test]
    fn new_certificate_names_its_user_and_comes_with_its_key() {
        world_sim::run(async {
            let user: UserId = "anna".parse().unwrap();
            let generated = KeyPair::generate(&world_sim::world(), &user, "k", KeyType::X509).unwrap();
            assert_eq!(generated.pair.kind(), KeyType::X509);
            let (_, pem) = x509_parser::pem::parse_x509_pem(generated.pair.public_key.as_bytes()).unwrap();
            let certificate = pem.parse_x509().unwrap();
            assert_eq!(certificate.subject().to_string(), "CN=anna");
            let extensions = format!("{:?}", certificate.subject_alternative_name().unwrap());
            assert!(extensions.contains("OtherName"), "{extensions}");
            let file = STANDARD.decode(&generated.private_key).unwrap();
            assert!(file.windows(pem.contents.len()).any(|part| part == pem.contents), "the file has the certificate");
        });
    }

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBNDCB56ADAgECAhQ0n6bg95SI0EXV9hEM5ABHu066lTAFBgMrZXAwDzENMAsG
A1UEAwwEYW5uYTAgFw0yNjEyMjIwNzQ3MDNaGA8yMTI2MTEyODA3NDcwM1owDzEN
MAsGA1UEAwwEYW5uYTAqMAUGAytlcAMhAJi6ibmkyYy4ohzuKpfJymwF2YB1Vfw6
LO6GGnjFoSApo1MwUTAdBgNVHQ4EFgQUPPGoeMUwRxu6pbMu0F32JuqtexIwHwYD
VR0jBBgwFoAUPPGoeMUwRxu6pbMu0F32JuqtexIwDwYDVR0TAQH/BAUwAwEB/zAF
BgMrZXADQQC1eeAXMUyvJRgTg/x2JU+tCy1Mx6ZblWVaDG/H4orITTYsuEIRJstN
t4eUrQO46Yy26H9PedzuRx8cfJTR9/cD
-----END CERTIFICATE-----
";
}
