//! Decrypts PKCS#12 archives and private keys. The legacy algorithms only read tenants' files, and protect nothing here.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use md5::{Digest, Md5};
use p12_keystore::error::Error;
use p12_keystore::{Pkcs12Archive, Pkcs12Limits};
use pkcs5::der::asn1::{Any, ObjectIdentifier};
use pkcs5::der::{self, Encode, Tag};
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::pfx::Version;
use pkcs12::{Pfx, SafeBag};
use rustls::pki_types::PrivateKeyDer;

use super::error::BundleError;
use crate::encoding::{EncodingError, EncryptedKey, decode_base64};

/// The most iterations of all key derivations for one archive or key: a fraction of a second. OpenSSL uses 2,048 for each, and
/// current advice is 600,000, for the key and for the certificates.
const ITERATIONS_MAX: u64 = 1_300_000;
const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const SHROUDED_KEY_BAG: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

pub(super) fn open_archive(ber: &[u8], passphrase: &str) -> Result<Pkcs12Archive, BundleError> {
    match open_der(ber, passphrase) {
        // The MAC may be the obstacle too: PBMAC1 is unknown to the reader, and the iterations of any MAC count toward the limit.
        Err(error @ (BundleError::DamagedArchive | BundleError::UnsupportedEncryption)) => {
            let rewritten = super::ber::rewrite_archive(ber).filter(|der| der != ber).ok_or(error)?;
            open_der(&rewritten, passphrase)
        }
        other => other,
    }
}

fn open_der(der: &[u8], passphrase: &str) -> Result<Pkcs12Archive, BundleError> {
    // With scrypt, the file would choose the amount of memory.
    let limits = Pkcs12Limits::default().max_kdf_cost(ITERATIONS_MAX).allow_scrypt(false);
    Pkcs12Archive::from_pkcs12_with_limits(der, passphrase, &limits).map_err(|error| {
        if matches!(error, Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) | Error::InvalidPrivateKey) {
            blame_passphrase(passphrase)
        } else if matches!(
            error,
            Error::InvalidParameters | Error::UnsupportedEncryptionScheme | Error::UnsupportedMacAlgorithm
        ) {
            BundleError::UnsupportedEncryption
        } else {
            BundleError::DamagedArchive
        }
    })
}

fn blame_passphrase(passphrase: &str) -> BundleError {
    if passphrase.is_empty() { BundleError::NeedsPassphrase } else { BundleError::WrongPassphrase }
}

pub(super) fn decrypt_key(key: &EncryptedKey, passphrase: &str) -> Result<Vec<u8>, BundleError> {
    match key {
        EncryptedKey::Traditional(body) => decrypt_traditional(body, passphrase),
        EncryptedKey::Pkcs8(der) => {
            // An archive stores keys in this form, and its reader has the algorithms and the limit on iterations.
            let archive = wrap_in_archive(der).map_err(|_| EncodingError::Damaged)?;
            match open_archive(&archive, passphrase) {
                Ok(archive) => Ok(archive.keys.first().ok_or(BundleError::NoKey)?.key.as_der().to_vec()),
                // The parameters of an unknown cipher cannot be decoded.
                Err(BundleError::DamagedArchive) => Err(BundleError::UnsupportedEncryption),
                Err(error) => Err(error),
            }
        }
    }
}

fn wrap_in_archive(encrypted_key: &[u8]) -> der::Result<Vec<u8>> {
    let wrap = |content: Vec<u8>| {
        Any::new(Tag::OctetString, content.as_slice()).map(|content| ContentInfo { content_type: DATA, content })
    };
    let bags = vec![SafeBag { bag_id: SHROUDED_KEY_BAG, bag_value: encrypted_key.to_vec(), bag_attributes: None }];
    let safes = vec![wrap(bags.to_der()?)?];
    Pfx { version: Version::V3, auth_safe: wrap(safes.to_der()?)?, mac_data: None }.to_der()
}

/// Decrypts a PEM body with the header `DEK-Info: CIPHER,IV`.
fn decrypt_traditional(body: &str, passphrase: &str) -> Result<Vec<u8>, BundleError> {
    let header = body.split_once("DEK-Info:").ok_or(EncodingError::Damaged)?.1;
    let mut words = header.split(|it: char| it == ',' || it.is_whitespace()).filter(|word| !word.is_empty());
    let decrypt = match words.next() {
        Some("AES-128-CBC") => decrypt_cbc::<aes::Aes128>,
        Some("AES-192-CBC") => decrypt_cbc::<aes::Aes192>,
        Some("AES-256-CBC") => decrypt_cbc::<aes::Aes256>,
        Some("DES-EDE3-CBC") => decrypt_cbc::<des::TdesEde3>,
        _ => return Err(BundleError::UnsupportedEncryption),
    };
    let iv = hex::decode(words.next().unwrap_or_default()).map_err(|_| EncodingError::Damaged)?;
    let ciphertext = decode_base64(&words.collect::<String>())?;
    // A wrong passphrase yields valid padding once in 256 times.
    let key = decrypt(passphrase, &iv, &ciphertext).filter(|key| PrivateKeyDer::try_from(key.as_slice()).is_ok());
    key.ok_or_else(|| blame_passphrase(passphrase))
}

fn decrypt_cbc<C: KeyInit + BlockCipherDecrypt>(passphrase: &str, iv: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
    // OpenSSL's `EVP_BytesToKey`, with one round of MD5 and the start of the IV as its salt.
    let salted = [passphrase.as_bytes(), iv.get(..8)?].concat();
    let mut key = Md5::digest(&salted).to_vec();
    let second_half = Md5::new().chain_update(&key).chain_update(&salted).finalize();
    key.extend_from_slice(&second_half);
    let cipher = cbc::Decryptor::<C>::new_from_slices(key.get(..C::key_size())?, iv).ok()?;
    cipher.decrypt_padded_vec::<Pkcs7>(ciphertext).ok()
}
