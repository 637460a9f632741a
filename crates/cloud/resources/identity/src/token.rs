//! Token encoding: user, scope and lifetime, signed with Ed25519.
//!
//! A token is the unpadded URL-safe base64 of a version byte, the four-byte key id, a protobuf message, and a signature
//! over these. It carries a scope but no rights: those are read from the records at each verification, so tokens lose
//! any right that their user loses.
//!
//! Pure: keys, time and randomness come in as parameters.

use base64::Engine as _;
use std::time::Duration;

use auth::{DomainId, ProjectId, UserId};
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use prost::Message;
use ring::signature::{ED25519, UnparsedPublicKey};
use world::Wall;

pub use crate::record::FederatedLogin;
use crate::signing::SigningKey;
use proto::identity::state::v1 as stored;

/// The maximum token lifetime under any configuration. Retired signing keys are retained this long.
pub const TOKEN_SPAN_MAX: Duration = Duration::from_secs(3600 * config::keys::TOKEN_HOURS_MAX);
/// How long after its expiry services may still validate a token.
pub const ALLOW_EXPIRED_SPAN: Duration = Duration::from_secs(48 * 3600);

/// A domain separation prefix, so that a signature over other data cannot pass for a token.
const TOKEN: &[u8] = b"mainstay token\0";
/// The same for receipts.
const RECEIPT: &[u8] = b"mainstay receipt\0";
const VERSION: u8 = 1;
const HEAD_BYTES: usize = 5;
const SIGNATURE_BYTES: usize = 64;
/// The minimum length of an encoded token.
const TOKEN_BYTES_MIN: usize = 120;
/// The maximum length of an encoded token.
pub const TOKEN_BYTES_MAX: usize = 2048;

/// An authentication method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// With a password.
    Password,
    /// With another token.
    Token,
    /// With an application credential.
    ApplicationCredential,
    /// With a TOTP passcode.
    Totp,
    /// With a request signed with an EC2 credential. Not available as a login method.
    Ec2Credential,
    /// With the assertion of an identity provider.
    Federated,
}

impl Method {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Method::Password => "password",
            Method::Token => "token",
            Method::ApplicationCredential => "application_credential",
            Method::Totp => "totp",
            Method::Ec2Credential => "ec2credential",
            Method::Federated => "mapped",
        }
    }
}

/// The scope of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenScope {
    /// No scope.
    Unscoped,
    /// A project.
    Project(ProjectId),
    /// A domain.
    Domain(DomainId),
    /// The system.
    System,
}

/// The state in which a token was signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The issuer's time.
    pub signed: Wall,
    /// The sum of the token generations of its users and credentials.
    pub generation: u64,
}

/// The claims of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The user.
    pub user: UserId,
    /// The scope.
    pub scope: TokenScope,
    /// When it was issued, but no earlier than the last revocation for its users and credentials.
    pub issued: Wall,
    /// `None` in a token of release 0.2.0 or older.
    pub stamp: Option<Stamp>,
    /// When it expires.
    pub expires: Wall,
    /// Its audit id.
    pub audit: [u8; 16],
    /// The audit id of the first token of its chain, unless it is the first itself.
    pub chain: Option<[u8; 16]>,
    /// The authentication methods.
    pub methods: Vec<Method>,
    /// The application credential that was used.
    pub credential: Option<String>,
    /// The trust that was used.
    pub trust: Option<String>,
    /// The EC2 credential that was used.
    pub ec2_credential: Option<String>,
    /// The ids of the TOTP credentials that were used.
    pub devices: Vec<String>,
    /// The identity provider that was used, for this token or the first of its chain.
    pub federation: Option<FederatedLogin>,
}

impl Claims {
    /// When it was issued, by the issuer's clock.
    pub(crate) fn signed(&self) -> Wall {
        self.stamp.map_or(self.issued, |stamp| stamp.signed)
    }

    /// The names of its methods. As in Keystone, that of a federated login is its protocol.
    pub(crate) fn method_names(&self) -> Vec<String> {
        let name = |method: &Method| match &self.federation {
            Some(login) if *method == Method::Federated => login.protocol.clone(),
            Some(_) | None => method.as_str().to_owned(),
        };
        self.methods.iter().map(name).collect()
    }

    /// The audit id as text.
    pub fn audit_id(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.audit)
    }

    /// The audit ids, its own first.
    pub fn audit_ids(&self) -> Vec<String> {
        let chain = self.chain.map(|chain| URL_SAFE_NO_PAD.encode(chain));
        std::iter::once(self.audit_id()).chain(chain).collect()
    }
}

/// Signs `claims` with `key`.
pub fn sign(claims: &Claims, key: &SigningKey) -> String {
    sign_as(TOKEN, claims, key)
}

/// Signs an auth receipt: the methods in `claims` are a subset of those that the user needs for a token.
pub(crate) fn sign_receipt(claims: &Claims, key: &SigningKey) -> String {
    sign_as(RECEIPT, claims, key)
}

fn sign_as(context: &[u8], claims: &Claims, key: &SigningKey) -> String {
    let mut bytes = vec![VERSION];
    bytes.extend_from_slice(&key.id);
    to_message(claims).encode(&mut bytes).expect("a Vec grows as needed");
    let signature = key.sign(&[context, &bytes].concat());
    bytes.extend_from_slice(signature.as_ref());
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Whether `text` has the length and version of a token, regardless of signature. Anything else is not worth a store
/// read.
pub fn is_plausible(text: &str) -> bool {
    let begins = || URL_SAFE_NO_PAD.decode(text.get(..4)?).ok()?.first().copied();
    (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&text.len()) && begins() == Some(VERSION)
}

/// The claims in `text`, if it is unexpired at `now` and signed with a key that `find` returns by id.
pub fn verify(text: &str, now: Wall, find: impl FnOnce([u8; 4]) -> Option<[u8; 32]>) -> Result<Claims, &'static str> {
    verify_as(TOKEN, text, now, find)
}

/// The same for a receipt.
pub(crate) fn verify_receipt(
    text: &str,
    now: Wall,
    find: impl FnOnce([u8; 4]) -> Option<[u8; 32]>,
) -> Result<Claims, &'static str> {
    verify_as(RECEIPT, text, now, find)
}

fn verify_as(
    context: &[u8],
    text: &str,
    now: Wall,
    find: impl FnOnce([u8; 4]) -> Option<[u8; 32]>,
) -> Result<Claims, &'static str> {
    if text.len() > TOKEN_BYTES_MAX {
        return Err("it is too long");
    }
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| "it is not base64")?;
    if bytes.len() < HEAD_BYTES + SIGNATURE_BYTES || bytes[0] != VERSION {
        return Err("it is not a token of this cloud");
    }
    let (signed, signature) = bytes.split_at(bytes.len() - SIGNATURE_BYTES);
    let id = [signed[1], signed[2], signed[3], signed[4]];
    let public = UnparsedPublicKey::new(&ED25519, find(id).ok_or("its key is unknown")?);
    public.verify(&[context, signed].concat(), signature).map_err(|_| "its signature is wrong")?;
    let message = stored::Token::decode(&signed[HEAD_BYTES..]).map_err(|_| "it is damaged")?;
    let claims = from_message(message).ok_or("it is damaged")?;
    if now.is_before(claims.expires) { Ok(claims) } else { Err("it has expired") }
}

/// The signed part of a token.
pub(crate) fn without_signature(text: &str) -> Option<Vec<u8>> {
    let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    bytes.truncate(bytes.len().checked_sub(SIGNATURE_BYTES)?);
    Some(bytes)
}

/// The key id and the claims in the result of [`without_signature`].
pub(crate) fn unsigned_claims(signed: &[u8]) -> Option<([u8; 4], Claims)> {
    let (&[version, key @ ..], message) = signed.split_first_chunk::<HEAD_BYTES>()?;
    let claims = from_message(stored::Token::decode(message).ok()?)?;
    (version == VERSION).then_some((key, claims))
}

fn to_message(claims: &Claims) -> stored::Token {
    let methods = claims.methods.iter().map(|method| match method {
        Method::Password => stored::Method::Password,
        Method::Token => stored::Method::Token,
        Method::ApplicationCredential => stored::Method::ApplicationCredential,
        Method::Totp => stored::Method::Totp,
        Method::Ec2Credential => stored::Method::Ec2Credential,
        Method::Federated => stored::Method::Federated,
    });
    let (project_id, domain_id) = match &claims.scope {
        TokenScope::Unscoped | TokenScope::System => (String::new(), String::new()),
        TokenScope::Project(project) => (project.to_string(), String::new()),
        TokenScope::Domain(domain) => (String::new(), domain.to_string()),
    };
    stored::Token {
        user_id: claims.user.to_string(),
        project_id,
        domain_id,
        issued_micros: claims.issued.as_micros(),
        signed_micros: claims.stamp.map_or(0, |stamp| stamp.signed.as_micros()),
        generation: claims.stamp.map_or(0, |stamp| stamp.generation),
        expires_micros: claims.expires.as_micros(),
        audit_id: Bytes::copy_from_slice(&claims.audit),
        chain_id: claims.chain.map_or_else(Bytes::new, |chain| Bytes::copy_from_slice(&chain)),
        methods: methods.map(i32::from).collect(),
        application_credential_id: claims.credential.clone().unwrap_or_default(),
        system: claims.scope == TokenScope::System,
        trust_id: claims.trust.clone().unwrap_or_default(),
        ec2_credential_id: claims.ec2_credential.clone().unwrap_or_default(),
        device_ids: claims.devices.clone(),
        federation: claims.federation.as_ref().map(FederatedLogin::to_stored),
    }
}

fn from_message(message: stored::Token) -> Option<Claims> {
    let scope = match (message.project_id.as_str(), message.domain_id.as_str(), message.system) {
        ("", "", false) => TokenScope::Unscoped,
        ("", "", true) => TokenScope::System,
        (project, "", false) => TokenScope::Project(project.parse().ok()?),
        ("", domain, false) => TokenScope::Domain(domain.parse().ok()?),
        (_, _, _) => return None,
    };
    let methods = message.methods().map(|method| match method {
        stored::Method::Password => Some(Method::Password),
        stored::Method::Token => Some(Method::Token),
        stored::Method::ApplicationCredential => Some(Method::ApplicationCredential),
        stored::Method::Totp => Some(Method::Totp),
        stored::Method::Ec2Credential => Some(Method::Ec2Credential),
        stored::Method::Federated => Some(Method::Federated),
        stored::Method::Unspecified => None,
    });
    let methods = methods.collect::<Option<Vec<_>>>()?;
    let chain = message.chain_id.as_ref();
    let stamp = Stamp { signed: Wall::from_micros(message.signed_micros), generation: message.generation };
    Some(Claims {
        user: message.user_id.parse().ok()?,
        scope,
        issued: Wall::from_micros(message.issued_micros),
        stamp: (message.signed_micros > 0).then_some(stamp),
        expires: Wall::from_micros(message.expires_micros),
        audit: message.audit_id.as_ref().try_into().ok()?,
        chain: if chain.is_empty() { None } else { Some(chain.try_into().ok()?) },
        methods,
        credential: Some(message.application_credential_id).filter(|id| !id.is_empty()),
        trust: Some(message.trust_id).filter(|id| !id.is_empty()),
        ec2_credential: Some(message.ec2_credential_id).filter(|id| !id.is_empty()),
        devices: message.device_ids,
        federation: message.federation.map(FederatedLogin::from_stored),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> SigningKey {
        SigningKey { id: [number; 4], seed: [number; 32] }
    }

    fn claims() -> Claims {
        Claims {
            user: "u1".parse().unwrap(),
            scope: TokenScope::Project("p1".parse().unwrap()),
            issued: Wall::from_micros(5),
            stamp: Some(Stamp { signed: Wall::from_micros(4), generation: 7 }),
            expires: Wall::from_micros(100),
            audit: [3; 16],
            chain: Some([4; 16]),
            methods: vec![Method::Token, Method::Password],
            credential: None,
            trust: Some("t1".to_owned()),
            ec2_credential: Some("e1".into()),
            devices: vec!["d1".into()],
            federation: Some(FederatedLogin { provider: "i1".into(), protocol: "openid".into(), generation: 9 }),
        }
    }

    fn find(id: [u8; 4]) -> Option<[u8; 32]> {
        (id[0] < 3).then(|| key(id[0]).public())
    }

    #[test]
    fn token_round_trips_until_expiry() {
        let token = sign(&claims(), &key(1));
        assert_eq!(verify(&token, Wall::from_micros(99), find), Ok(claims()));
        assert_eq!(verify(&token, Wall::from_micros(100), find), Err("it has expired"));
    }

    #[test]
    fn every_token_is_plausible_whichever_key_signed_it() {
        for number in 0..=u8::MAX {
            assert!(is_plausible(&sign(&claims(), &key(number))), "signed by {number}");
        }
        assert!(!is_plausible(&"g".repeat(200)) && !is_plausible("AQEB"));
    }

    #[test]
    fn forged_and_malformed_tokens_are_rejected() {
        let now = Wall::from_micros(50);
        assert_eq!(verify(&sign(&claims(), &key(3)), now, find), Err("its key is unknown"));
        let forged = SigningKey { seed: [9; 32], ..key(1) };
        assert_eq!(verify(&sign(&claims(), &forged), now, find), Err("its signature is wrong"));
        let receipt = sign_receipt(&claims(), &key(1));
        assert_eq!(verify(&receipt, now, find), Err("its signature is wrong"));
        assert_eq!(verify_receipt(&receipt, now, find), Ok(claims()));
        for text in ["", "x", "gAAAAABl", "AQEBAQE", &"A".repeat(4000)] {
            assert!(verify(text, now, find).is_err(), "{text}");
        }
        let good = sign(&claims(), &key(1));
        for position in 0..good.len() {
            let mut bytes = good.clone().into_bytes();
            bytes[position] = if bytes[position] == b'A' { b'B' } else { b'A' };
            let tampered = String::from_utf8(bytes).unwrap();
            assert!(verify(&tampered, now, find).is_err(), "flipped at {position}");
        }
    }
}
