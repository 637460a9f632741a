//! Fulfils orders: generates a key, and stores it with its order in one commit.

use auth::Caller;
use pkcs5::pbes2::Parameters;
use rsa::pkcs8::der::asn1::OctetString;
use rsa::pkcs8::der::{Encode, Tag, asn1::Any, pem};
use rsa::pkcs8::{EncodePrivateKey, EncodePublicKey};
use world::{Mono, World};

use crate::container::{Container, ContainerType, Entry};
use crate::error::Error;
use crate::header::Header;
use crate::id::{ContainerId, OrderId, Reference};
use crate::item;
use crate::order::Order;
use crate::payload::{ContentType, Payload};
use crate::secret::{NewSecret, SecretAttributes, SecretType};
use crate::service::KeyManager;

/// Those of Barbican's default plugin.
const SYMMETRIC_ALGORITHMS: [&str; 7] = ["aes", "des", "3des", "hmacsha1", "hmacsha256", "hmacsha384", "hmacsha512"];
/// XTS needs two keys, so 512 bits for AES-256.
const SYMMETRIC_BITS: [u32; 6] = [64, 128, 192, 256, 384, 512];
const RSA_BITS: [u32; 4] = [1024, 2048, 3072, 4096];
/// OpenSSL's default. The passphrase is stored beside the key, so more would protect nothing.
const PASSPHRASE_ITERATIONS: u32 = 2048;

/// A request for a key.
#[derive(Clone)]
pub struct NewOrder {
    /// Whether it is for a key pair.
    pub is_asymmetric: bool,
    /// The name of the secrets and the container.
    pub name: Option<String>,
    /// The attributes of the secrets, with the algorithm and the size.
    pub attributes: SecretAttributes,
    /// It encrypts the private key of a pair.
    pub passphrase: Option<String>,
    /// See [`Order::meta_json`].
    pub meta_json: String,
}

/// A generated payload.
struct Part {
    /// Its name in the container of a key pair.
    entry: &'static str,
    secret_type: SecretType,
    bytes: Vec<u8>,
}

impl NewOrder {
    /// Returns the size in bits.
    fn validate(&self) -> Result<usize, Error> {
        let algorithm =
            self.attributes.algorithm.as_deref().unwrap_or_default().to_ascii_lowercase().replace(['-', '_', ' '], "");
        let bits = self.attributes.bit_length.unwrap_or_default();
        let (property, reason) = match self.is_asymmetric {
            true if algorithm != "rsa" => ("algorithm", "an order of the type asymmetric needs the algorithm rsa"),
            true if !RSA_BITS.contains(&bits) => ("bit_length", "an RSA key has 1024, 2048, 3072 or 4096 bits"),
            false if !SYMMETRIC_ALGORITHMS.contains(&algorithm.as_str()) => (
                "algorithm",
                "an order of the type key needs the algorithm aes, des, 3des, hmacsha1, hmacsha256, hmacsha384 or hmacsha512",
            ),
            false if !SYMMETRIC_BITS.contains(&bits) => ("bit_length", "a key has 64, 128, 192, 256, 384 or 512 bits"),
            true | false => return Ok(bits as usize),
        };
        Err(Error::Invalid { property, reason })
    }
}

fn generate_pair(world: &World, bits: usize, passphrase: Option<String>) -> Option<Vec<Part>> {
    let key = keypairs::generate_rsa(world, bits)?;
    let plain = key.to_pkcs8_der().ok()?;
    let encode =
        |label: &str, der: &[u8]| pem::encode_string(label, pem::LineEnding::LF, der).ok().map(String::into_bytes);
    let private = match &passphrase {
        Some(passphrase) => encode("ENCRYPTED PRIVATE KEY", &encrypt(world, plain.as_bytes(), passphrase)?)?,
        None => encode("PRIVATE KEY", plain.as_bytes())?,
    };
    let public = encode("PUBLIC KEY", key.to_public_key().to_public_key_der().ok()?.as_bytes())?;
    let mut parts = vec![
        Part { entry: "private_key", secret_type: SecretType::Private, bytes: private },
        Part { entry: "public_key", secret_type: SecretType::Public, bytes: public },
    ];
    parts.extend(passphrase.map(|text| Part {
        entry: "private_key_passphrase",
        secret_type: SecretType::Passphrase,
        bytes: text.into_bytes(),
    }));
    Some(parts)
}

/// The `EncryptedPrivateKeyInfo` of PKCS#8.
fn encrypt(world: &World, key: &[u8], passphrase: &str) -> Option<Vec<u8>> {
    let salt: [u8; 16] = world.random();
    let parameters = Parameters::generate_pbkdf2_sha256_aes256cbc(PASSPHRASE_ITERATIONS, &salt, world.random()).ok()?;
    let ciphertext = OctetString::new(parameters.encrypt(passphrase, key).ok()?).ok()?;
    let fields = [pkcs5::EncryptionScheme::from(parameters).to_der().ok()?, ciphertext.to_der().ok()?];
    Any::new(Tag::Sequence, fields.concat()).ok()?.to_der().ok()
}

/// Creates an order with its secrets, in the caller's project. The generation of a key pair must begin by `deadline`.
pub async fn create_order(
    keys: &KeyManager,
    caller: &Caller,
    new: &NewOrder,
    deadline: Mono,
) -> Result<OrderId, Error> {
    let world = keys.world.clone();
    let header = Header::new(caller, new.name.as_deref(), world.wall())?;
    let bits = new.validate()?;
    let parts = if new.is_asymmetric {
        let passphrase = new.passphrase.clone();
        let generate = move || generate_pair(&world, bits, passphrase);
        keys.generator.run(&keys.world, deadline, &caller.user_id, generate).await.map_err(|_| Error::Busy)?
    } else {
        vec![Part { entry: "", secret_type: SecretType::Symmetric, bytes: world.random::<64>()[..bits / 8].to_vec() }]
    };
    let mut secrets = Vec::new();
    let mut entries = Vec::new();
    for Part { entry, secret_type, bytes } in parts {
        let payload = Payload { content_type: ContentType::Binary, bytes };
        let attributes = SecretAttributes { secret_type, ..new.attributes.clone() };
        let secret = keys
            .build_secret(caller, &NewSecret { name: new.name.clone(), attributes, payload: Some(payload.clone()) })?;
        entries.push(Entry { name: Some(entry.to_owned()), secret: secret.id });
        secrets.push((secret, payload));
    }
    let container = new.is_asymmetric.then(|| Container {
        id: ContainerId::random(&keys.world),
        header: header.clone(),
        container_type: ContainerType::Rsa,
        entries,
    });
    let result = container.as_ref().map_or(Reference::Secret(secrets[0].0.id), |it| Reference::Container(it.id));
    let order = Order { id: OrderId::random(&keys.world), header, meta_json: new.meta_json.clone(), result };
    keys.purge_expired(&order.header.project).await?;
    let decided = keys.view().decide(|reader, txn| {
        item::create(reader, txn, &order)?;
        item::create_all(reader, txn, &secrets.iter().map(|(secret, _)| secret).collect::<Vec<_>>())?;
        secrets.iter().try_for_each(|(secret, payload)| keys.store_payload(reader, txn, secret, payload))?;
        container.iter().try_for_each(|container| item::create(reader, txn, container))
    });
    decided.await?;
    Ok(order.id)
}
