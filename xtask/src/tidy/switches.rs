//! Checks that the product has no planted bugs: no dependency of the binary may enable their feature.

use anyhow::Context;

use crate::run;

/// The crate of planted bugs, and the line of `cargo tree` that shows their feature as enabled.
const PLANTED: &str = "planted";
const SWITCHED: &str = "planted feature \"switches\"";

pub(super) fn check() -> anyhow::Result<Vec<String>> {
    let args = ["tree", "--locked", "-e", "normal,build,features", "-p", "mainstay", "-i", PLANTED];
    let tree = run::output(&mut run::cargo(args)).context("cargo cannot list the binary's features")?;
    Ok(violations(&tree))
}

fn violations(tree: &str) -> Vec<String> {
    let switched = tree.contains(SWITCHED);
    let violation = "mainstay: a dependency enables planted bugs; only the simulator may";
    switched.then(|| violation.to_owned()).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::violations;

    #[test]
    fn a_product_with_switches_is_noticed() {
        assert!(violations("planted v0.1.0\n└── planted feature \"default\"\n").is_empty());
        assert_eq!(violations("planted v0.1.0\n├── planted feature \"switches\"\n│   └── store v0.1.0\n").len(), 1);
    }
}
