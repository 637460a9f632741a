//! PKCS12: a private key and its certificate in one file, as Windows imports them.
//!
//! Like Nova's, the file has no password, so nothing in it is encrypted. It still has the MAC that readers require,
//! keyed with the empty password.

use pkcs12::cms::cert::x509::attr::{Attribute, Attributes};
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pfx::Version;
use pkcs12::{CertBag, DigestInfo, MacData, Pfx, SafeBag};
use pkcs12::{PKCS_12_CERT_BAG_OID, PKCS_12_KEY_BAG_OID, PKCS_12_X509_CERT_OID};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use ring::hmac;
use rsa::pkcs8::der::asn1::{Any, ObjectIdentifier, OctetString};
use rsa::pkcs8::der::{Encode, Result, Tag};
use rsa::pkcs8::spki::AlgorithmIdentifierOwned;
use world::World;

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
const SHA1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.14.3.2.26");

/// Iterations of the MAC key derivation. They slow down password guessing, and there is no password.
const ITERATIONS: i32 = 2048;

/// A file with a key (PKCS8) and its certificate.
pub(crate) fn encode(world: &World, key: &[u8], certificate: &[u8]) -> Result<Vec<u8>> {
    // Links the key to the certificate.
    let id = Any::new(Tag::OctetString, digest(&SHA1_FOR_LEGACY_USE_ONLY, certificate).as_ref())?;
    let attributes = Attributes::try_from(vec![Attribute { oid: LOCAL_KEY_ID, values: vec![id].try_into()? }])?;
    let bag = |bag_id, bag_value| {
        data(&vec![SafeBag { bag_id, bag_value, bag_attributes: Some(attributes.clone()) }].to_der()?)
    };
    let certificate =
        CertBag { cert_id: PKCS_12_X509_CERT_OID, cert_value: OctetString::new(certificate)? }.to_der()?;
    let safe = vec![bag(PKCS_12_KEY_BAG_OID, key.to_vec())?, bag(PKCS_12_CERT_BAG_OID, certificate)?].to_der()?;
    Pfx { version: Version::V3, auth_safe: data(&safe)?, mac_data: Some(mac(&safe, world.random())?) }.to_der()
}

fn data(content: &[u8]) -> Result<ContentInfo> {
    Ok(ContentInfo { content_type: DATA, content: Any::new(Tag::OctetString, content)? })
}

fn mac(content: &[u8], salt: [u8; 8]) -> Result<MacData> {
    let key = derive_key_utf8::<sha1::Sha1>("", &salt, Pkcs12KeyType::Mac, ITERATIONS, SHA1_OUTPUT_LEN)?;
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &key), content);
    let algorithm = AlgorithmIdentifierOwned { oid: SHA1, parameters: Some(Any::null()) };
    let mac = DigestInfo { algorithm, digest: OctetString::new(tag.as_ref())? };
    Ok(MacData { mac, mac_salt: OctetString::new(salt)?, iterations: ITERATIONS })
}
