//! PKCS12: a private key and its certificate in one file, as Windows imports them.
//!
//! Like Nova's, the file has no password, so nothing in it is encrypted. It still has the MAC that readers require,
//! keyed with the empty password.

use ring::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, digest};
use ring::hmac;
use world::World;
use yasna::models::ObjectIdentifier;
use yasna::{DERWriter, DERWriterSeq, Tag, construct_der};

const DATA: &[u64] = &[1, 2, 840, 113_549, 1, 7, 1];
const KEY_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 1];
const CERTIFICATE_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 3];
const X509: &[u64] = &[1, 2, 840, 113_549, 1, 9, 22, 1];
const LOCAL_KEY: &[u64] = &[1, 2, 840, 113_549, 1, 9, 21];
const SHA1: &[u64] = &[1, 3, 14, 3, 2, 26];

/// Iterations of the MAC key derivation. They slow down password guessing, and there is no password.
const ROUNDS: u32 = 2048;
const SALT_BYTES: usize = 8;
/// The block size of SHA-1.
const BLOCK_BYTES: usize = 64;

/// A file with a key (PKCS8) and its certificate.
pub(super) fn file(world: &World, key: &[u8], certificate: &[u8]) -> Vec<u8> {
    // Links the key to the certificate.
    let local = digest(&SHA1_FOR_LEGACY_USE_ONLY, certificate);
    let keys = construct_der(|writer| {
        writer.write_sequence(|bags| bag(bags, KEY_BAG, local.as_ref(), |writer| writer.write_der(key)));
    });
    let certificates = construct_der(|writer| {
        writer.write_sequence(|bags| {
            bag(bags, CERTIFICATE_BAG, local.as_ref(), |writer| {
                writer.write_sequence(|writer| {
                    writer.next().write_oid(&ObjectIdentifier::from_slice(X509));
                    writer.next().write_tagged(Tag::context(0), |writer| writer.write_bytes(certificate));
                });
            });
        });
    });
    let safe = construct_der(|writer| {
        writer.write_sequence(|writer| [keys, certificates].iter().for_each(|part| data(writer.next(), part)));
    });
    let salt: [u8; SALT_BYTES] = world.random();
    let checksum = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &checksum_key(&salt)), &safe);
    construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_u8(3);
            data(writer.next(), &safe);
            writer.next().write_sequence(|writer| {
                writer.next().write_sequence(|writer| {
                    writer.next().write_sequence(|writer| {
                        writer.next().write_oid(&ObjectIdentifier::from_slice(SHA1));
                        writer.next().write_null();
                    });
                    writer.next().write_bytes(checksum.as_ref());
                });
                writer.next().write_bytes(&salt);
                writer.next().write_u32(ROUNDS);
            });
        });
    })
}

fn data(writer: DERWriter<'_>, content: &[u8]) {
    writer.write_sequence(|writer| {
        writer.next().write_oid(&ObjectIdentifier::from_slice(DATA));
        writer.next().write_tagged(Tag::context(0), |writer| writer.write_bytes(content));
    });
}

fn bag(bags: &mut DERWriterSeq<'_>, kind: &[u64], local: &[u8], value: impl FnOnce(DERWriter<'_>)) {
    bags.next().write_sequence(|writer| {
        writer.next().write_oid(&ObjectIdentifier::from_slice(kind));
        writer.next().write_tagged(Tag::context(0), value);
        writer.next().write_set(|writer| {
            writer.next().write_sequence(|writer| {
                writer.next().write_oid(&ObjectIdentifier::from_slice(LOCAL_KEY));
                writer.next().write_set(|writer| writer.next().write_bytes(local));
            });
        });
    });
}

/// The MAC key, derived from the empty password per appendix B of RFC 7292. It is one digest long, which simplifies the
/// derivation.
fn checksum_key(salt: &[u8; SALT_BYTES]) -> Vec<u8> {
    let mut first = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    // The ID byte that selects a MAC key.
    first.update(&[3; BLOCK_BYTES]);
    first.update(&salt.repeat(BLOCK_BYTES / SALT_BYTES));
    // The empty password is a two-byte zero terminator.
    first.update(&[0; BLOCK_BYTES]);
    let again = |key: Digest, _| digest(&SHA1_FOR_LEGACY_USE_ONLY, key.as_ref());
    (1..ROUNDS).fold(first.finish(), again).as_ref().to_vec()
}
