//! The manual's pages on services beside the cell, with the real programs. The parts are in `neighbours/parts`.

use super::part_suite::PartSuite;
use crate::{packages, python};

/// Installs the servers and their clients.
pub(in crate::test) fn prepare() -> anyhow::Result<()> {
    packages::for_neighbours()?;
    python::environment("barbican")?;
    python::environment("neighbours").map(drop)
}

/// The suite. `MAINSTAY_PARTS` selects parts by name.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let overlays = &["/etc", "/usr/local/share", "/var/cache"];
    let suite = PartSuite { name: "neighbours", pins: "neighbours", overlays };
    suite.run(&std::env::var("MAINSTAY_PARTS").unwrap_or_default())
}
