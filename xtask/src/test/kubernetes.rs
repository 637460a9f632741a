//! Provides Kubernetes' programs to the test in `tests/tests/suites/networks/kubernetes.rs`.

use std::path::PathBuf;

use anyhow::Context;
use serde_json::Value;

use super::{built, count};
use crate::{go, packages, paths, run};

const PROVIDER: &str = "k8s.io/cloud-provider-openstack@v1.34.1";
const PROGRAMS: [go::Program; 2] = [
    go::Program {
        name: "openstack-cloud-controller-manager",
        module: PROVIDER,
        package: "k8s.io/cloud-provider-openstack/cmd/openstack-cloud-controller-manager",
    },
    go::Program {
        name: "cinder-csi-plugin",
        module: PROVIDER,
        package: "k8s.io/cloud-provider-openstack/cmd/cinder-csi-plugin",
    },
];
const CSI_SPEC: &str = "github.com/container-storage-interface/spec@v1.11.0";
const CONDA_PACKAGES: [&str; 2] = ["kubernetes-server=1.34", "grpcurl"];

/// The suite.
pub(super) fn suite() -> anyhow::Result<()> {
    packages::for_kubernetes()?;
    let own = std::env::var_os("PATH").unwrap_or_default();
    let dirs = [go::build("kubernetes", &PROGRAMS)?, conda_programs()?];
    let path = std::env::join_paths(dirs.into_iter().chain(std::env::split_paths(&own)))?;
    let module = run::output(run::command("go").args(["mod", "download", "-json", CSI_SPEC]))?;
    let module: Value = serde_json::from_str(&module)?;
    super::build()?;
    let mut command = built();
    command.env("PATH", path).env("CSI_SPEC", module["Dir"].as_str().context("Go has downloaded no module")?);
    count::libtest(command.args(["test", "--workspace", "--locked", "--test", "networks", "--", "kubernetes::"]))
        .map(drop)
}

/// Installs `kube-apiserver` and `grpcurl` from conda-forge, and returns their directory.
fn conda_programs() -> anyhow::Result<PathBuf> {
    let prefix = paths::target().join("servers/kubernetes-conda");
    let programs = prefix.join("bin");
    if !["kube-apiserver", "grpcurl"].iter().all(|name| programs.join(name).exists()) {
        let mut create = run::command("micromamba");
        create.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]).arg(&prefix);
        run::check(create.args(CONDA_PACKAGES)).context("the suite needs micromamba")?;
    }
    Ok(programs)
}
