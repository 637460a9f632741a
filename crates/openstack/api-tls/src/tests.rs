//! Operators' files, good and bad, at the start and at a reload.

use std::path::PathBuf;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair};
use world::Wall;

use crate::reload::RETRY_CHECKS;
use crate::{CertificateFiles, Reloader};

const HOST: &str = "cloud.example";

/// The start of this day of the tests' calendar.
fn day(number: u64) -> Wall {
    Wall::from_micros(0) + Duration::from_secs(1_800_000_000 + number * 86_400)
}

struct TestCertificate {
    pem: String,
    der: Vec<u8>,
    key: String,
    params: CertificateParams,
}

fn params(name: &str, days: std::ops::Range<u64>) -> CertificateParams {
    let time = |number| time::OffsetDateTime::from_unix_timestamp(crate::chain::seconds(day(number))).unwrap();
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (time(days.start), time(days.end));
    params
}

fn issue_for(key: KeyPair, params: CertificateParams, issuer: Option<&TestCertificate>) -> TestCertificate {
    let certificate = match issuer {
        Some(by) => params.signed_by(&key, &Issuer::new(by.params.clone(), KeyPair::from_pem(&by.key).unwrap())),
        None => params.self_signed(&key),
    };
    let certificate = certificate.unwrap();
    TestCertificate { pem: certificate.pem(), der: certificate.der().to_vec(), key: key.serialize_pem(), params }
}

fn issue(params: CertificateParams, issuer: Option<&TestCertificate>) -> TestCertificate {
    issue_for(KeyPair::generate().unwrap(), params, issuer)
}

fn ca_params(name: &str, days: std::ops::Range<u64>) -> CertificateParams {
    let mut params = params(name, days);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn ca(name: &str, issuer: Option<&TestCertificate>) -> TestCertificate {
    issue(ca_params(name, 0..1000), issuer)
}

fn leaf(issuer: &TestCertificate) -> TestCertificate {
    issue(params(HOST, 0..90), Some(issuer))
}

fn joined(chain: &[&TestCertificate]) -> String {
    chain.iter().map(|issued| &*issued.pem).collect()
}

/// A host with the operator's files.
struct Host {
    dir: tempfile::TempDir,
}

impl Host {
    fn with(chain: &[&TestCertificate], key: &TestCertificate) -> Host {
        let host = Host { dir: tempfile::tempdir().unwrap() };
        host.write("chain", joined(chain)).write("key", &key.key);
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> &Host {
        std::fs::write(self.path(name), content).unwrap();
        self
    }

    /// Runs `openssl` in the directory.
    fn openssl(&self, line: &str) -> &Host {
        let output = std::process::Command::new("openssl").args(line.split(' ')).current_dir(self.dir.path()).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        self
    }

    fn open_files(&self, chain: &str, key: &str, now: Wall) -> Result<Reloader, String> {
        let ca = Some(self.path("ca")).filter(|file| file.exists());
        let files = CertificateFiles { chain: self.path(chain), key: self.path(key), ca, host: HOST.into() };
        let system = self.path("system");
        Reloader::with_roots(files, move || std::fs::read(&system).unwrap_or_default(), now)
            .map_err(|it| it.to_string())
    }

    fn open(&self) -> Reloader {
        self.open_files("chain", "key", day(10)).unwrap()
    }

    #[track_caller]
    fn refuses_files(&self, chain: &str, key: &str, cause: &str) {
        let error = self.open_files(chain, key, day(10)).err().expect("the files are refused");
        assert!(error.contains(cause) && error.starts_with(self.dir.path().to_str().unwrap()), "{error}");
    }

    #[track_caller]
    fn refuses(&self, cause: &str) {
        self.refuses_files("chain", "key", cause);
    }
}

#[track_caller]
fn serves(reloader: &Reloader, chain: &[&TestCertificate]) {
    let served: Vec<&[u8]> = reloader.current().certified.cert.iter().map(AsRef::as_ref).collect();
    assert!(served.iter().copied().eq(chain.iter().map(|issued| &issued.der[..])), "another chain of {}", served.len());
}

#[track_caller]
fn reports(reloader: &Reloader, now: Wall, wanted: &[&str]) {
    let problems = reloader.problems(now);
    let is_each = problems.iter().zip(wanted).all(|((_, problem), wanted)| problem.contains(wanted));
    assert!(problems.len() == wanted.len() && is_each, "{problems:?}");
}

/// Runs checks, and counts the certificates that they install.
fn checks(reloader: &mut Reloader, count: u32, now: Wall) -> usize {
    let mut installed = 0;
    for _ in 0..count {
        reloader.check(now, |_| {
            installed += 1;
            Ok(())
        });
    }
    installed
}

#[test]
fn pem_is_read_as_people_write_it() {
    let root = ca("root", None);
    let upper = ca("upper", Some(&root));
    let lower = ca("lower", Some(&upper));
    let (server, other) = (leaf(&lower), leaf(&lower));
    let plain = joined(&[&server, &lower, &upper]) + &server.key;
    let utf16 = format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let host = Host::with(&[], &server);
    for content in [
        format!("\u{feff}{}", plain.replace('\n', "\r\n")).into_bytes(),
        plain.replace("-----BEGIN", "Bag Attributes\n  subject=é\n-----BEGIN").into_bytes(),
        plain.replace('\n', "\n    ").into_bytes(),
        plain.replace('\n', "").into_bytes(),
        (server.key.clone() + &joined(&[&root, &upper, &other, &server, &upper, &lower])).into_bytes(),
        utf16,
    ] {
        let reloader = host.write("both", content).open_files("both", "both", day(10)).unwrap();
        serves(&reloader, &[&server, &lower, &upper]);
        reports(&reloader, day(10), &[]);
    }
    host.write("both", &plain[..plain.len() - 40]).refuses_files("both", "both", "incomplete or damaged");
}

#[test]
fn formats_of_openssl_are_read_or_refused_by_name() {
    let root = ca("root", None);
    let host = Host::with(&[], &root);
    for generate in [
        "genrsa -out key 2048",
        "ecparam -genkey -name prime256v1 -out key",
        "ecparam -genkey -name secp384r1 -out key",
    ] {
        host.openssl(generate).openssl("pkey -in key -out pkcs8").openssl("pkey -in key -traditional -out traditional");
        let key = KeyPair::from_pem(&std::fs::read_to_string(host.path("pkcs8")).unwrap()).unwrap();
        let server = issue_for(key, params(HOST, 0..90), Some(&root));
        host.write("chain", &server.pem)
            .write("chain.der", &server.der)
            .openssl("pkey -in key -outform DER -out key.der");
        for (chain, key) in [("chain", "key"), ("chain", "pkcs8"), ("chain", "traditional"), ("chain.der", "key.der")] {
            serves(&host.open_files(chain, key, day(10)).unwrap(), &[&server]);
        }
    }
    for (line, cause) in [
        ("pkey -in key -aes128 -passout pass:secret", "encrypted private key"),
        ("pkey -in key -traditional -aes128 -passout pass:secret", "encrypted private key"),
        ("pkcs8 -topk8 -in key -outform DER -passout pass:secret", "encrypted private key"),
        ("pkcs12 -export -in chain -inkey key -passout pass:secret", "PKCS#12"),
        ("ecparam -genkey -name secp521r1", "unsupported type"),
        ("genrsa -traditional", "does not match"),
        ("pkey -in key -pubout", "no private key"),
    ] {
        host.openssl(&format!("{line} -out bad")).refuses_files("chain", "bad", cause);
    }
    for (line, cause) in [
        ("pkcs12 -export -in chain -inkey key -passout pass:secret", "PKCS#12"),
        ("crl2pkcs7 -nocrl -certfile chain", "PKCS#7"),
        ("crl2pkcs7 -nocrl -certfile chain -outform DER", "PKCS#7"),
        ("req -new -key key -subj /CN=x", "certificate request"),
        ("req -new -key key -subj /CN=x -outform DER", "certificate request"),
        ("pkey -in key", "no certificate"),
    ] {
        host.openssl(&format!("{line} -out bad")).refuses_files("bad", "key", cause);
    }
    host.refuses_files("absent", "key", "cannot be read");
    host.refuses_files("", "key", "not a regular file");
}

#[test]
fn certificate_that_clients_would_reject_is_refused() {
    let root = ca("root", None);
    let mut for_clients = params(HOST, 0..90);
    for_clients.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    for (params, cause) in [
        (params(HOST, 0..5), "expired at 2027-01-20T08:00:00Z"),
        (params(HOST, 11..90), "not valid before 2027-01-26T08:00:00Z"),
        (params("192.0.2.1", 0..90), "valid for [\"192.0.2.1\"], not for cloud.example"),
        (for_clients, "serverAuth"),
    ] {
        let server = issue(params, Some(&root));
        Host::with(&[&server, &root], &server).refuses(cause);
    }
    let expired = issue(ca_params("old", 0..5), Some(&root));
    let server = leaf(&expired);
    Host::with(&[&server, &expired], &server).refuses("\"CN=old\", which expired");
    Host::with(&[&leaf(&root)], &server).refuses("does not match any certificate");
    let self_signed = issue(params("CLOUD.example", 0..90), None);
    serves(&Host::with(&[&self_signed], &self_signed).open(), &[&self_signed]);
}

#[test]
fn missing_intermediate_is_refused_on_evidence() {
    const MISSING: &str = "lacks an intermediate certificate: \"CN=cloud.example\" was issued by \"CN=issuing\"";
    let root = ca("root", None);
    let (issuing, namesake) = (ca("issuing", Some(&root)), ca("issuing", Some(&root)));
    let server = leaf(&issuing);
    Host::with(&[&server, &root], &server).refuses(MISSING);
    Host::with(&[&server, &namesake], &server).refuses(MISSING);
    Host::with(&[&server], &server).write("ca", &root.pem).refuses(MISSING);
    serves(&Host::with(&[&server], &server).write("ca", joined(&[&root, &issuing])).open(), &[&server, &issuing]);

    let mut public = params(HOST, 0..90);
    let domain_validated = vec![0x30, 0x0a, 0x30, 0x08, 0x06, 0x06, 0x67, 0x81, 0x0c, 0x01, 0x02, 0x01];
    public.custom_extensions.push(CustomExtension::from_oid_content(&[2, 5, 29, 32], domain_validated));
    let public = issue(public, Some(&issuing));
    Host::with(&[&public], &public).refuses(MISSING);

    let host = Host::with(&[&server, &issuing], &server);
    let mut reloader = host.open();
    host.write("chain", &server.pem);
    assert_eq!(checks(&mut reloader, 2, day(10)), 0);
    reports(&reloader, day(10), &[MISSING]);
}

#[test]
fn leaf_of_a_private_root_is_accepted() {
    let root = ca("root", None);
    let server = leaf(&root);
    let in_file = Host::with(&[&server, &root], &server).open();
    let named = Host::with(&[&server], &server).write("ca", &root.pem).open();
    for reloader in [in_file, named] {
        serves(&reloader, &[&server]);
        reports(&reloader, day(10), &[]);
        assert_eq!(reloader.current().client_trust, root.pem);
    }
    let host = Host::with(&[&server], &server);
    let mut reloader = host.open();
    reports(&reloader, day(10), &["its issuer \"CN=root\" is unknown on this host"]);
    let bundle = joined(&[&ca("another", None), &root]);
    host.write("system", &bundle);
    assert_eq!(checks(&mut reloader, RETRY_CHECKS, day(10)), 1);
    reports(&reloader, day(10), &[]);
    assert_eq!(reloader.current().client_trust, bundle);
}

#[test]
fn expired_cross_signature_above_a_known_root_is_kept() {
    let root = ca("root", None);
    let cross = issue_for(KeyPair::from_pem(&root.key).unwrap(), ca_params("root", 0..5), Some(&ca("older", None)));
    let issuing = ca("issuing", Some(&root));
    let server = leaf(&issuing);
    let reloader = Host::with(&[&server, &issuing, &cross], &server).write("system", &root.pem).open();
    serves(&reloader, &[&server, &issuing, &cross]);
    reports(&reloader, day(10), &[]);
}

#[test]
fn openssl_accepts_a_chain_whose_root_is_unknown() {
    let long = |mut params: CertificateParams| {
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2000, 1, 1), rcgen::date_time_ymd(2200, 1, 1));
        params
    };
    let issuing = issue(long(ca_params("issuing", 0..1)), Some(&ca("root", None)));
    let server = issue(long(params(HOST, 0..1)), Some(&issuing));
    let host = Host::with(&[&server, &issuing], &server);
    host.write("trust", &host.open().current().client_trust);
    host.openssl("verify -purpose sslserver -CAfile trust -untrusted chain chain");
}

#[test]
fn files_replaced_one_by_one_are_installed_once() {
    let root = ca("root", None);
    let (first, second, third) = (leaf(&root), leaf(&root), leaf(&root));
    let host = Host::with(&[&first, &root], &first);
    let mut reloader = host.open();
    assert_eq!(checks(&mut reloader, 100, day(10)), 0);

    host.write("chain", joined(&[&second, &root]));
    assert_eq!(checks(&mut reloader, 1, day(10)), 0);
    reports(&reloader, day(10), &[]);
    assert_eq!(checks(&mut reloader, 1, day(10)), 0);
    reports(&reloader, day(10), &["does not match"]);
    serves(&reloader, &[&first]);
    host.write("key", &second.key);
    assert_eq!(checks(&mut reloader, 100, day(10)), 1);
    serves(&reloader, &[&second]);
    reports(&reloader, day(10), &[]);

    host.write("chain3", joined(&[&third, &root])).write("key3", &third.key);
    for name in ["chain", "key"] {
        std::fs::remove_file(host.path(name)).unwrap();
        assert_eq!(checks(&mut reloader, 2, day(10)), 0);
        reports(&reloader, day(10), &["cannot be read"]);
        std::os::unix::fs::symlink(format!("{name}3"), host.path(name)).unwrap();
    }
    assert_eq!(checks(&mut reloader, 2, day(10)), 1);
    serves(&reloader, &[&third]);
}

#[test]
fn expiry_is_reported_and_refusals_are_retried() {
    let root = ca("root", None);
    let (first, next) = (leaf(&root), issue(params(HOST, 92..182), Some(&root)));
    let host = Host::with(&[&first, &root], &first);
    let mut reloader = host.open();
    reports(&reloader, day(61), &[]);
    reports(&reloader, day(70), &["expires at 2027-04-15T08:00:00Z"]);

    host.write("chain", joined(&[&next, &root])).write("key", &next.key);
    assert_eq!(checks(&mut reloader, 2, day(91)), 0);
    reports(&reloader, day(91), &["not valid before", "expired at"]);
    (0..RETRY_CHECKS).for_each(|_| reloader.check(day(92), |_| Err("the disk is full".into())));
    reports(&reloader, day(92), &["the disk is full", "expired at"]);
    assert_eq!(checks(&mut reloader, RETRY_CHECKS, day(92)), 1);
    serves(&reloader, &[&next]);
    reports(&reloader, day(92), &[]);
}

#[test]
fn certificate_is_chosen_again_after_a_clock_correction() {
    let root = ca("root", None);
    let old = issue(params(HOST, 0..20), Some(&root));
    let new = issue_for(KeyPair::from_pem(&old.key).unwrap(), params(HOST, 15..90), Some(&root));
    let host = Host::with(&[&old, &new, &root], &old);
    let mut reloader = host.open();
    serves(&reloader, &[&old]);
    assert_eq!(checks(&mut reloader, RETRY_CHECKS, day(30)), 1);
    serves(&reloader, &[&new]);
}

#[test]
fn extracted_certificates_are_plain_pem_without_keys() {
    let root = ca("root", None);
    let indented = format!("  {}", root.pem.replace('\n', "\r\n  "));
    let with_key = format!("{}{}", root.key, root.pem);
    for file in [root.der.as_slice(), indented.as_bytes(), with_key.as_bytes()] {
        assert_eq!(crate::encoding::extract_certificates(file).unwrap(), root.pem);
    }
}
