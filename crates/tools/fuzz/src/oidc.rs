//! Logins through an identity provider: its tokens and keys, and the browser's cookie.

use std::sync::LazyLock;

use api_identity::login_cookie::{self, PendingLogin};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};
use identity_backends::oidc::{CodeFlow, Jwt, PublicKey};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use crate::{Target, texts};

pub(crate) const JWT: Target = Target::new("jwt", 1024, jwt_seeds, jwt);
pub(crate) const KEY_SET: Target = Target::new("key-set", 2048, key_set_seeds, key_set);
pub(crate) const LOGIN_COOKIE: Target = Target::new("login-cookie", 1024, cookie_seeds, cookie);

static PAIR: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[2; 32]).expect("a seed"));

fn describe_key() -> Value {
    json!({ "kty": "OKP", "crv": "Ed25519", "kid": "one", "x": URL_SAFE_NO_PAD.encode(PAIR.public_key()) })
}

fn encode_message(header: &[u8], claims: &[u8]) -> String {
    format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims))
}

fn sign(message: &str) -> String {
    URL_SAFE_NO_PAD.encode(PAIR.sign(message.as_bytes()))
}

fn is_valid(token: &str, keys: &[PublicKey]) -> bool {
    let Err(refusal) = Jwt::parse(token).and_then(|jwt| jwt.verify(keys)) else { return true };
    assert!(!refusal.to_string().contains(char::is_control), "a token writes control characters to the log");
    false
}

/// The header and the claims, on a line each.
fn jwt_seeds() -> Vec<Vec<u8>> {
    let claims = json!({ "iss": "https://sso.example", "sub": "1", "aud": ["cloud"], "exp": 2000 });
    let headers = [json!({ "alg": "EdDSA" }), json!({ "alg": "EdDSA", "kid": "one", "typ": "application/at+JWT" })];
    texts(headers.map(|header| format!("{header}\n{claims}")))
}

/// Presents the input as it is, and encoded with no signature, a wrong one and the right one.
fn jwt(input: &[u8]) -> bool {
    static KEYS: LazyLock<Vec<PublicKey>> = LazyLock::new(|| PublicKey::parse_set(&[describe_key()]));
    let (header, claims) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
    let message = encode_message(header, claims);
    for unsigned in
        [String::from_utf8_lossy(input).into_owned(), format!("{message}."), format!("{message}.{}", sign(""))]
    {
        assert!(!is_valid(&unsigned, &KEYS), "an unsigned token is valid");
    }
    if !is_valid(&format!("{message}.{}", sign(&message)), &KEYS) {
        return false;
    }
    let header: Value = serde_json::from_slice(header).expect("an accepted header is JSON");
    assert!(header["alg"] == "EdDSA" && header.get("crit").is_none(), "{header}");
    true
}

fn key_set_seeds() -> Vec<Vec<u8>> {
    let number = |bytes: usize| URL_SAFE_NO_PAD.encode(vec![0xc1_u8; bytes]);
    let keys = [
        describe_key(),
        json!({ "kty": "RSA", "use": "sig", "alg": "RS256", "n": number(256), "e": "AQAB" }),
        json!({ "kty": "EC", "key_ops": ["verify"], "crv": "P-256", "x": number(32), "y": number(32) }),
    ];
    texts(keys.map(|key| json!([key]).to_string()))
}

/// The input is the list `keys`. Whatever it has, the signature of another message must be refused.
fn key_set(input: &[u8]) -> bool {
    let Ok(members) = serde_json::from_slice::<Vec<Value>>(input) else { return false };
    let keys = PublicKey::parse_set(&members);
    let may_sign = |member: &&Value| member["kty"] != "oct" && member["use"] != "enc";
    assert!(keys.len() <= members.iter().filter(may_sign).count(), "a secret or an encryption key is accepted");
    let signature = sign("");
    for algorithm in ["RS256", "PS512", "ES256", "ES384", "EdDSA"] {
        let message = encode_message(json!({ "alg": algorithm }).to_string().as_bytes(), b"{}");
        assert!(!is_valid(&format!("{message}.{signature}"), &keys), "a key accepts a wrong signature");
    }
    !keys.is_empty()
}

/// The cookie's decoded value, and then the browser's other cookies.
fn cookie_seeds() -> Vec<Vec<u8>> {
    let random = [7_u8; 32];
    let others = "theme=dark; __Host-sso-a=1; __Host-sso-b=2; __Host-sso-c=3; __Host-sso-d=4";
    texts([json!({ "Console": "/servers" }), json!({ "Dashboard": "https://horizon.example/" })].map(|target| {
        let login = json!({ "random": random, "provider": "corp", "protocol": "openid", "target": target });
        format!("{login}\n{others}")
    }))
}

fn cookie(input: &[u8]) -> bool {
    let mut lines = input.split(|byte| *byte == b'\n');
    let value = URL_SAFE_NO_PAD.encode(lines.next().unwrap_or_default());
    let Some(login) = PendingLogin::decode(&value) else { return false };
    let secret = login.encode();
    assert_eq!(PendingLogin::decode(&secret).expect("an encoded login is valid").encode(), secret);

    let mut headers: HeaderMap = lines.filter_map(|line| Some((COOKIE, HeaderValue::from_bytes(line).ok()?))).collect();
    for cookie in login_cookie::store_cookie(&headers, &secret) {
        let (pair, attributes) = cookie.split_once(';').expect("a cookie has attributes");
        assert!(attributes.starts_with(" Path=/; Secure; HttpOnly;"), "a client adds an attribute: {cookie}");
        headers.append(COOKIE, HeaderValue::from_str(pair).expect("a cookie is a header value"));
    }
    let found = login_cookie::find_secret(&headers, &CodeFlow::derive_state(&secret));
    assert_eq!(found, Some(secret.as_str()), "other cookies hide or replace a login");
    assert_eq!(login_cookie::find_secret(&headers, ""), None, "a login needs no state");
    true
}
