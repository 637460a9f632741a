//! Generates 2048-bit RSA keys, as Nova does: a Windows guest encrypts its password with its key pair, which requires
//! RSA.

use std::convert::Infallible;

use rsa::PrivateKey;
use rsa::rand_core::{TryCryptoRng, TryRng};
use world::World;

const BITS: usize = 2048;

/// A new key, drawn from `world`. This takes some tenths of a second.
pub(crate) fn generate(world: &World) -> Option<PrivateKey> {
    generate_rsa(world, BITS)
}

/// A new key of any size.
pub fn generate_rsa(world: &World, bits: usize) -> Option<PrivateKey> {
    PrivateKey::new(&mut WorldRng(world), bits).ok()
}

struct WorldRng<'a>(&'a World);

impl TryRng for WorldRng<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::from_le_bytes(self.0.random()))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(u64::from_le_bytes(self.0.random()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for part in bytes.chunks_mut(32) {
            part.copy_from_slice(&self.0.random::<32>()[..part.len()]);
        }
        Ok(())
    }
}

impl TryCryptoRng for WorldRng<'_> {}
