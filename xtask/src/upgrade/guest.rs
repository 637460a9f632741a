//! The upgrade test with a Debian guest and Ceph. The test is `tests/tests/suites/upgraded_guest.rs`.

use std::path::Path;

use crate::cloud_image::{self, Network};
use crate::packages;
use crate::test::suites::selection::Tests;

/// Installs Ceph and builds the guest's image, which needs the network.
pub(super) fn prepare() -> anyhow::Result<()> {
    packages::for_pools()?;
    packages::for_cloud_images()?;
    cloud_image::build(&Network::Netplan.image(), Network::Netplan).map(drop)
}

pub(super) fn run(previous_binary: &Path) -> anyhow::Result<()> {
    prepare()?;
    Tests::select(&["upgraded_guest::"])?.with_variable("MAINSTAY_PREVIOUS", previous_binary).run()
}
