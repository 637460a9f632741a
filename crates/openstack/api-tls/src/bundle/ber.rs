//! Rewrites a PKCS#12 archive in DER, which its reader needs. Bouncy Castle writes BER.

use x509_parser::asn1_rs::{Any, FromBer};

const OCTET_STRING: u8 = 0x04;
const CONSTRUCTED: u8 = 0x20;
const SEQUENCE: u8 = 0x30;
/// The field `[0]`, without the bit of [`CONSTRUCTED`].
const FIRST_TAGGED: u8 = 0x80;
/// The encoded content type `data`.
const DATA: &[u8] = &[0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07, 0x01];
/// Real archives have about 20 levels.
const DEPTH_MAX: usize = 32;

/// The archive in DER, without its MAC, which covers the original bytes. The archive is the tenant's own secret, so the MAC would
/// only check the passphrase, as the decryption does too.
pub(super) fn rewrite_archive(ber: &[u8]) -> Option<Vec<u8>> {
    let fields = split_fields(ber)?;
    let [version, content, ..] = fields[..] else { return None };
    Some(encode(SEQUENCE, &[rewrite(version, 0)?, rewrite(content, 0)?].concat()))
}

fn rewrite(ber: &[u8], depth: usize) -> Option<Vec<u8>> {
    let tag = *ber.first().filter(|_| depth < DEPTH_MAX)?;
    if tag & CONSTRUCTED == 0 {
        return Some(encode(tag, read_content(ber)?));
    }
    let mut fields =
        split_fields(ber)?.into_iter().map(|field| rewrite(field, depth + 1)).collect::<Option<Vec<_>>>()?;
    if tag == OCTET_STRING | CONSTRUCTED {
        return Some(encode(OCTET_STRING, &join_contents(fields.iter().map(Vec::as_slice))?));
    }
    match &mut fields[..] {
        // Plain data is itself a structure.
        [content_type, tagged] if content_type == DATA => {
            let inner = rewrite(read_content(read_content(tagged)?)?, depth + 1)?;
            *tagged = encode(FIRST_TAGGED | CONSTRUCTED, &encode(OCTET_STRING, &inner));
        }
        // Encrypted data is an implicitly tagged string, which may be in pieces.
        [content_type, _algorithm, tagged] if content_type == DATA && tagged[0] & CONSTRUCTED != 0 => {
            *tagged = encode(FIRST_TAGGED, &join_contents(split_fields(tagged)?.into_iter())?);
        }
        _ => {}
    }
    Some(encode(tag, &fields.concat()))
}

fn read_content(ber: &[u8]) -> Option<&[u8]> {
    Some(Any::from_ber(ber).ok()?.1.data)
}

fn join_contents<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    Some(pieces.map(read_content).collect::<Option<Vec<_>>>()?.concat())
}

fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    match *digits {
        [short] if short < 0x80 => [&[tag, short], content].concat(),
        [] => vec![tag, 0],
        _ => [&[tag, 0x80 | digits.len() as u8], digits, content].concat(),
    }
}

/// The encoded fields of a constructed ASN.1 value.
pub(super) fn split_fields(ber: &[u8]) -> Option<Vec<&[u8]>> {
    let mut content = Any::from_ber(ber).ok()?.1.data;
    let mut fields = Vec::new();
    while !content.is_empty() {
        let rest = Any::from_ber(content).ok()?.0;
        fields.push(&content[..content.len() - rest.len()]);
        content = rest;
    }
    Some(fields)
}
