//! Tenants' cipher lists, whose parts become words of HAProxy's configuration.

use node_spec::balancer::Ciphers;

use crate::{Target, texts};

pub(crate) const LIST: Target = Target::new("cipher-list", 512, seeds, parse);

fn seeds() -> Vec<Vec<u8>> {
    texts([Ciphers::default().as_str(), "EECDH+AESGCM, !MD5:-TLS_AES_128_GCM_SHA256:@STRENGTH", "DEFAULT@SECLEVEL=1"])
}

fn parse(input: &[u8]) -> bool {
    let Ok(ciphers) = Ciphers::new(&String::from_utf8_lossy(input)) else { return false };
    let suites = ciphers.list_suites();
    let rules = ciphers.list_older_rules();
    let is_plain = |c: char| c.is_ascii_graphic() && !"#$'\"\\".contains(c);
    assert!(suites.iter().chain(&rules).all(|word| !word.is_empty() && word.chars().all(is_plain)));
    assert!(suites.iter().all(|suite| suite.starts_with("TLS_")) && !rules.iter().any(|rule| rule.contains("TLS_")));
    assert!(!ciphers.has_older_cipher() || !rules.is_empty());
    true
}
