//! The pinned releases of the outside programs that suites need and Debian lacks.
//!
//! A program comes from conda-forge if that has a current release, and is otherwise built from its Go module or
//! fetched with Maven. The pins
//! of Python programs are in `xtask/pins`.

use std::path::PathBuf;
use std::process::Command;

use crate::conda::{self, Package};
use crate::go::{self, Program};
use crate::{cache, packages, run};

const TERRAFORM: Package = Package { name: "terraform", version: "1.15.5" };
const TERRAFORM_PROVIDER: Program = Program {
    name: "terraform-provider-openstack",
    module: "github.com/terraform-provider-openstack/terraform-provider-openstack/v3@v3.4.0",
    package: "github.com/terraform-provider-openstack/terraform-provider-openstack/v3",
};

/// It stores each object as a plain file, which the tests inspect.
const S3_SERVER: Program = Program {
    name: "versitygw",
    module: "github.com/versity/versitygw@v1.8.0",
    package: "github.com/versity/versitygw/cmd/versitygw",
};

const ETCD_3_6_AND_NATS: &[Program] = &[
    Program { name: "etcd", module: "go.etcd.io/etcd/server/v3@v3.6.17", package: "go.etcd.io/etcd/server/v3" },
    Program { name: "etcdctl", module: "go.etcd.io/etcd/etcdctl/v3@v3.6.17", package: "go.etcd.io/etcd/etcdctl/v3" },
    Program {
        name: "nats-server",
        module: "github.com/nats-io/nats-server/v2@v2.15.3",
        package: "github.com/nats-io/nats-server/v2",
    },
];
const ETCD_3_7: &[Program] = &[
    Program { name: "etcd", module: "go.etcd.io/etcd/server/v3@v3.7.4", package: "go.etcd.io/etcd/server/v3" },
    Program { name: "etcdctl", module: "go.etcd.io/etcd/etcdctl/v3@v3.7.4", package: "go.etcd.io/etcd/etcdctl/v3" },
    Program { name: "etcdutl", module: "go.etcd.io/etcd/etcdutl/v3@v3.7.4", package: "go.etcd.io/etcd/etcdutl/v3" },
];

const KEYCLOAK: &str = "org.keycloak:keycloak-quarkus-dist:26.7.3:tar.gz";

const KUBERNETES: Package = Package { name: "kubernetes-server", version: "1.34.3" };
const GRPCURL: Package = Package { name: "grpcurl", version: "1.9.3" };
const CSI_SPEC: &str = "github.com/container-storage-interface/spec@v1.11.0";
const CLOUD_PROVIDER_MODULE: &str = "k8s.io/cloud-provider-openstack@v1.34.1";
const CLOUD_PROVIDER: &[Program] = &[
    Program {
        name: "openstack-cloud-controller-manager",
        module: CLOUD_PROVIDER_MODULE,
        package: "k8s.io/cloud-provider-openstack/cmd/openstack-cloud-controller-manager",
    },
    Program {
        name: "cinder-csi-plugin",
        module: CLOUD_PROVIDER_MODULE,
        package: "k8s.io/cloud-provider-openstack/cmd/cinder-csi-plugin",
    },
];

/// Installs Terraform, and returns the program. Without `CHECKPOINT_DISABLE` it would contact its vendor.
pub(crate) fn terraform() -> anyhow::Result<PathBuf> {
    Ok(conda::install(&TERRAFORM)?.join("terraform"))
}

/// Installs Terraform's OpenStack provider, and returns its directory.
pub(crate) fn terraform_provider() -> anyhow::Result<PathBuf> {
    go::build("terraform-provider", &[TERRAFORM_PROVIDER])
}

/// Installs Keycloak, and returns its directory.
pub(crate) fn keycloak() -> anyhow::Result<PathBuf> {
    packages::for_maven()?;
    cache::install("keycloak", KEYCLOAK, &|dir| {
        let download = tempfile::tempdir()?;
        let mut maven = run::command("mvn");
        maven.current_dir(&download).args(["--batch-mode", "--quiet"]);
        maven.args([
            "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy",
            "-Dmdep.stripVersion",
            "-DoutputDirectory=.",
        ]);
        run::check(maven.arg(format!("-Dartifact={KEYCLOAK}")))?;
        std::fs::create_dir(dir)?;
        let archive = download.path().join("keycloak-quarkus-dist.tar.gz");
        run::check(run::command("tar").current_dir(dir).args(["--strip-components=1", "-xf"]).arg(archive))
    })
}

/// Installs an S3 server, and returns its directory for `PATH`.
pub(crate) fn s3_server() -> anyhow::Result<PathBuf> {
    go::build("s3", &[S3_SERVER])
}

/// Installs current releases of etcd and NATS, and returns one directory for `PATH` per set that is tested together.
/// Debian's releases are old, and the changes since then matter to a cell.
pub(crate) fn current_servers() -> anyhow::Result<Vec<PathBuf>> {
    Ok(vec![go::build("etcd-3.6-nats", ETCD_3_6_AND_NATS)?, current_etcd()?])
}

/// Installs the newest release of etcd, and returns its directory for `PATH`.
pub(crate) fn current_etcd() -> anyhow::Result<PathBuf> {
    go::build("etcd-3.7", ETCD_3_7)
}

/// Installs the programs of the tests `networks::kubernetes`, and sets the environment in which `tests` finds them.
pub(crate) fn kubernetes(tests: &mut Command) -> anyhow::Result<()> {
    packages::for_kubernetes()?;
    let mut path = vec![conda::install(&KUBERNETES)?, conda::install(&GRPCURL)?];
    path.push(go::build("cloud-provider-openstack", CLOUD_PROVIDER)?);
    path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    tests.env("PATH", std::env::join_paths(path)?).env("CSI_SPEC", go::download(CSI_SPEC)?);
    Ok(())
}
