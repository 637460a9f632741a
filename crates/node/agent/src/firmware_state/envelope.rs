//! The stored form of a guest's firmware state: a nonce, and AES-256-GCM of the deflated parts.

use std::io::{Read, Write};

use bytes::Bytes;
use driver::security::STATE_BYTES_MAX;
use driver::{DriverError, FirmwareState, GuestId};
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

/// More than the largest flash memory and TPM state together.
const PLAIN_BYTES_MAX: u64 = 4 << 20;

/// The driver uses `key` with other ciphers, so this one is derived.
fn cipher(key: &str) -> LessSafeKey {
    let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), b"stored firmware state 1");
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, derived.as_ref()).expect("SHA-256 has the size of the key"))
}

pub(super) fn encrypt(
    guest: GuestId,
    key: &str,
    nonce: [u8; NONCE_LEN],
    state: &FirmwareState,
) -> Result<Bytes, DriverError> {
    let length = (state.variables.len() as u64).to_be_bytes();
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    let written = [&length[..], &state.variables, &state.tpm].into_iter().try_for_each(|part| encoder.write_all(part));
    let mut body = written.and_then(|()| encoder.finish()).expect("writing to memory cannot fail");
    cipher(key)
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(guest.as_uuid().as_bytes()), &mut body)
        .expect("the state is far below the cipher's limit");
    if NONCE_LEN + body.len() > STATE_BYTES_MAX {
        return Err(DriverError::refused(format!(
            "the server's TPM state and UEFI variables exceed {} KiB after compression: delete UEFI variables in the guest",
            STATE_BYTES_MAX >> 10
        )));
    }
    Ok([&nonce[..], &body].concat().into())
}

/// An empty `stored` is the state of a guest that has never run.
pub(super) fn decrypt(guest: GuestId, key: &str, stored: &[u8]) -> Result<FirmwareState, DriverError> {
    if stored.is_empty() {
        return Ok(FirmwareState::default());
    }
    let decrypted = || {
        let (nonce, body) = stored.split_first_chunk::<NONCE_LEN>()?;
        let (nonce, mut body) = (Nonce::assume_unique_for_key(*nonce), body.to_vec());
        let deflated = cipher(key).open_in_place(nonce, Aad::from(guest.as_uuid().as_bytes()), &mut body).ok()?;
        let mut plain = Vec::new();
        DeflateDecoder::new(&*deflated).take(PLAIN_BYTES_MAX).read_to_end(&mut plain).ok()?;
        let (length, parts) = plain.split_first_chunk::<8>()?;
        let (variables, tpm) = parts.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)?;
        Some(FirmwareState { variables: variables.to_vec(), tpm: tpm.to_vec() })
    };
    decrypted().ok_or_else(|| {
        DriverError::Refused(
            "the stored TPM state and UEFI variables of the server are damaged: restore a backup".into(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_decrypts_only_for_its_guest_and_key() {
        world_sim::run(async {
            let world = world_sim::world();
            let (guest, other) = (GuestId::random(&world), GuestId::random(&world));
            let state = FirmwareState { variables: vec![0xff; 528 << 10], tpm: b"seed".to_vec() };
            let stored = encrypt(guest, "key", world.random(), &state).unwrap();
            assert!(stored.len() < 4096);
            assert_eq!(decrypt(guest, "key", &stored), Ok(state));
            assert!(decrypt(other, "key", &stored).is_err() && decrypt(guest, "other", &stored).is_err());
            assert!(decrypt(guest, "key", &stored[..stored.len() - 1]).is_err());

            let noise = (0..STATE_BYTES_MAX / 64).flat_map(|_| world.random::<64>()).collect();
            let full = encrypt(guest, "key", world.random(), &FirmwareState { variables: noise, tpm: Vec::new() });
            assert!(matches!(full, Err(DriverError::Refused(text)) if text.contains("240 KiB")));
        });
    }
}
