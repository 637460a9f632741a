//! Signed tokens, and the keys that verify them. Pure.
//!
//! Keys come only from the provider's key set: the header's `jwk`, `jku`, `x5c` and `x5u` are never read.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;

use super::claims::{Claims, get_text};
use super::crypto::is_signed_by;
use super::error::{Refusal, quote};

/// The most keys of one provider. A token without a key id is tried against all of them.
const KEYS_MAX: usize = 100;
/// The header's types for ID tokens and access tokens. Logout tokens and security events have others.
const TOKEN_TYPES: [&str; 4] = ["jwt", "at+jwt", "jose", "jws"];

/// The claims that a JWT states, for display.
pub fn unverified_claims(token: &str) -> Option<Claims> {
    jsonwebtoken::dangerous::insecure_decode_claims(token).ok()
}

/// A token with an acceptable header, whose signature is not verified yet.
pub struct Jwt<'a> {
    algorithm: Algorithm,
    key_id: Option<String>,
    message: &'a str,
    signature: &'a str,
    pub(super) claims: Claims,
}

impl<'a> Jwt<'a> {
    /// Decodes `token`, and checks its header.
    pub fn parse(token: &'a str) -> Result<Jwt<'a>, Refusal> {
        let claims = unverified_claims(token).ok_or(Refusal::Malformed)?;
        let (message, signature) = token.rsplit_once('.').ok_or(Refusal::Malformed)?;
        // The library's header type cannot represent `none`, which a refusal must name.
        let (header, _) = message.rsplit_once('.').ok_or(Refusal::Malformed)?;
        let header = URL_SAFE_NO_PAD.decode(header).map_err(|_| Refusal::Malformed)?;
        let header: Claims = serde_json::from_slice(&header).map_err(|_| Refusal::Malformed)?;
        let name = get_text(&header, "alg").unwrap_or_default();
        let algorithm = parse_algorithm(name).ok_or_else(|| Refusal::Algorithm(quote(name)))?;
        if header.contains_key("crit") {
            return Err(Refusal::TokenType("it has critical extensions".to_owned()));
        }
        let token_type = get_text(&header, "typ").unwrap_or("jwt").to_ascii_lowercase();
        if !TOKEN_TYPES.contains(&token_type.trim_start_matches("application/")) {
            return Err(Refusal::TokenType(quote(token_type)));
        }
        let key_id = get_text(&header, "kid").map(str::to_owned);
        Ok(Jwt { algorithm, key_id, message, signature, claims })
    }

    /// Checks the signature.
    pub fn verify(&self, keys: &[PublicKey]) -> Result<(), Refusal> {
        let is_named = |key: &&PublicKey| self.key_id.is_none() || key.id.is_none() || key.id == self.key_id;
        let mut candidates: Vec<&PublicKey> = keys.iter().filter(is_named).collect();
        if candidates.is_empty() {
            return Err(Refusal::UnknownKey(quote(self.key_id.clone())));
        }
        candidates.retain(|key| key.permits(self.algorithm));
        if candidates.is_empty() {
            return Err(Refusal::KeyAlgorithm(format!("{:?}", self.algorithm)));
        }
        let is_signed = candidates.iter().any(|it| is_signed_by(&it.key, self.algorithm, self.message, self.signature));
        if is_signed { Ok(()) } else { Err(Refusal::Signature) }
    }
}

/// Refuses HMAC, whose key would be the client secret, or a public key.
fn parse_algorithm(name: &str) -> Option<Algorithm> {
    name.parse::<Algorithm>().ok().filter(|algorithm| algorithm.family() != AlgorithmFamily::Hmac)
}

/// A signing key of a provider.
#[derive(Debug)]
pub struct PublicKey {
    id: Option<String>,
    /// The only algorithm that it may be used with, if the provider names one.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

impl PublicKey {
    /// The signing keys of a key set. Encryption keys and unknown types are skipped, since the others do not depend on them.
    pub fn parse_set(members: &[Value]) -> Vec<PublicKey> {
        members.iter().filter_map(PublicKey::parse).take(KEYS_MAX).collect()
    }

    fn parse(jwk: &Value) -> Option<PublicKey> {
        let may_verify = jwk["key_ops"].as_array().is_none_or(|operations| operations.iter().any(|it| it == "verify"));
        if !may_verify || jwk["use"].as_str().is_some_and(|usage| usage != "sig") {
            return None;
        }
        let algorithm = match jwk["alg"].as_str() {
            Some(name) => Some(parse_algorithm(name)?),
            None => None,
        };
        // The standard forbids padding, but some providers add it.
        let number = |name: &str| jwk[name].as_str().map(|text| text.trim_end_matches('='));
        let key = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => DecodingKey::from_rsa_components(number("n")?, number("e")?),
            ("EC", Some("P-256" | "P-384")) => DecodingKey::from_ec_components(number("x")?, number("y")?),
            ("OKP", Some("Ed25519")) => DecodingKey::from_ed_components(number("x")?),
            _ => return None,
        };
        Some(PublicKey { id: jwk["kid"].as_str().map(str::to_owned), algorithm, key: key.ok()? })
    }

    fn permits(&self, algorithm: Algorithm) -> bool {
        self.key.family() == algorithm.family() && self.algorithm.is_none_or(|only| only == algorithm)
    }
}
