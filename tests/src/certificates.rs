//! Reads the encrypted secrets in a home, and issues certificates that only a careless or malicious holder of the CA
//! key would issue.

use std::path::Path;
use std::time::Duration;

use identity::SigningKey;
use pki::{Authority, CertificateRequest, UnlockKey};
use world::World;
use world::os::OsHost;

/// Issues a certificate of the cell in `home` for `subject` (ROLE/NAME), valid for `span`. Returns it and its key.
///
/// # Panics
/// If there is no such cell, or no such identity.
pub fn issue(home: &Path, subject: &str, span: Duration) -> (String, String) {
    with_authority(home, subject, |world, authority, identity| {
        let issued = authority.issue_for(world, identity, span).expect("a certificate");
        (issued.certificate_pem, issued.key_pem)
    })
}

/// Issues a certificate of the cell in `home` for `subject` and the key `key_pem`, valid for `span`.
///
/// # Panics
/// As [`issue`].
pub fn issue_on(home: &Path, subject: &str, key_pem: &str, span: Duration) -> String {
    let request = CertificateRequest::write(key_pem).and_then(|text| CertificateRequest::read(&text));
    let request = request.expect("a key");
    with_authority(home, subject, |world, authority, identity| {
        authority.certify(world, identity, &request, span).expect("a certificate")
    })
}

/// The CA of the cell in `home`, decrypted with the unlock key beside it.
///
/// # Panics
/// If there is no such cell.
pub fn authority(home: &Path) -> Authority {
    let cell: serde_json::Value = serde_json::from_str(&read(home, "cell.json")).expect("a cell");
    let cell = cell["name"].as_str().expect("its name");
    let key = decrypt_secret(home, "authority.key");
    Authority::load(cell, &read(home, "pki/authority.crt"), &key).expect("the authority")
}

fn with_authority<T>(home: &Path, subject: &str, action: impl FnOnce(&World, &Authority, &pki::Identity) -> T) -> T {
    let authority = authority(home);
    let cell = authority.cell().to_owned();
    let (role, name) = subject.split_once('/').expect("ROLE/NAME");
    let identity = pki::Identity { cell, role: role.parse().expect("a role"), name: name.to_owned() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let world = OsHost::world(runtime.handle().clone(), home);
    action(&world, &authority, &identity)
}

/// The token signing key of the process `subject` (ROLE/NAME) of the cell in `home`.
///
/// # Panics
/// If it has signed none yet.
pub fn token_key(home: &Path, subject: &str) -> SigningKey {
    let seed = decrypt_secret(home, &format!("token-{}.key", subject.replace('/', "-")));
    let bytes = (0..32).map(|at| u8::from_str_radix(&seed[2 * at..2 * at + 2], 16).expect("two hexadecimal digits"));
    SigningKey::new(bytes.collect::<Vec<_>>().try_into().expect("32 bytes"))
}

/// The identity and the credentials of the operator of the cell in `home`.
pub(crate) fn load_operator(home: &Path) -> (pki::Identity, rpc::tls::Credentials) {
    let own = pki::IssuedCertificate {
        certificate_pem: read(home, "pki/operator-admin.crt"),
        key_pem: read(home, "pki/operator-admin.key"),
    };
    let credentials = rpc::tls::Credentials::new(&own, &read(home, "pki/authority.crt")).expect("credentials");
    let cell: serde_json::Value = serde_json::from_str(&read(home, "cell.json")).expect("a cell");
    let cell = cell["name"].as_str().expect("its name").to_owned();
    (pki::Identity { cell, role: pki::Role::Operator, name: "admin".into() }, credentials)
}

/// Decrypts the secret `name`.
fn decrypt_secret(home: &Path, name: &str) -> String {
    let unlock = UnlockKey::read(&read(home, "unlock.key")).expect("an unlock key");
    unlock.decrypt(name, &read(home, &format!("pki/{name}"))).expect("a secret encrypted with the unlock key")
}

fn read(home: &Path, name: &str) -> String {
    std::fs::read_to_string(home.join(name)).expect("a file of the cell")
}
