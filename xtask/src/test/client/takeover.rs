//! `mainstay import openstack` against OpenStack's own services, with Ceph. The parts are in `takeover/parts`.
//!
//! Each of Debian's releases is a part with a source of its own. The others share the newest release, without a data plane.

use super::part_suite::PartSuite;
use crate::cloud_image::{self, Network};
use crate::openstack_root::SOURCES;
use crate::{packages, paths, programs, python};

/// The parts for the newest release.
const NEWEST: [&str; 4] = ["shop", "copies", "kills", "unreliable"];

/// Installs the source clouds and their clients, and builds a guest with cloud-init.
pub(in crate::test) fn prepare() -> anyhow::Result<()> {
    packages::for_takeover()?;
    packages::for_cloud_images()?;
    cloud_image::build(&Network::Netplan.image(), Network::Netplan)?;
    SOURCES.iter().try_for_each(|source| source.build())?;
    programs::terraform()?;
    programs::terraform_provider()?;
    python::environment("openstack")?;
    python::environment("takeover").map(drop)
}

/// The suite. `MAINSTAY_PARTS` selects parts by name.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let selection = std::env::var("MAINSTAY_PARTS").unwrap_or_default().replace(',', " ");
    let is_selected = |part: &&str| selection.trim().is_empty() || selection.split_whitespace().any(|it| it == *part);
    let suite = PartSuite { name: "takeover", pins: "takeover", overlays: &["/etc"] };
    for part in SOURCES.iter().map(|source| source.name).filter(is_selected) {
        suite.run_into(&paths::target().join(format!("takeover-{part}")), part)?;
    }
    let others: Vec<&str> = NEWEST.into_iter().filter(is_selected).collect();
    if others.is_empty() { Ok(()) } else { suite.run(&others.join(" ")) }
}
