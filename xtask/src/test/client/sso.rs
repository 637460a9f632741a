//! Company logins against Keycloak, OpenLDAP and Samba's domain controller. The parts are in `sso/parts`.

use super::horizon;
use super::part_suite::PartSuite;
use crate::{packages, programs, python};

/// Installs the servers and the clients below `target/tools`, where the parts find them.
pub(in crate::test) fn prepare() -> anyhow::Result<()> {
    packages::for_browsers()?;
    packages::for_directories()?;
    programs::keycloak()?;
    programs::terraform()?;
    programs::terraform_provider()?;
    for name in ["browser", "keystone-tempest", "openstack"] {
        python::environment(name)?;
    }
    horizon::collect_static_files(&python::environment("horizon")?).map(drop)
}

/// The suite. `MAINSTAY_PARTS` selects parts by name.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    run_parts(&std::env::var("MAINSTAY_PARTS").unwrap_or_default())
}

/// The sample of the release check.
pub(in crate::test) fn run_sample() -> anyhow::Result<()> {
    run_parts("regions")
}

fn run_parts(selection: &str) -> anyhow::Result<()> {
    PartSuite { name: "sso", pins: "browser", overlays: &[] }.run(selection)
}
