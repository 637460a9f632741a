//! `mainstay import openstack` against OpenStack's own services, with Ceph. The parts are in `takeover/parts`.

use super::part_suite::PartSuite;
use crate::cloud_image::{self, Network};
use crate::{packages, programs, python};

/// Installs the source cloud and its clients, and builds a guest with cloud-init.
pub(in crate::test) fn prepare() -> anyhow::Result<()> {
    packages::for_takeover()?;
    packages::for_cloud_images()?;
    cloud_image::build(&Network::Netplan.image(), Network::Netplan)?;
    programs::terraform()?;
    programs::terraform_provider()?;
    python::environment("openstack")?;
    python::environment("takeover").map(drop)
}

/// The suite. `MAINSTAY_PARTS` selects parts by name.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let suite = PartSuite { name: "takeover", pins: "takeover", overlays: &["/etc"] };
    suite.run(&std::env::var("MAINSTAY_PARTS").unwrap_or_default())
}
