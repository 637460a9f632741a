//! Generates 2048-bit RSA keys, as Nova does: a Windows guest encrypts its password with its key pair, which requires
//! RSA.
//!
//! `ring` signs with such keys but cannot generate them, so the two primes are drawn here: random numbers of the right
//! size until one passes the Miller-Rabin test. Key generation cannot be timed by an attacker, so the arithmetic need
//! not be constant-time.

use num_bigint::BigUint;
use pem::{EncodeConfig, LineEnding, Pem};
use world::World;
use yasna::models::ObjectIdentifier;

use super::openssh;

const PRIME_BYTES: usize = 128;
const EXPONENT: u32 = 65_537;
const RSA_ENCRYPTION: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
/// Trial division by the odd numbers below this rejects most candidates quickly.
const TRIAL_DIVISOR_MAX: u32 = 2_000;
/// Miller-Rabin rounds. Fewer than one in 2^100 random numbers of this size is composite and passes them.
const ROUNDS: usize = 8;
/// The primes must differ within this many leading bits, or the modulus could be factored.
const PRIME_DISTANCE_BITS: u64 = 100;

/// A new key.
pub(super) struct Rsa {
    modulus: BigUint,
    /// The key in PKCS1 DER.
    der: Vec<u8>,
}

impl Rsa {
    /// Draws one from `world`. This takes some tenths of a second.
    pub(super) fn generate(world: &World) -> Rsa {
        loop {
            if let Some(key) = Rsa::of_primes(&prime(world), &prime(world)) {
                return key;
            }
        }
    }

    /// The key for two primes; `None` if they are unsuitable.
    fn of_primes(one: &BigUint, other: &BigUint) -> Option<Rsa> {
        let (p, q) = if one > other { (one, other) } else { (other, one) };
        if (p - q).bits() + PRIME_DISTANCE_BITS <= PRIME_BYTES as u64 * 8 {
            return None;
        }
        let (below_p, below_q) = (p - 1u32, q - 1u32);
        let exponent = BigUint::from(EXPONENT);
        let private = exponent.modinv(&(&below_p * &below_q))?;
        let (modulus, inverse) = (p * q, q.modinv(p)?);
        let (for_p, for_q) = (&private % &below_p, &private % &below_q);
        let der = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_u8(0);
                for number in [&modulus, &exponent, &private, p, q, &for_p, &for_q, &inverse] {
                    writer.next().write_bigint_bytes(&number.to_bytes_be(), true);
                }
            });
        });
        Some(Rsa { modulus, der })
    }

    /// The key in PKCS8 DER.
    pub(super) fn pkcs8(&self) -> Vec<u8> {
        yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_u8(0);
                writer.next().write_sequence(|writer| {
                    writer.next().write_oid(&ObjectIdentifier::from_slice(RSA_ENCRYPTION));
                    writer.next().write_null();
                });
                writer.next().write_bytes(&self.der);
            });
        })
    }

    /// The public key in OpenSSH format.
    pub(super) fn public_key(&self, comment: &str) -> String {
        openssh::rsa(&BigUint::from(EXPONENT).to_bytes_be(), &self.modulus.to_bytes_be(), comment)
    }

    /// The key as PEM.
    pub(super) fn private_key(&self) -> String {
        let unix = EncodeConfig::new().set_line_ending(LineEnding::LF);
        pem::encode_config(&Pem::new("RSA PRIVATE KEY", self.der.as_slice()), unix)
    }
}

fn prime(world: &World) -> BigUint {
    loop {
        let mut bytes: [u8; PRIME_BYTES] = world.random();
        // Odd, and large enough that the product of two has the full length.
        bytes[0] |= 0b1100_0000;
        bytes[PRIME_BYTES - 1] |= 1;
        let number = BigUint::from_bytes_be(&bytes);
        if is_prime(&number, world) {
            return number;
        }
    }
}

/// Whether an odd number greater than the square of [`TRIAL_DIVISOR_MAX`] is prime; [`ROUNDS`] sets the confidence.
fn is_prime(number: &BigUint, world: &World) -> bool {
    let (zero, one) = (BigUint::ZERO, BigUint::from(1u32));
    if (3..TRIAL_DIVISOR_MAX).step_by(2).any(|small| number % small == zero) {
        return false;
    }
    let below = number - &one;
    let halvings = below.trailing_zeros().unwrap_or(0);
    let odd = &below >> halvings;
    (0..ROUNDS).all(|_| {
        let base = BigUint::from_bytes_be(&world.random::<PRIME_BYTES>()) % (number - 3u32) + 2u32;
        let mut power = base.modpow(&odd, number);
        if power == one || power == below {
            return true;
        }
        (1..halvings).any(|_| {
            power = &power * &power % number;
            power == below
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_key_signs_and_its_public_half_is_read() {
        world_sim::run(async {
            let key = Rsa::generate(&world_sim::world());
            // This checks that the key's components are consistent.
            let pair = ring::rsa::KeyPair::from_der(&key.der).unwrap();
            assert_eq!(pair.public().modulus_len(), 2 * PRIME_BYTES);
            let private = key.private_key();
            assert!(private.starts_with("-----BEGIN RSA PRIVATE KEY-----\n"), "{private}");
            assert!(private.ends_with("-----END RSA PRIVATE KEY-----\n"), "{private}");
            let public = key.public_key("mine");
            assert!(
                public.starts_with("ssh-rsa AAAAB3NzaC1yc2EAAAADAQABAAABAQ") && public.ends_with(" mine"),
                "{public}"
            );
            assert!(openssh::blob(&public).is_some());
        });
    }

    #[test]
    fn only_primes_pass_the_test() {
        world_sim::run(async {
            let world = world_sim::world();
            let mersenne = |bits: u32| (BigUint::from(1u32) << bits) - 1u32;
            assert!([89, 107, 127, 521].iter().all(|bits| is_prime(&mersenne(*bits), &world)));
            assert!(!is_prime(&(mersenne(89) * mersenne(107)), &world));
            // A Carmichael number, which deceives Fermat's test.
            assert!(!is_prime(&(BigUint::from(2_221u32) * 4_441u32 * 6_661u32), &world));
        });
    }
}
