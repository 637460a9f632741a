//! The upgrade test with a Debian guest and Ceph. The test is `tests/tests/suites/upgraded_guest.rs`.

use std::path::Path;

use crate::cloud_image::{self, Network};
use crate::test::suites::selection::Tests;
use crate::{packages, paths};

/// Installs Ceph and builds the guest's image, which needs the network.
pub(super) fn prepare() -> anyhow::Result<()> {
    packages::for_pools()?;
    packages::for_cloud_images()?;
    cloud_image::build(&Network::Netplan.image(), Network::Netplan).map(drop)
}

pub(super) fn run(previous_binary: &Path) -> anyhow::Result<()> {
    prepare()?;
    let tests = Tests::select(&["upgraded_guest::"])?.with_variable("MAINSTAY_PREVIOUS", previous_binary);
    // The cached binary is not beside the guest image.
    tests.with_variable("MAINSTAY_TINY", &paths::guest_image()).run()
}
