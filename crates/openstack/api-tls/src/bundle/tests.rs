//! Files as OpenSSL writes them.

use super::*;

/// A directory with `root`, `intermediate` and `leaf`, each with its `.key`.
struct Files(tempfile::TempDir);

const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";
const ISSUER: &str = "-CA intermediate -CAkey intermediate.key";

impl Files {
    fn new() -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        files.issue("root", P256);
        files.issue("intermediate", &format!("{P256} -CA root -CAkey root.key"));
        files.issue("leaf", &format!("{P256} {ISSUER} -addext subjectAltName=DNS:web.example"));
        files
    }

    fn run(&self, script: &str) -> Vec<u8> {
        let output =
            std::process::Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    fn issue(&self, name: &str, options: &str) {
        self.run(&format!("openssl req -x509 -noenc -subj /CN={name} -out {name} -keyout {name}.key {options}"));
    }

    /// Parses the outputs of `scripts`, and checks that OpenSSL reads the result's key as that of its certificate.
    fn parse(&self, scripts: &[&str], passphrase: &str) -> Result<Bundle, BundleError> {
        let parts = Parts { payloads: scripts.iter().map(|it| self.run(it)).collect(), passphrase: passphrase.into() };
        let bundle = parts.parse_certificate(Wall::default())?;
        std::fs::write(self.0.path().join("out"), bundle.public_pem.clone() + bundle.key_pem.as_ref().unwrap())
            .unwrap();
        assert_eq!(self.run("openssl pkey -in out -pubout"), self.run("openssl x509 -in out -pubkey -noout"));
        Ok(bundle)
    }
}

#[test]
fn every_packaging_yields_the_ordered_chain() {
    let files = Files::new();
    let export = "openssl pkcs12 -export -in leaf -inkey leaf.key -certfile intermediate -passout pass:";
    let pkcs7 = "openssl crl2pkcs7 -nocrl -certfile root -certfile intermediate";
    let cases: [&[&str]; 10] = [
        &["cat root leaf.key intermediate leaf intermediate | sed 's/$/\\r/'"],
        &["cat leaf intermediate leaf.key | base64"],
        &["cat leaf intermediate leaf.key | sed -z 's/\\n/\\\\n/g'"],
        &[export],
        &[&format!("{export} -legacy")],
        &[&format!("{export} -legacy | base64")],
        &[&format!("{export} -keypbe NONE -certpbe NONE -nomac")],
        &["cat leaf", "openssl pkey -in leaf.key -traditional", pkcs7],
        &["cat leaf leaf.key", &format!("{pkcs7} -outform DER")],
        &["openssl x509 -in leaf -outform DER", "openssl pkey -in leaf.key -outform DER", "cat intermediate"],
    ];
    for scripts in cases {
        let bundle = files.parse(scripts, "").unwrap_or_else(|error| panic!("{scripts:?}: {error}"));
        assert_eq!(bundle.public_pem.as_bytes(), files.run("cat leaf intermediate"), "{scripts:?}");
        assert_eq!(bundle.summary.names, ["web.example"]);
    }
}

#[test]
fn encrypted_key_needs_its_passphrase() {
    let files = Files::new();
    for command in [
        "pkey -in leaf.key -aes256",
        "pkey -in leaf.key -des3",
        "pkey -in leaf.key -traditional -aes128",
        "pkey -in leaf.key -traditional -aes256",
        "pkey -in leaf.key -traditional -des3",
        "pkcs8 -topk8 -in leaf.key -v1 PBE-SHA1-3DES -outform DER",
        "pkcs12 -export -in leaf -inkey leaf.key",
    ] {
        files.run(&format!("openssl {command} -passout pass:secret -out encrypted"));
        let errors = ["secret\n", "", "other"].map(|it| files.parse(&["cat leaf", "cat encrypted"], it).err());
        assert_eq!(errors, [None, Some(BundleError::NeedsPassphrase), Some(BundleError::WrongPassphrase)], "{command}");
    }
}

#[test]
fn keys_and_signatures_must_suit_openssl() {
    let files = Files::new();
    for (options, expected) in [
        ("rsa:2048", None),
        ("rsa:2056", None),
        ("ed25519", None),
        ("ec -pkeyopt ec_paramgen_curve:P-384", None),
        ("ec -pkeyopt ec_paramgen_curve:P-521", None),
        ("ec -pkeyopt ec_paramgen_curve:secp256k1", Some(BundleError::UnsupportedKey)),
        ("rsa:1024", Some(BundleError::WeakKey { subject: "CN=leaf".into(), bits: 1024 })),
        ("ed25519 -sha1", Some(BundleError::WeakSignature("CN=leaf".into()))),
    ] {
        files.issue("leaf", &format!("{ISSUER} -newkey {options}"));
        assert_eq!(files.parse(&["cat leaf leaf.key"], "").err(), expected, "{options}");
    }
    files.issue("intermediate", "-newkey rsa:2048");
    for (hash, is_accepted) in [("sha256", true), ("sha1", false)] {
        files.issue("leaf", &format!("{P256} {ISSUER} -sigopt rsa_padding_mode:pss -{hash}"));
        assert_eq!(files.parse(&["cat leaf leaf.key"], "").is_ok(), is_accepted, "{hash}");
    }
    files.issue("intermediate", "-newkey rsa:1024 -CA root -CAkey root.key");
    files.issue("leaf", &format!("{P256} {ISSUER}"));
    let expected = BundleError::WeakKey { subject: "CN=intermediate".into(), bits: 1024 };
    assert_eq!(files.parse(&["cat leaf leaf.key intermediate"], "").err(), Some(expected));

    let version2 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&version2).unwrap().pem();
    assert_eq!(files.parse(&[&format!("echo '{certificate}{}'", version2.serialize_pem())], "").err(), None);
}

#[test]
fn files_of_java_programs_are_read() {
    let files = Files::new();
    for curve in ["P-256", "P-384", "P-521"] {
        files.issue("leaf", &format!("{ISSUER} -newkey ec -pkeyopt ec_paramgen_curve:{curve}"));
        files.run("openssl ec -in leaf.key -no_public -out bare.key");
        let archive = "openssl pkcs12 -export -in leaf -inkey bare.key -passout pass:";
        for script in ["cat leaf bare.key", "cat leaf; openssl pkcs8 -topk8 -nocrypt -in bare.key", archive] {
            assert_eq!(files.parse(&[script], "").err(), None, "{curve}: {script}");
        }
        assert_eq!(crate::encoding::private_keys(&files.run("cat bare.key")).unwrap().len(), 1);
    }
    // From `KeyStore.store` of Bouncy Castle 1.72.
    let script = format!("echo '{}'", include_str!("bouncy-castle.p12.txt"));
    assert_eq!(files.parse(&[&script], "secret").unwrap().summary.names, ["web.example"]);
    assert_eq!(files.parse(&[&script], "other").err(), Some(BundleError::WrongPassphrase));
}

#[test]
fn unusable_secret_is_refused_with_its_cause() {
    let files = Files::new();
    let encrypt = "openssl pkcs8 -topk8 -in leaf.key -passout pass:secret";
    for (script, cause) in [
        ("echo /etc/ssl/web.pem", "no certificate"),
        ("cat leaf", "no private key"),
        ("cat leaf root.key", "does not match"),
        ("head -n 3 leaf", "damaged PEM block"),
        ("openssl req -new -key leaf.key -subj /CN=x", "certificate request"),
        ("openssl pkcs12 -export -in leaf -inkey leaf.key -passout pass: | head -c 400", "archive that is damaged"),
        (&format!("{encrypt} -iter 1300001"), "too many iterations"),
        (&format!("{encrypt} -scrypt"), "unsupported algorithm"),
        (&format!("{encrypt}; {encrypt}; {encrypt}"), "more than 2 encrypted keys"),
    ] {
        let message = files.parse(&[script], "secret").err().unwrap().to_string();
        assert!(message.contains(cause), "{script}: {message}");
    }
}
