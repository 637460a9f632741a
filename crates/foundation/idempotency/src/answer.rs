//! The answer to a request, and its stored, encrypted form.

use bytes::Bytes;
use prost::Message;
use proto::once::state::v1 as stored;
use ring::aead::{Aad, NONCE_LEN, Nonce};
use world::World;

use crate::ANSWER_BYTES_MAX;
use crate::name::Name;
use crate::record::IdempotencyRecord;

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// Headers of the answer, with names in lower case.
    pub headers: Vec<(String, Bytes)>,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    /// The encrypted form of the answer; `None`: it is too large to be stored.
    pub(crate) fn encrypt(&self, world: &World, name: &Name) -> Option<Bytes> {
        let header = |(name, value): &(String, Bytes)| stored::Header { name: name.clone(), value: value.clone() };
        let headers = self.headers.iter().map(header).collect();
        let plain = stored::Answer { status: u32::from(self.status), headers, body: self.body.clone() }.encode_to_vec();
        if plain.len() > ANSWER_BYTES_MAX {
            return None;
        }
        // Random for each encryption: a client may reuse its key after the record was removed.
        let nonce: [u8; NONCE_LEN] = world.random();
        let mut encrypted = plain;
        let context = Aad::from(name.to_string());
        name.encryption_key()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), context, &mut encrypted)
            .ok()?;
        encrypted.extend_from_slice(&nonce);
        Some(encrypted.into())
    }

    /// The answer in `record`, if there is one and the key is the right one.
    pub fn of(record: &IdempotencyRecord, name: &Name) -> Option<Answer> {
        let (encrypted, nonce) = record.answer.split_last_chunk::<NONCE_LEN>()?;
        let mut encrypted = encrypted.to_vec();
        let context = Aad::from(name.to_string());
        let plain =
            name.encryption_key().open_in_place(Nonce::assume_unique_for_key(*nonce), context, &mut encrypted).ok()?;
        let stored::Answer { status, headers, body } = stored::Answer::decode(&*plain).ok()?;
        let headers = headers.into_iter().map(|header| (header.name, header.value)).collect();
        Some(Answer { status: u16::try_from(status).ok()?, headers, body })
    }
}
