//! Credentials that arrive as text: tokens, join tokens, users' public keys, and certificates with their requests.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use identity::SigningKey;
use identity::token::{self, Claims, FederatedLogin, Method, TokenScope};
use keypairs::{KeyPair, KeyType};
use members::Invite;
use pki::{CertificateRequest, Identity, Role};
use ring::signature::Ed25519KeyPair;
use world::Wall;

use crate::signatures::{ISSUED, OWN};
use crate::{Target, texts};

pub(crate) const TOKEN: Target = Target::new("token", 1400, token_seeds, token);
pub(crate) const JOIN_TOKEN: Target = Target::new("join-token", 512, join_token_seeds, join_token);
pub(crate) const PUBLIC_KEY: Target = Target::new("public-key", 2048, public_key_seeds, public_key);
pub(crate) const CERTIFICATE: Target = Target::new("certificate", 4096, certificate_seeds, certificate);

const KEY: SigningKey = SigningKey { id: [1; 4], seed: [2; 32] };
const NOW: Wall = Wall::from_micros(1000);
const SIGNATURE_BYTES: usize = 64;

/// Decoded tokens without their signatures.
fn token_seeds() -> Vec<Vec<u8>> {
    let seed = |scope: TokenScope| {
        let login = FederatedLogin { provider: "corp".into(), protocol: "openid".into(), generation: 9 };
        let federation = (scope == TokenScope::Unscoped).then_some(login);
        let claims = Claims {
            user: "alice".parse().expect("an id"),
            scope,
            issued: NOW,
            stamp: Some(token::Stamp { signed: NOW, generation: 5 }),
            expires: Wall::from_micros(2000),
            audit: [3; 16],
            chain: Some([4; 16]),
            methods: if federation.is_some() { vec![Method::Federated] } else { vec![Method::Password, Method::Totp] },
            credential: Some("credential".into()),
            trust: Some("trust".into()),
            ec2_credential: None,
            devices: vec!["device".into()],
            federation,
        };
        let bytes = URL_SAFE_NO_PAD.decode(token::sign(&claims, &KEY)).expect("a token is base64");
        bytes[..bytes.len() - SIGNATURE_BYTES].to_vec()
    };
    let (project, domain) = ("demo".parse().expect("an id"), "default".parse().expect("an id"));
    [TokenScope::Unscoped, TokenScope::System, TokenScope::Project(project), TokenScope::Domain(domain)]
        .map(seed)
        .into()
}

/// Presents the input as it is, and with a valid signature, which takes it to the decoder of claims.
fn token(input: &[u8]) -> bool {
    static PAIR: LazyLock<(Ed25519KeyPair, [u8; 32])> =
        LazyLock::new(|| (Ed25519KeyPair::from_seed_unchecked(&KEY.seed).expect("a seed"), KEY.public()));
    let verify = |text: &str| token::verify(text, NOW, |id| (id == KEY.id).then_some(PAIR.1));
    for unsigned in [String::from_utf8_lossy(input).into_owned(), URL_SAFE_NO_PAD.encode(input)] {
        assert!(!(token::is_plausible(&unsigned) & verify(&unsigned).is_ok()), "an unsigned token is valid");
    }
    let signature = PAIR.0.sign(&[&b"mainstay token\0"[..], input].concat());
    let Ok(claims) = verify(&URL_SAFE_NO_PAD.encode([input, signature.as_ref()].concat())) else { return false };
    assert!(NOW.is_before(claims.expires), "an expired token is valid");
    assert_eq!(verify(&token::sign(&claims, &KEY)), Ok(claims));
    true
}

fn join_token_seeds() -> Vec<Vec<u8>> {
    let invite = |role| Invite { authority: [1; 32], secret: [2; 32], role, cell: "cell.example".into() };
    texts([invite(Role::Agent).to_string(), format!(" {}\r\n", invite(Role::Control))])
}

fn join_token(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let Ok(invite) = text.parse::<Invite>() else { return false };
    assert_eq!(invite.to_string(), text.trim(), "a token has one spelling");
    true
}

/// Blobs of SSH keys, and a certificate.
fn public_key_seeds() -> Vec<Vec<u8>> {
    let ed25519 = [&b"\0\0\0\x0bssh-ed25519\0\0\0\x20"[..], &[7; 32]].concat();
    let text = format!("ssh-ed25519 {} alice@example.org\n", STANDARD.encode(&ed25519));
    vec![ed25519, text.into_bytes(), ISSUED.1.certificate_pem.clone().into_bytes()]
}

/// Imports the input as it is, and as the blob of an SSH key.
fn public_key(input: &[u8]) -> bool {
    let user = "alice".parse().expect("an id");
    let (text, encoded) = (String::from_utf8_lossy(input), format!("ssh-ed25519 {}", STANDARD.encode(input)));
    let imports = [(KeyType::Ssh, &*text), (KeyType::Ssh, &*encoded), (KeyType::X509, &*text)].map(|(kind, text)| {
        let Some(pair) = KeyPair::import(&user, "key", kind, text, NOW) else { return false };
        let digest_bytes = if kind == KeyType::Ssh { 16 } else { 20 };
        assert_eq!((pair.public_key.as_str(), pair.fingerprint.split(':').count()), (text, digest_bytes));
        assert!(kind != KeyType::Ssh || text.trim().lines().count() == 1, "a key adds lines to authorized_keys");
        true
    });
    imports.contains(&true)
}

/// The DER of a PEM text.
fn der(pem: &str) -> Vec<u8> {
    STANDARD.decode(pem.lines().filter(|line| !line.starts_with('-')).collect::<String>()).expect("one PEM block")
}

fn certificate_seeds() -> Vec<Vec<u8>> {
    let issued = &ISSUED.1;
    let request = CertificateRequest::write(&issued.key_pem).expect("a request");
    let pem = [
        issued.certificate_pem.replace('\n', "\r\n"),
        issued.key_pem.clone() + &issued.certificate_pem,
        request.clone(),
    ];
    [vec![der(&issued.certificate_pem), der(&request)], texts(pem)].concat()
}

/// Reads the input as a peer's certificate, as a joining host's request, as the files of `--tls-cert` and `--tls-key`, and as
/// a tenant's secret for a load balancer.
fn certificate(input: &[u8]) -> bool {
    let identity = Identity::from_certificate(input).inspect(|identity| {
        assert!(identity.uri().starts_with("spiffe://") && (identity == &*OWN) == (identity.uri() == OWN.uri()));
    });
    let label = "CERTIFICATE REQUEST-----";
    let encoded = format!("-----BEGIN {label}\n{}\n-----END {label}\n", STANDARD.encode(input));
    let is_request = [&*encoded, &*String::from_utf8_lossy(input)].map(|text| CertificateRequest::read(text).is_ok());
    let has_certificates = api_tls::encoding::certificates(input).is_ok_and(|all| !all.is_empty());
    let has_keys = api_tls::encoding::private_keys(input).is_ok_and(|all| !all.is_empty());
    let parts = api_tls::bundle::Parts { payloads: vec![input.to_vec()], passphrase: "secret".into() };
    for bundle in [parts.parse_certificate(NOW), parts.parse_authorities(), parts.parse_revocations()].iter().flatten()
    {
        assert!(bundle.public_pem.starts_with("-----BEGIN ") && !bundle.public_pem.contains("PRIVATE KEY"));
    }
    identity.is_ok() || is_request.contains(&true) || has_certificates || has_keys
}
