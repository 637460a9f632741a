//! `mainstay undo` and the recycle bin, with Terraform, real guests and Ceph. The parts are in `undo/parts`.

use super::part_suite::PartSuite;
use crate::{packages, programs, python};

/// Installs Ceph and the clients.
pub(in crate::test) fn prepare() -> anyhow::Result<()> {
    packages::for_undo()?;
    programs::terraform()?;
    programs::terraform_provider()?;
    python::environment("openstack").map(drop)
}

/// The suite. `MAINSTAY_PARTS` selects parts by name.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let suite = PartSuite { name: "undo", pins: "openstack", overlays: &["/etc"] };
    suite.run(&std::env::var("MAINSTAY_PARTS").unwrap_or_default())
}
