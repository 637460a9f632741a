//! TLS from clients and to members.

use std::io::{BufReader, Write};
use std::os::unix::fs::MetadataExt;

use driver::DriverError;
use node_spec::balancer::TlsVersion::{Tls10, Tls11, Tls12, Tls13};
use node_spec::balancer::{
    AlpnProtocol, Ciphers, ClientAuthentication, ClientHeader, Comparison, Hsts, ListenerTls, Member, MemberId,
    MonitorType, PolicyAction, PoolProtocol, PoolTls, RedirectCode, RuleType, TlsOptions, TlsVersion, Trust,
};
use qemu::Process;

use super::http::{policy, rule, url};
use super::lab::{VIP, VIP6, ip, monitor, read_head};
use super::tls_lab::{EC, RSA, TlsLab, assert_has};

const URL: &str = "https://a.test:80/";
/// A part of OpenSSL's report on a failed handshake.
const FAILED: &str = "Cipher is (NONE)";

#[test]
fn sni_and_alpn_select_certificate_and_protocol() {
    let mut site = TlsLab::new();
    let others =
        [site.issue("wild", "*.b.test", EC), site.issue("rsa", "x.b.test", RSA), site.issue("ec", "x.b.test", EC)];
    site.tls(0).certificates.extend(others);
    site.tls(0).hsts = Some(Hsts { max_age_seconds: 60, includes_subdomains: true, is_preloaded: true });
    site.ensure();
    for (arguments, name) in [
        ("-noservername", "first"),
        ("-servername z.y.b.test", "first"),
        ("-servername Y.b.test", "wild"),
        ("-servername x.b.test", "ec"),
        ("-servername x.b.test -tls1_2 -cipher aRSA", "rsa"),
    ] {
        assert_has(&site.handshake(80, arguments), &format!("subject=CN={name},"));
    }
    assert_has(&site.curl(URL), "HTTP/2 200");
    assert_has(&site.run(&format!("curl -q -sik 'https://[{VIP6}]:80/'")), "HTTP/2 200");
    assert_has(&site.curl("http://a.test:80/"), "curl: (");

    site.tls(0).options.alpn = vec![AlpnProtocol::Http11];
    site.spec.pools[0].members.clear();
    site.ensure();
    let response = site.curl(URL);
    assert_has(&response, "HTTP/1.1 503");
    assert_has(&response, "strict-transport-security: max-age=60; includeSubDomains; preload;");
}

/// A listener's options, and the cipher that it selects in TLS 1.0 to 1.3.
struct Handshakes(&'static [TlsVersion], &'static str, [Option<&'static str>; 4]);

#[test]
fn versions_and_ciphers_are_obeyed() {
    const CBC: &str = "ECDHE-ECDSA-AES128-SHA";
    const CHACHA: &str = "TLS_CHACHA20_POLY1305_SHA256";
    const CASES: [Handshakes; 5] = [
        Handshakes(&[Tls11, Tls10], CBC, [Some(CBC), Some(CBC), None, None]),
        Handshakes(
            &[Tls12],
            "HIGH, !AES256 !AESGCM:!AESCCM:!CHACHA20:!ARIA:!CAMELLIA:!SHA256",
            [None, None, Some(CBC), None],
        ),
        Handshakes(&[Tls12, Tls13], CHACHA, [None, None, None, Some(CHACHA)]),
        Handshakes(&[Tls12, Tls13], CBC, [None, None, Some(CBC), Some("TLS_AES_128_GCM_SHA256")]),
        Handshakes(&[Tls13], "HIGH:!TLS_AES_128_GCM_SHA256", [None, None, None, Some("TLS_AES_256_GCM_SHA384")]),
    ];
    let mut site = TlsLab::new();
    // The options must apply to a certificate that SNI selects, too.
    let second = site.issue("second", "b.test", EC);
    site.tls(0).certificates.push(second);
    for Handshakes(versions, ciphers, selected) in CASES {
        let ciphers = Ciphers::new(ciphers).unwrap();
        site.tls(0).options = TlsOptions { versions: versions.to_vec(), ciphers, ..TlsOptions::default() };
        site.ensure();
        for (version, cipher) in ["tls1", "tls1_1", "tls1_2", "tls1_3"].into_iter().zip(selected) {
            let report = site.handshake(80, &format!("-{version} -servername b.test -cipher ALL:@SECLEVEL=0"));
            assert_has(&report, &cipher.map_or_else(|| FAILED.to_owned(), |cipher| format!("Cipher is {cipher}\n")));
        }
    }
}

/// A site whose listener verifies clients: `alice` is valid, `bob` is revoked, and `other` is self-signed.
fn create_verifying_site(authentication: ClientAuthentication) -> TlsLab {
    let mut site = TlsLab::new();
    site.issue("alice", "alice.test", EC);
    site.issue("bob", "bob.test", EC);
    site.create_authority("other");
    site.tls(0).client_trust = Some(site.trust_all_but("bob"));
    site.tls(0).client_authentication = authentication;
    site.tls(0).client_headers = ClientHeader::ALL.iter().copied().collect();
    site
}

#[test]
fn only_valid_client_certificates_are_accepted() {
    let mut site = create_verifying_site(ClientAuthentication::Mandatory);
    let open = ListenerTls::new(site.tls(0).certificates[0]);
    site.add_listener(81, Some(open));
    site.ensure();
    assert_has(&site.curl(&format!("-E alice.pem {URL}")), "HTTP/2 200");
    for certificate in ["", "-E bob.pem", "-E other.pem"] {
        assert_has(&site.curl(&format!("{certificate} {URL}")), "curl: (");
    }
    // A session of the other listener must not replace a certificate, by its id or by its ticket.
    assert_has(&site.handshake(81, "-tls1_2 -no_ticket"), "Session-ID: \n");
    site.handshake(81, "-tls1_2 -sess_out session");
    assert_has(&site.handshake(81, "-tls1_2 -sess_in session"), "Reused,");
    assert_has(&site.handshake(80, "-tls1_2 -sess_in session"), "alert handshake failure");

    site.tls(0).client_trust = Some(site.trust_all_but("alice"));
    site.ensure();
    assert_has(&site.curl(&format!("-E alice.pem {URL}")), "curl: (");
    assert_has(&site.curl(&format!("-E bob.pem {URL}")), "HTTP/2 200");
}

#[test]
fn headers_describe_the_client_and_cannot_be_forged() {
    let mut site = create_verifying_site(ClientAuthentication::Optional);
    site.spec.listeners[0].insert_headers.forwarded_proto = true;
    site.add_listener(81, None);
    site.ensure();
    let response = site.curl(&format!("-E alice.pem {URL}"));
    for header in [
        "forwarded-proto: https",
        "ssl-client-verify: 0",
        "ssl-client-has-cert: 1",
        "ssl-client-dn: /O=Shop/CN=alice",
        "ssl-client-cn: alice",
        "ssl-issuer: /CN=ca",
    ] {
        assert_has(&response, &format!("\nx-{header}\r"));
    }
    assert_eq!(response.matches("\nx-ssl-").count(), ClientHeader::ALL.len());
    assert_has(&site.curl(URL), "x-ssl-client-has-cert: 0");
    assert_has(&site.curl(&format!("-E bob.pem {URL}")), "curl: (");

    let names = ClientHeader::ALL.iter().map(|header| header.name()).chain(["X-Forwarded-Proto", "X_SSL_Client-CN"]);
    let forged = names.map(|name| format!("-H '{name}: forged'")).collect::<Vec<_>>().join(" ");
    for target in [URL, "--http1.1 https://a.test:80/", "http://a.test:81/"] {
        let response = site.curl(&format!("{forged} {forged} {target}"));
        assert!(response.contains("x-member") && !response.contains("forged"), "{response}");
    }
    site.issue("two\nlines", "eve.test", EC);
    assert_has(&site.curl(&format!("-E 'two\nlines.pem' {URL}")), "x-ssl-client-cn: two%0Alines");
}

#[test]
fn rules_examine_the_client_certificate() {
    let mut site = create_verifying_site(ClientAuthentication::Optional);
    let lab = &site.lab;
    // Each with the statuses for alice, and for a client without a certificate.
    let cases = [
        (rule(lab, RuleType::SslConnHasCert, None, Comparison::EqualTo, "True"), [403, 200]),
        (rule(lab, RuleType::SslVerifyResult, None, Comparison::EqualTo, "0"), [403, 403]),
        (rule(lab, RuleType::SslVerifyResult, None, Comparison::EqualTo, "23"), [200, 200]),
        (rule(lab, RuleType::SslDnField, Some("cn"), Comparison::EqualTo, "alice"), [403, 200]),
        (rule(lab, RuleType::SslDnField, Some("O"), Comparison::Regex, "^S.*p$"), [403, 200]),
        (rule(lab, RuleType::SslDnField, Some("O"), Comparison::Contains, "alice"), [200, 200]),
    ];
    for (rule, [with, without]) in cases {
        site.spec.listeners[0].policies = vec![policy(lab, PolicyAction::Reject, vec![rule])];
        site.ensure();
        assert_has(&site.curl(&format!("-E alice.pem {URL}")), &format!("HTTP/2 {with}"));
        assert_has(&site.curl(URL), &format!("HTTP/2 {without}"));
    }
}

#[test]
fn members_are_verified_and_get_a_client_certificate() {
    // The first listener is the member of a second pool, behind port 81.
    let mut site = create_verifying_site(ClientAuthentication::Mandatory);
    let member = MemberId::random(&site.lab.world);
    let mut pool = site.lab.pool(PoolProtocol::Http, &[]);
    pool.members.push(Member::new(member, ip(VIP), 80));
    site.add_listener(81, None);
    site.spec.listeners[1].default_pool = Some(pool.id);
    site.spec.pools.push(pool);
    let valid =
        PoolTls { certificate: Some(site.deliver("alice.pem")), trust: site.tls(0).client_trust, ..PoolTls::default() };
    let other = Trust { authorities: site.deliver("other.pem"), revocations: None };
    let revoked = PoolTls { trust: Some(site.trust_all_but("first")), ..valid.clone() };
    // It bounds the pauses between HAProxy's retries.
    site.spec.listeners[1].timeouts.member_connect_ms = 200;
    for tls in [PoolTls { trust: Some(other), ..valid.clone() }, revoked.clone(), PoolTls::default()] {
        site.spec.pools[1].tls = Some(tls);
        site.ensure();
        assert_has(&site.curl("http://a.test:81/"), "HTTP/1.1 50");
    }
    site.spec.listeners[1].timeouts.member_connect_ms = 30_000;
    site.spec.pools[1].monitor = Some(monitor(MonitorType::Http));
    site.spec.pools[1].tls = Some(revoked);
    site.ensure();
    site.lab.await_failed(&[member]);
    for tls in [valid.clone(), PoolTls { trust: None, ..valid }] {
        site.spec.pools[1].tls = Some(tls);
        site.ensure();
        site.lab.await_failed(&[]);
        assert_has(&site.curl("http://a.test:81/"), "x-ssl-client-cn: alice");
    }
}

#[test]
fn replacing_a_certificate_closes_no_connection() {
    let mut site = TlsLab::new();
    let shared = site.tls(0).clone();
    site.add_listener(81, Some(shared));
    // HAProxy's own redirect has no body.
    let redirect = PolicyAction::RedirectToUrl(url(URL), RedirectCode::default());
    let all = rule(&site.lab, RuleType::Path, None, Comparison::StartsWith, "/");
    site.spec.listeners[0].policies = vec![policy(&site.lab, redirect, vec![all])];
    site.ensure();
    let pids = site.lab.pids();
    let mut client = site.spawn(&format!("openssl s_client -quiet -no_ign_eof -connect {VIP}:80 2> /dev/null"));
    let mut responses = BufReader::new(client.stdout.take().unwrap());
    let mut request = || {
        client.stdin.as_mut().unwrap().write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        assert_has(&read_head(&mut responses).unwrap(), "HTTP/1.1 302");
    };
    request();
    for (name, key) in [("second", RSA), ("third", EC)] {
        site.tls(0).certificates = vec![site.issue(name, "a.test", key)];
        site.ensure();
        for arguments in ["-noservername", "-servername a.test"] {
            assert_has(&site.handshake(80, arguments), &format!("subject=CN={name},"));
        }
        request();
        site.lab.restart();
        site.ensure();
    }
    assert_has(&site.handshake(81, ""), "subject=CN=first,");
    assert_eq!(site.lab.pids(), pids);

    Process::open(pids[0]).unwrap().kill().unwrap();
    client.wait().unwrap();
    site.lab.await_that("HAProxy runs again", || site.handshake(80, "").contains("subject=CN=third,"));

    // This one does not fit into an admin command.
    site.tls(0).certificates = vec![site.issue("large", &["a.test"; 2000].join(",DNS:"), EC)];
    site.ensure();
    assert_has(&site.handshake(80, ""), "subject=CN=large,");
}

#[test]
fn rejected_tls_changes_nothing_and_opens_nothing() {
    let mut site = TlsLab::new();
    let sni = site.issue("sni", "b.test", EC);
    site.tls(0).certificates.push(sni);
    site.add_listener(81, None);
    site.ensure();
    let pids = site.lab.pids();
    site.tls(0).certificates = vec![site.issue("second", "a.test", EC), site.issue("weak", "b.test", "rsa:1024")];
    let error = site.lab.try_ensure(&site.spec).unwrap_err();
    let cause = format!("TLS settings of listener {}", site.spec.listeners[0].id);
    assert!(matches!(error, DriverError::Refused(_)) && error.to_string().contains(&cause), "{error}");
    assert_has(&site.handshake(80, ""), "subject=CN=first,");
    assert_eq!(site.lab.pids(), pids);

    // As after a failover, there is no previous configuration.
    site.lab.remove().unwrap();
    site.ensure();
    assert_has(&site.lab.balancers.health(site.lab.id).unwrap().problem.unwrap(), &cause);
    assert_has(&site.curl(URL), "curl: (7)");
    assert_has(&site.curl("http://a.test:81/"), "HTTP/1.1 200");
    site.lab.remove().unwrap();
    site.spec.pools[0].tls = Some(PoolTls { certificate: Some(site.deliver("weak.pem")), ..PoolTls::default() });
    site.ensure();
    assert_has(&site.curl("http://a.test:81/"), "HTTP/1.1 503");
}

#[test]
fn keys_are_unreadable_to_other_users() {
    let site = TlsLab::new();
    site.ensure();
    let dir = site.lab.config.dir.join("tls");
    assert_eq!(dir.metadata().unwrap().mode() & 0o777, 0o700);
    // The key follows the descriptors of two sockets and of the script.
    let read = format!("grep -c 'BEGIN PRIVATE KEY' /proc/{}/fd/9", site.lab.pids()[0]);
    assert_eq!(site.run(&read), "1\n");
    assert_has(&site.run(&format!("setpriv --reuid 65534 --regid 65534 --clear-groups {read}")), "Permission denied");
    assert_eq!(site.run(&format!("grep -rl PRIVATE {}", site.lab.config.dir_of(site.lab.id).display())), "");
    let files = site.lab.balancers.tls_files();
    files.list().unwrap().into_iter().for_each(|(balancer, file)| files.remove(balancer, file).unwrap());
    assert!(!dir.exists());
}
