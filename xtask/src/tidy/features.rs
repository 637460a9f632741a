//! Checks that tests enable no feature that the binary's unoptimised build lacks: the crate, and all that depend on it,
//! would be compiled twice.

use std::collections::BTreeMap;

use crate::build::FEATURE_ROOTS;
use crate::run;

const TREE: [&str; 4] = ["tree", "--locked", "--prefix=none", "--format={p}|{f}"];

pub(super) fn check() -> anyhow::Result<Vec<String>> {
    let roots = FEATURE_ROOTS.map(|name| format!("--package={name}"));
    let shared = run::output(run::cargo(TREE).arg("--edges=normal,no-proc-macro").args(roots))?;
    let tested = run::output(run::cargo(TREE).args(["--edges=normal,dev,no-proc-macro", "--workspace"]))?;
    Ok(compare(&shared, &tested))
}

fn compare(shared: &str, tested: &str) -> Vec<String> {
    let shared = parse_features(shared);
    let mut violations = Vec::new();
    for (package, features) in parse_features(tested) {
        if let Some(fewer) = shared.get(package).filter(|shared| **shared != features) {
            violations.push(format!(
                "{package}: it has the features [{features}] in tests, and otherwise [{fewer}]. Enable the missing \
                 ones in crates/tools/shared-features"
            ));
        }
    }
    violations
}

fn parse_features(tree: &str) -> BTreeMap<&str, &str> {
    tree.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|')).collect()
}

#[cfg(test)]
mod tests {
    use super::compare;

    #[test]
    fn feature_that_only_tests_enable_is_reported() {
        assert!(compare("tokio v1|rt\n", "tokio v1|rt (*)\nproptest v1|std\n").is_empty());
        assert_eq!(compare("tokio v1|rt\n", "tokio v1|rt,test-util\n").len(), 1);
    }
}
