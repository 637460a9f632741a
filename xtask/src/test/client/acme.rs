//! The API with a certificate that `lego` gets from the ACME server `pebble`, and renews under load.
//!
//! The steps are in `acme/steps.py`, so that OpenSSL judges the certificates. They run in namespaces of their own: the only
//! network is loopback, and every process ends with them.

use crate::{packages, python, run};

/// The suite.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    packages::for_acme()?;
    let mut steps = run::command("unshare");
    steps.args(["--map-root-user", "--net", "--mount-proc", "--pid", "--fork", "--kill-child", "python3"]);
    python::add_script(&mut steps, "acme/steps.py").arg(harness::binary::path());
    run::check(&mut steps)
}
