//! A cipher list as in Octavia: OpenSSL's rules for TLS up to 1.2, mixed with the suites of TLS 1.3.
//!
//! OpenSSL configures the two separately, and skips the names that it does not know. Common lists contain such names, so
//! a list is refused only if it selects nothing.
//!
//! Out of scope: evaluating the rules. A node refuses those that cancel each other.

use std::fmt;

use super::text::{SpecError, consists_of};

/// The longest list, as in Octavia.
const LIST_BYTES_MAX: usize = 2048;
/// Octavia's default.
const DEFAULT_LIST: &str = "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256:\
    ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES256-GCM-SHA384:\
    ECDHE-RSA-AES256-GCM-SHA384:ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-CHACHA20-POLY1305:\
    DHE-RSA-AES128-GCM-SHA256:DHE-RSA-AES256-GCM-SHA384:DHE-RSA-CHACHA20-POLY1305";
/// The suites of TLS 1.3 that OpenSSL enables by default, and the others.
const DEFAULT_SUITES: [&str; 3] = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];
const OTHER_SUITES: [&str; 2] = ["TLS_AES_128_CCM_SHA256", "TLS_AES_128_CCM_8_SHA256"];
/// The name of an older cipher is an optional key exchange, followed by an encryption.
const KEY_EXCHANGES: [&str; 4] = ["ECDHE-ECDSA-", "ECDHE-RSA-", "ECDHE-", "DHE-RSA-"];
const ENCRYPTIONS: &str = "AES128-GCM-SHA256 AES256-GCM-SHA384 CHACHA20-POLY1305 AES128-SHA AES128-SHA256 AES256-SHA \
    AES256-SHA256 AES256-SHA384 AES128-CCM AES256-CCM AES128-CCM8 AES256-CCM8 ARIA128-GCM-SHA256 ARIA256-GCM-SHA384 \
    CAMELLIA128-SHA CAMELLIA128-SHA256 CAMELLIA256-SHA CAMELLIA256-SHA256 CAMELLIA256-SHA384";
/// OpenSSL's names for groups that contain such ciphers.
const GROUPS: &str = "ALL DEFAULT HIGH FIPS RSA kRSA aRSA ECDSA aECDSA DH DHE EDH kDHE kEDH ECDH ECDHE EECDH kECDHE \
    kEECDH AES AES128 AES256 AESGCM AESCCM ARIA ARIAGCM CAMELLIA CHACHA20 SHA SHA1 SHA256 SHA384 SSLv3 TLSv1 TLSv1.0 \
    TLSv1.2";

/// The ciphers of a listener or a pool, in the order of preference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ciphers(String);

impl Ciphers {
    /// Validates `text`.
    pub fn new(text: &str) -> Result<Ciphers, SpecError> {
        if !consists_of(text, LIST_BYTES_MAX, "-+!:@=_., ") {
            return Err(SpecError(format!(
                "Invalid characters in cipher string. Use 1 to {LIST_BYTES_MAX} letters, digits or characters of \
                 -+!:@=_. as in `openssl ciphers`"
            )));
        }
        let ciphers = Ciphers(text.to_owned());
        if !ciphers.split().all(is_valid_rule) {
            let advice =
                "The cipher string has an unknown TLS 1.3 suite or @ command. Use the names of `openssl ciphers`";
            return Err(SpecError(advice.to_owned()));
        }
        if !ciphers.split().any(|rule| is_suite(rule) || adds_older_cipher(rule)) {
            let advice = "The cipher string selects no supported cipher. Use the names of `openssl ciphers`";
            return Err(SpecError(advice.to_owned()));
        }
        Ok(ciphers)
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The suites of TLS 1.3. As in Octavia, a list that names none has the default ones.
    pub fn list_suites(&self) -> Vec<&str> {
        let mut suites: Vec<&str> = self.split().filter(|rule| is_suite(rule)).collect();
        if suites.is_empty() {
            suites.extend(DEFAULT_SUITES);
        }
        suites.retain(|suite| self.split().all(|rule| rule.strip_prefix(['!', '-']) != Some(*suite)));
        suites
    }

    /// OpenSSL's rules for the versions before TLS 1.3.
    pub fn list_older_rules(&self) -> Vec<&str> {
        self.split().filter(|rule| !is_suite(strip_operator(rule))).collect()
    }

    /// Whether those rules add a cipher.
    pub fn has_older_cipher(&self) -> bool {
        self.split().any(adds_older_cipher)
    }

    fn split(&self) -> impl Iterator<Item = &str> {
        self.0.split([':', ',', ' ']).filter(|rule| !rule.is_empty())
    }
}

impl Default for Ciphers {
    fn default() -> Ciphers {
        Ciphers(DEFAULT_LIST.to_owned())
    }
}

impl fmt::Display for Ciphers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn strip_operator(rule: &str) -> &str {
    rule.strip_prefix(['!', '-', '+']).unwrap_or(rule)
}

fn is_suite(name: &str) -> bool {
    DEFAULT_SUITES.contains(&name) || OTHER_SUITES.contains(&name)
}

fn is_valid_rule(rule: &str) -> bool {
    let is_level = |command: &str| matches!(command.strip_prefix("SECLEVEL=").map(str::as_bytes), Some([b'0'..=b'5']));
    let name = strip_operator(rule);
    // A misspelt suite would enable the default ones.
    (is_suite(name) || !name.contains('_'))
        && rule.split('@').skip(1).all(|command| command == "STRENGTH" || is_level(command))
}

fn adds_older_cipher(rule: &str) -> bool {
    let is_in = |list: &str, name: &str| list.split(' ').any(|known| known == name);
    // A command needs no separator: `DEFAULT@SECLEVEL=1`.
    let name = rule.split_once('@').map_or(rule, |(name, _)| name);
    let encryption = KEY_EXCHANGES.iter().find_map(|exchange| name.strip_prefix(exchange)).unwrap_or(name);
    is_in(ENCRYPTIONS, encryption) || name.split('+').all(|group| is_in(GROUPS, group))
}
