//! Fuzz targets for Mainstay's parsers of untrusted input.
//!
//! A [`Target`] is a plain function: it passes bytes to a parser in this process, and asserts the properties of the result.
//! No target opens a socket. `cargo xtask fuzz` runs them under libFuzzer (`fuzzer.rs`), which saves each failing input in
//! `crashes/TARGET/`. The test of this crate replays those inputs and all seeds, without libFuzzer.
//!
//! Out of scope: third-party parsers, except where one of ours calls them.

mod audit;
mod ciphers;
mod credentials;
mod dns;
mod guest;
mod headers;
mod images;
mod ldap;
mod mapping;
mod oidc;
mod requests;
mod signatures;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use tokio::runtime::Runtime;
use world::World;

/// libFuzzer's own mutation of some bytes.
pub type ByteMutator = fn(&[u8]) -> Vec<u8>;
/// Changes an input within its syntax, as a random number selects; `None`: libFuzzer changes its bytes instead.
pub type Mutator = fn(&[u8], u32, ByteMutator) -> Option<Vec<u8>>;

/// One parser under test.
pub struct Target {
    /// Its name on the command line.
    pub name: &'static str,
    /// The size of the largest input.
    pub bytes_max: usize,
    /// Inputs that the parser accepts.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Returns whether the parser accepted the input, and panics if a property does not hold.
    pub run: fn(&[u8]) -> bool,
    /// For a syntax that most changes of single bytes would break.
    pub mutator: Option<Mutator>,
}

impl Target {
    const fn new(name: &'static str, bytes_max: usize, seeds: fn() -> Vec<Vec<u8>>, run: fn(&[u8]) -> bool) -> Target {
        Target { name, bytes_max, seeds, run, mutator: None }
    }

    /// The directory of its inputs that once failed.
    pub fn crashes(&self) -> PathBuf {
        crashes().join(self.name)
    }
}

/// All targets.
pub const TARGETS: &[Target] = &[
    guest::DHCP,
    guest::DHCPV6,
    guest::SOLICITATION,
    guest::METADATA,
    dns::NODE,
    dns::CELL,
    images::DISK,
    images::ARCHIVE,
    images::LAYER,
    credentials::TOKEN,
    credentials::JOIN_TOKEN,
    credentials::PUBLIC_KEY,
    credentials::CERTIFICATE,
    mapping::RULES,
    oidc::JWT,
    oidc::KEY_SET,
    oidc::LOGIN_COOKIE,
    ldap::NAME,
    ldap::MESSAGE,
    signatures::EC2,
    signatures::EVENT,
    signatures::COMMAND,
    audit::SEGMENT,
    ciphers::LIST,
    headers::FORWARDED,
    headers::RPC,
    headers::GATEWAY,
    requests::REQUEST,
];

fn crashes() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("crashes")
}

/// The runtime of all targets. Its tasks run only during `block_on`.
static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime"));

/// A world without a disk.
fn world() -> World {
    world::os::OsHost::world(RUNTIME.handle().clone(), Path::new("/nonexistent"))
}

/// Seeds from texts.
fn texts<T: Into<String>>(all: impl IntoIterator<Item = T>) -> Vec<Vec<u8>> {
    all.into_iter().map(|text| text.into().into_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(dir: &Path) -> Vec<PathBuf> {
        std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
    }

    #[test]
    fn every_target_accepts_its_seeds() {
        let mut rejected = Vec::new();
        for target in TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{}", target.name);
            for seed in seeds.iter().filter(|seed| seed.len() > target.bytes_max || !(target.run)(seed)) {
                rejected.push(format!("{}: {:.200}", target.name, seed.escape_ascii().to_string()));
            }
        }
        assert!(rejected.is_empty(), "{}", rejected.join("\n"));
    }

    #[test]
    fn every_target_rejects_an_empty_input() {
        for target in TARGETS {
            assert!(!(target.run)(&[]), "{}", target.name);
        }
    }

    #[test]
    fn saved_crashes_no_longer_fail() {
        for dir in files(&crashes()) {
            let target = TARGETS.iter().find(|target| target.crashes() == dir);
            let target = target.unwrap_or_else(|| panic!("{} belongs to no target", dir.display()));
            for file in files(&dir) {
                let input = std::fs::read(&file).unwrap();
                assert!(std::panic::catch_unwind(|| (target.run)(&input)).is_ok(), "{} fails", file.display());
            }
        }
    }
}
