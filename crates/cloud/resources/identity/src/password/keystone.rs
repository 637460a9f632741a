//! Verifies the password hashes of Keystone: bcrypt, `bcrypt_sha256`, scrypt and `pbkdf2_sha512`. Pure.
//!
//! A hash states its own cost, and any client can have it computed, so parsing bounds that cost.

use std::num::NonZeroU32;
use std::str::FromStr;

use argon2::password_hash::phc::Output;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ring::{digest, hmac, pbkdf2};

use super::PASSWORD_BYTES_MAX;

/// Sixteen times the work of Keystone's default.
const BCRYPT_COST_MAX: u32 = 16;
const BCRYPT_COST_MIN: u32 = 4;
/// bcrypt ignores the rest of a password.
const BCRYPT_BYTES_MAX: usize = 72;
/// Keystone 23.0.0 truncated passwords to this length, and so also its generated secrets.
const ANTELOPE_CHARS_MAX: usize = 54;
const PBKDF2_ROUNDS_MAX: u32 = 2_000_000;
/// `N * r`: 256 MiB, four times the memory of Keystone's default.
const SCRYPT_BLOCKS_MAX: u128 = 1 << 21;
/// `N * r * p`: sixteen times its work.
const SCRYPT_WORK_MAX: u128 = 1 << 23;
/// `r * p`, which takes memory besides.
const SCRYPT_LANE_BLOCKS_MAX: u64 = 4096;
const SCRYPT_OUTPUT_BYTES: usize = 32;
/// The width of Keystone's column.
const HASH_BYTES_MAX: usize = 255;

/// Why a hash cannot be used. No message contains a part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// Keystone wrote this scheme before Pike.
    #[error("its hash has the obsolete scheme sha512_crypt")]
    Obsolete,
    /// Keystone does not write this scheme.
    #[error("its hash is not bcrypt, bcrypt_sha256, scrypt or pbkdf2_sha512")]
    UnknownScheme,
    /// The scheme is known, but the rest is invalid.
    #[error("its hash is truncated or damaged")]
    Malformed,
    /// Each login attempt would take too much time or memory.
    #[error("its hash is too costly to verify")]
    TooCostly,
}

/// A hash of acceptable cost.
pub struct KeystoneHash(Scheme);

enum Scheme {
    Bcrypt(String),
    /// Version 2 has the salt as the key of an HMAC, and version 1 a plain digest.
    BcryptSha256 {
        hmac_key: Option<String>,
        bcrypt: String,
    },
    Scrypt {
        params: scrypt::Params,
        salt: Vec<u8>,
        output: Vec<u8>,
    },
    Pbkdf2 {
        rounds: NonZeroU32,
        salt: Vec<u8>,
        output: Vec<u8>,
    },
}

impl FromStr for KeystoneHash {
    type Err = HashError;

    fn from_str(text: &str) -> Result<KeystoneHash, HashError> {
        if text.len() > HASH_BYTES_MAX {
            return Err(HashError::Malformed);
        }
        let scheme = match text.split('$').collect::<Vec<_>>()[..] {
            ["", "2a" | "2b" | "2y", ..] => Scheme::Bcrypt(check_bcrypt(text.to_owned())?),
            ["", "bcrypt-sha256", options, salt, output] => parse_bcrypt_sha256(options, salt, output)?,
            ["", "scrypt", options, salt, output] => Scheme::Scrypt {
                params: parse_scrypt_params(options)?,
                salt: decode(salt)?,
                output: decode_output(output, SCRYPT_OUTPUT_BYTES)?,
            },
            ["", "pbkdf2-sha512", rounds, salt, output] => {
                let rounds: NonZeroU32 = parse_number(rounds, "")?;
                if rounds.get() > PBKDF2_ROUNDS_MAX {
                    return Err(HashError::TooCostly);
                }
                Scheme::Pbkdf2 {
                    rounds,
                    salt: decode(salt)?,
                    output: decode_output(output, digest::SHA512_OUTPUT_LEN)?,
                }
            }
            ["", "bcrypt-sha256" | "scrypt" | "pbkdf2-sha512", ..] => return Err(HashError::Malformed),
            ["", "6", ..] => return Err(HashError::Obsolete),
            _ => return Err(HashError::UnknownScheme),
        };
        Ok(KeystoneHash(scheme))
    }
}

impl KeystoneHash {
    /// If `password` matches, the most bytes of a password that the hash covers.
    pub(super) fn verify(&self, password: &str) -> Option<usize> {
        // bcrypt and HMAC pad with NUL. Such a variant would match, and then replace the real password.
        if password.contains('\0') {
            return None;
        }
        if !matches!(self.0, Scheme::Bcrypt(_)) {
            let truncated = &password.as_bytes()[..password.len().min(PASSWORD_BYTES_MAX)];
            return self.matches(truncated).then_some(PASSWORD_BYTES_MAX);
        }
        if self.matches(password.as_bytes()) {
            return Some(BCRYPT_BYTES_MAX);
        }
        let (end, _) = password.char_indices().nth(ANTELOPE_CHARS_MAX)?;
        (end < BCRYPT_BYTES_MAX && self.matches(&password.as_bytes()[..end])).then_some(end)
    }

    fn matches(&self, password: &[u8]) -> bool {
        match &self.0 {
            Scheme::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Scheme::BcryptSha256 { hmac_key, bcrypt } => {
                let digested = match hmac_key {
                    Some(key) => {
                        STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), password))
                    }
                    None => STANDARD.encode(digest::digest(&digest::SHA256, password)),
                };
                bcrypt::verify(digested, bcrypt).unwrap_or(false)
            }
            Scheme::Scrypt { params, salt, output } => {
                let mut derived = [0; SCRYPT_OUTPUT_BYTES];
                // `Output` compares in constant time.
                scrypt::scrypt(password, salt, params, &mut derived).is_ok()
                    && Output::new(&derived).is_ok_and(|derived| Output::new(output) == Ok(derived))
            }
            Scheme::Pbkdf2 { rounds, salt, output } => {
                pbkdf2::verify(pbkdf2::PBKDF2_HMAC_SHA512, *rounds, salt, password, output).is_ok()
            }
        }
    }
}

fn check_bcrypt(hash: String) -> Result<String, HashError> {
    match hash.parse::<bcrypt::HashParts>().map_err(|_| HashError::Malformed)?.get_cost() {
        0..BCRYPT_COST_MIN => Err(HashError::Malformed),
        BCRYPT_COST_MIN..=BCRYPT_COST_MAX => Ok(hash),
        _ => Err(HashError::TooCostly),
    }
}

fn parse_bcrypt_sha256(options: &str, salt: &str, output: &str) -> Result<Scheme, HashError> {
    let hmac_key = options.starts_with("v=2").then(|| salt.to_owned());
    let cost: u32 = match options.split(',').collect::<Vec<_>>()[..] {
        ["v=2", "t=2a" | "t=2b", cost] => parse_number(cost, "r=")?,
        ["2a" | "2b", cost] => parse_number(cost, "")?,
        _ => return Err(HashError::Malformed),
    };
    Ok(Scheme::BcryptSha256 { hmac_key, bcrypt: check_bcrypt(format!("$2b${cost:02}${salt}{output}"))? })
}

fn parse_scrypt_params(options: &str) -> Result<scrypt::Params, HashError> {
    let [log_n, block_size, parallelism] = options.split(',').collect::<Vec<_>>()[..] else {
        return Err(HashError::Malformed);
    };
    let log_n: u8 = parse_number(log_n, "ln=")?;
    let block_size: u32 = parse_number(block_size, "r=")?;
    let parallelism: u32 = parse_number(parallelism, "p=")?;
    let blocks = u128::from(block_size) << log_n.min(64);
    let work = blocks.saturating_mul(parallelism.into());
    let lane_blocks = u64::from(block_size) * u64::from(parallelism);
    if blocks > SCRYPT_BLOCKS_MAX || work > SCRYPT_WORK_MAX || lane_blocks > SCRYPT_LANE_BLOCKS_MAX {
        return Err(HashError::TooCostly);
    }
    scrypt::Params::new(log_n, block_size, parallelism).map_err(|_| HashError::Malformed)
}

fn parse_number<T: FromStr>(text: &str, prefix: &str) -> Result<T, HashError> {
    text.strip_prefix(prefix).and_then(|digits| digits.parse().ok()).ok_or(HashError::Malformed)
}

/// Releases that use passlib write `.` for `+` in PBKDF2 hashes.
fn decode(text: &str) -> Result<Vec<u8>, HashError> {
    STANDARD_NO_PAD.decode(text.trim_end_matches('=').replace('.', "+")).map_err(|_| HashError::Malformed)
}

/// A shorter output would match other passwords too.
fn decode_output(text: &str, bytes: usize) -> Result<Vec<u8>, HashError> {
    Some(decode(text)?).filter(|output| output.len() == bytes).ok_or(HashError::Malformed)
}
