//! Round trips and validation of balancer specs.

use proto::agent::v1 as message;
use world::ids::uuid::Uuid;

use super::*;

fn spec() -> BalancerSpec {
    let uuid = Uuid::from_u128;
    let mut member = Member::new(MemberId::from_uuid(uuid(1)), "10.0.0.5".parse().unwrap(), 8080);
    (member.monitor_address, member.monitor_port) = (Some("fd00::5".parse().unwrap()), Some(81));
    let mut pool = Pool::new(PoolId::from_uuid(uuid(2)), PoolProtocol::ProxyV2, vec![member]);
    pool.persistence = Some(Persistence::AppCookie(CookieName::new("express:sess").unwrap()));
    let http = HttpCheck { domain_name: Some(DomainName::new("example.com").unwrap()), ..HttpCheck::default() };
    let kind = MonitorType::Https;
    pool.monitor =
        Some(Monitor { kind, delay_seconds: 5, timeout_seconds: 3, max_retries: 1, max_retries_down: 2, http });
    let rule = L7Rule {
        id: RuleId::from_uuid(uuid(3)),
        kind: RuleType::Header,
        key: Some(Token::new("X-Test").unwrap()),
        comparison: Comparison::Regex,
        value: Pattern::new("^a b$").unwrap(),
        is_inverted: true,
    };
    let url = RedirectUrl::new("https://example.com/a%20b").unwrap();
    let action = PolicyAction::RedirectPrefix(url, RedirectCode::new(308).unwrap());
    let mut listener = Listener::new(ListenerId::from_uuid(uuid(4)), ListenerProtocol::Http, 80, Some(pool.id));
    listener.policies = vec![Policy { id: PolicyId::from_uuid(uuid(5)), action, rules: vec![rule] }];
    (listener.connection_limit, listener.allowed_cidrs) = (Some(7), vec!["10.0.0.0/8".parse().unwrap()]);
    let vips = vec!["10.0.0.2".parse().unwrap()];
    BalancerSpec { id: BalancerId::from_uuid(uuid(6)), vips, listeners: vec![listener], pools: vec![pool] }
}

#[test]
fn spec_survives_a_round_trip() {
    assert_eq!(BalancerSpec::try_from(message::BalancerSpec::from(&spec())), Ok(spec()));
}

#[test]
fn decoding_validates_text() {
    let mut encoded = message::BalancerSpec::from(&spec());
    encoded.listeners[0].policies[0].rules[0].value = "a\nbind :22".into();
    assert!(BalancerSpec::try_from(encoded).is_err());
}

#[test]
fn text_outside_its_grammar_is_refused() {
    for text in ["", "a b", "a\n", "a)", "a,b", "é"] {
        assert!(Token::new(text).is_err(), "{text:?}");
    }
    for text in ["", "a", "/a b", "/a\r\nHost: b", "/\t", "/\0", "/\u{85}"] {
        assert!(UrlPath::new(text).is_err(), "{text:?}");
    }
    for text in ["", "a b", "a\n", "a,b", "a;b", "a\\", "a\0"] {
        assert!(CookieName::new(text).is_err(), "{text:?}");
    }
    for text in ["example.com", "ftp://example.com", "http://", "http:///a", "http://a/\r\n"] {
        assert!(RedirectUrl::new(text).is_err(), "{text:?}");
    }
    for text in ["", "20", "+20", "200,", "204-200", "200|201", "099"] {
        assert!(ExpectedCodes::new(text).is_err(), "{text:?}");
    }
    assert!(DomainName::new("a..b").is_err() && Pattern::new(&"a".repeat(256)).is_err());
    assert_eq!(ExpectedCodes::new("200, 300-304").unwrap().ranges(), [200..=200, 300..=304]);
}

#[test]
fn unservable_combinations_are_refused() {
    let error = |change: fn(&mut BalancerSpec)| {
        let mut spec = spec();
        change(&mut spec);
        spec.validate().unwrap_err().to_string()
    };
    assert_eq!(spec().validate(), Ok(()));
    assert!(error(|spec| spec.pools.clear()).contains("not a pool of this load balancer"));
    assert!(error(|spec| spec.pools[0].protocol = PoolProtocol::Tcp).contains("cannot use a pool of protocol TCP"));
    assert!(error(|spec| spec.listeners[0].protocol = ListenerProtocol::Tcp).contains("L7 policies"));
    assert!(error(|spec| spec.listeners[0].policies[0].rules[0].key = None).contains("needs a key"));
    assert!(error(|spec| spec.pools[0].members[0].address = [127, 0, 0, 1].into()).contains("loopback"));
}

fn tls_spec() -> BalancerSpec {
    let file = |number| TlsFileId::from_uuid(Uuid::from_u128(number));
    let trust = Some(Trust { authorities: file(7), revocations: Some(file(8)) });
    let mut spec = spec();
    spec.listeners[0].protocol = ListenerProtocol::TerminatedHttps;
    spec.listeners[0].tls = Some(ListenerTls {
        client_authentication: ClientAuthentication::Optional,
        client_trust: trust,
        client_headers: [ClientHeader::Cn].into(),
        hsts: Some(Hsts { max_age_seconds: 1, includes_subdomains: true, is_preloaded: false }),
        ..ListenerTls::new(file(9))
    });
    spec.pools[0].tls = Some(PoolTls { certificate: Some(file(10)), trust, options: TlsOptions::default() });
    spec
}

#[test]
fn tls_survives_a_round_trip_and_cannot_be_ignored() {
    assert_eq!(tls_spec().validate(), Ok(()));
    assert_eq!(tls_spec().list_tls_files().len(), 4);
    let mut encoded = message::BalancerSpec::from(&tls_spec());
    assert_eq!(BalancerSpec::try_from(encoded.clone()), Ok(tls_spec()));
    encoded.listeners[0].tls = None;
    assert!(BalancerSpec::try_from(encoded.clone()).unwrap().validate().is_err());
    encoded.pools[0].tls = None;
    assert!(BalancerSpec::try_from(encoded).is_err());
}

#[test]
fn tls_options_that_cannot_be_obeyed_are_refused() {
    for text in ["HIGH:!aNULL:!MD5", "EECDH+AESGCM", "DEFAULT@SECLEVEL=1", "AES128-SHA, DES-CBC3-SHA"] {
        assert!(Ciphers::new(text).is_ok(), "{text:?}");
    }
    for text in ["", "RC4-MD5", "!HIGH", "high", "HIGH:TLS_AES_128", "HIGH:@SECLEVEL=9", "HIGH\n", "HIGH#", "HIGH:$A"] {
        assert!(Ciphers::new(text).is_err(), "{text:?}");
    }
    let error = |versions: &[TlsVersion]| {
        let ciphers = Ciphers::new("TLS_AES_128_GCM_SHA256").unwrap();
        TlsOptions { versions: versions.to_vec(), ciphers, ..TlsOptions::default() }.validate().unwrap_err().to_string()
    };
    assert!(error(&[]).contains("is empty"));
    assert!(error(&[TlsVersion::Ssl3]).contains("SSLv3 is not supported"));
    assert!(error(&[TlsVersion::Tls13, TlsVersion::Tls11]).contains("Add TLSv1.2"));
    assert!(error(&[TlsVersion::Tls12]).contains("None of the ciphers"));
}
