//! Current releases of etcd and NATS: Debian's are old, and the changes since then matter to a cell.

use std::path::PathBuf;

use crate::go::{self, Program};

const NATS: Program = Program {
    name: "nats-server",
    module: "github.com/nats-io/nats-server/v2@v2.15.3",
    package: "github.com/nats-io/nats-server/v2",
};

/// A cell's dependencies, in sets of releases that are tested together.
pub(crate) const RELEASES: [(&str, &[Program]); 2] = [
    (
        "etcd 3.6, NATS 2.15",
        &[
            etcd("etcd", "go.etcd.io/etcd/server/v3@v3.6.17", "go.etcd.io/etcd/server/v3"),
            etcd("etcdctl", "go.etcd.io/etcd/etcdctl/v3@v3.6.17", "go.etcd.io/etcd/etcdctl/v3"),
            NATS,
        ],
    ),
    (
        "etcd 3.7",
        &[
            etcd("etcd", "go.etcd.io/etcd/server/v3@v3.7.4", "go.etcd.io/etcd/server/v3"),
            etcd("etcdctl", "go.etcd.io/etcd/etcdctl/v3@v3.7.4", "go.etcd.io/etcd/etcdctl/v3"),
        ],
    ),
];

const fn etcd(name: &'static str, module: &'static str, package: &'static str) -> Program {
    Program { name, module, package }
}

/// Builds the missing programs of a release, and returns their directory.
pub(crate) fn build(release: &str, programs: &[Program]) -> anyhow::Result<PathBuf> {
    go::build(&release.replace([' ', ','], "-"), programs)
}
