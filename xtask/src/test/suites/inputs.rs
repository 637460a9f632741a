//! The inputs on which the result of a suite depends, as a fingerprint.
//!
//! They are the binary, the `MAINSTAY_` variables, and the repository's files. Of the tests and documents, only those
//! count that the suite lists, so that a fix in one suite retains the results of the others.

use std::collections::BTreeMap;
use std::path::Path;

use ring::digest::{Context, SHA256, digest};

use super::Suite;
use crate::{paths, run};

/// Prefixes of the files that count only for the suites that list them. Documents are treated alike.
const LISTED_BY_SUITES: &[&str] = &[
    "bench/",
    "docs/",
    "sim/",
    "tests/tests/",
    "xtask/src/integrity",
    "xtask/src/outages",
    "xtask/src/test/client",
    "xtask/src/tidy",
];

/// The state of the working tree and the environment.
pub(super) struct Inputs {
    /// The hash of each file, by path.
    files: BTreeMap<String, String>,
    /// They select seeds, and parts of suites.
    variables: BTreeMap<String, String>,
}

impl Inputs {
    pub(super) fn read() -> anyhow::Result<Inputs> {
        let list = run::output(run::command("git").args(["ls-files", "-z", "-c", "-o", "--exclude-standard"]))?;
        let mut files = BTreeMap::new();
        for name in list.split_terminator('\0') {
            let path = paths::root().join(name);
            // Git lists a deleted file until the deletion is staged.
            if path.is_file() {
                files.insert(name.to_owned(), hash_file(&path)?);
            }
        }
        let variables = std::env::vars_os()
            .map(|(name, value)| (name.display().to_string(), value.display().to_string()))
            .filter(|(name, _)| name.starts_with("MAINSTAY_"))
            .collect();
        Ok(Inputs { files, variables })
    }

    pub(super) fn fingerprint(&self, suite: &Suite, binary_hash: &str) -> String {
        let mut hash = Context::new(&SHA256);
        hash.update(binary_hash.as_bytes());
        let files = self.files.iter().filter(|(path, _)| is_input(suite, path));
        for (name, value) in files.chain(&self.variables) {
            hash.update(format!("\0{name}\0{value}").as_bytes());
        }
        hex::encode(hash.finish())
    }
}

fn is_input(suite: &Suite, path: &str) -> bool {
    let must_be_listed = path.ends_with(".md") || LISTED_BY_SUITES.iter().any(|prefix| path.starts_with(prefix));
    !must_be_listed || suite.files.iter().any(|prefix| path.starts_with(prefix))
}

/// The SHA-256 of a file, in hexadecimal.
pub(super) fn hash_file(path: &Path) -> std::io::Result<String> {
    Ok(hex::encode(digest(&SHA256, &std::fs::read(path)?)))
}

#[cfg(test)]
mod tests {
    use super::super::Tier;
    use super::*;

    #[test]
    fn only_a_suites_inputs_change_its_fingerprint() {
        let suite = Tier::Long.find("pools").unwrap()[0];
        let mut inputs = Inputs { files: BTreeMap::new(), variables: BTreeMap::new() };
        for (path, counts) in [
            ("README.md", false),
            ("tests/tests/suites/nbd.rs", false),
            ("tests/tests/suites/pools/clones.rs", true),
            ("tests/src/ceph.rs", true),
            ("crates/foundation/store/src/lib.rs", true),
            ("Cargo.lock", true),
        ] {
            let before = inputs.fingerprint(suite, "binary");
            inputs.files.insert(path.into(), "edited".into());
            assert_eq!(inputs.fingerprint(suite, "binary") != before, counts, "{path}");
        }
        let before = inputs.fingerprint(suite, "binary");
        assert_ne!(inputs.fingerprint(suite, "another binary"), before);
        inputs.variables.insert("MAINSTAY_PARTS".into(), "layout".into());
        assert_ne!(inputs.fingerprint(suite, "binary"), before);
    }

    #[test]
    fn listed_files_exist_and_cover_all_long_tests() {
        let inputs = Inputs::read().unwrap();
        for suite in Tier::Long.required().iter().chain(Tier::Release.required()) {
            for prefix in suite.files {
                assert!(inputs.files.keys().any(|path| path.starts_with(prefix)), "{}: no {prefix}", suite.name);
            }
        }
        let tests = inputs.files.keys().filter(|path| path.starts_with("tests/tests/suites/"));
        for path in tests.filter(|path| !path.ends_with("/suites/main.rs")) {
            let mut prefixes = Tier::Long.required().iter().flat_map(|suite| suite.files);
            assert!(prefixes.any(|prefix| !prefix.is_empty() && path.starts_with(prefix)), "no suite lists {path}");
        }
    }
}
