//! `cargo xtask advisories`: the checks of the supply chain. They are not in the gate, because a new advisory fails an unchanged
//! commit.

use crate::conda::{self, Package};
use crate::run;

const CARGO_DENY: Package = Package { name: "cargo-deny", version: "0.19.0" };
const ACTIONLINT: Package = Package { name: "actionlint", version: "1.7.12" };

pub(crate) fn check() -> anyhow::Result<()> {
    run::check(&mut run::command(conda::install(&ACTIONLINT)?.join("actionlint")))?;
    let mut deny = run::command(conda::install(&CARGO_DENY)?.join("cargo-deny"));
    run::check(deny.args(["--locked", "check", "advisories", "bans", "sources"]))
}
