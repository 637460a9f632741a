//! The release check: a sample of each area of the long suites, on the unoptimised build and with fixed seeds.
//!
//! All checks together must take less than an hour on two cores.

use super::long::{self, install_python};
use super::selection::Tests;
use super::{Suite, read_seed};
use crate::test::client;
use crate::{build, integrity, outages, packages, programs, python, qemu, run, upgrade};

/// The cases of the sweep: one workflow each of servers, volumes and migration.
const SWEEP_CASES: &str = "boot,attach,resize,undo-purge";

/// The checks, in the order of a first run.
pub(super) const CHECKS: &[Suite] = &[
    Suite {
        name: "terraform",
        description: "a configuration applied, changed, imported and destroyed by Terraform",
        files: &["xtask/src/test/client", "docs/tenant/trial.md"],
        prepare: long::install_terraform,
        run: client::terraform::suite,
    },
    Suite {
        name: "upgrade",
        description: "an upgrade from the previous release, a rollback and the finish, under load",
        files: &[],
        prepare: upgrade::prepare,
        run: upgrade::run_sample,
    },
    Suite {
        name: "storms",
        description: "processes that are killed, paused and starved around real guests",
        files: &["tests/tests/suites/chaos"],
        prepare: || Ok(()),
        run: || Tests::select(&["chaos::storms_around_real_guests"])?.run(),
    },
    Suite {
        name: "combinations",
        description: "a short random walk on fake nodes, and one under QEMU",
        files: &["xtask/src/test/client"],
        prepare: python::check_version,
        run: client::combinations::run_sample,
    },
    Suite {
        name: "consistency",
        description: "each fault once in a cluster of three on etcd, with a history checker",
        files: &["xtask/src/test/client"],
        prepare: python::check_version,
        run: client::consistency::run_sample,
    },
    Suite {
        name: "hosts",
        description: "a multi-host cell that loses each component",
        files: &["tests/tests/suites/rig"],
        prepare: || Ok(()),
        run: || Tests::select(&["rig::"])?.run(),
    },
    Suite {
        name: "clocks",
        description: "real processes whose clocks are wrong by a year",
        files: &["tests/tests/suites/clocks"],
        prepare: || Ok(()),
        run: || Tests::select(&["clocks::wrong_by_a_year"])?.run(),
    },
    Suite {
        name: "slow-cells",
        description: "the disks of real guests, and bad input to every route",
        files: &["tests/tests/cell"],
        prepare: || Ok(()),
        run: || Tests::select_in("cell", &super::SLOW_CELL_TESTS)?.run(),
    },
    Suite {
        name: "guests",
        description: "real guests under node faults and power loss",
        files: &["tests/tests/suites/machines"],
        prepare: || Ok(()),
        run: || Tests::select(&["machines::power_loss::", "machines::node_faults::"])?.run(),
    },
    Suite {
        name: "migration",
        description: "real guests that are migrated and verify their memory and disks",
        files: &["tests/tests/suites/migration"],
        prepare: long::install_for_migrations,
        run: test_migrations,
    },
    Suite {
        name: "networks",
        description: "servers on three hosts with external access, under failures",
        files: &["tests/tests/suites/networks"],
        prepare: || Ok(()),
        run: long::test_networks,
    },
    Suite {
        name: "ceph",
        description: "volumes in a Ceph pool, on hosts that are partitioned and recover",
        files: &["tests/tests/suites/pools"],
        prepare: packages::for_pools,
        run: || Tests::select(&["pools::volumes_in_a_pool"])?.run(),
    },
    Suite {
        name: "buckets",
        description: "images and backups in an S3 bucket",
        files: &["tests/tests/suites/buckets"],
        prepare: || programs::s3_server().map(drop),
        run: long::test_buckets,
    },
    Suite {
        name: "outages",
        description: "a power loss of all packaged hosts, and some other outages",
        files: &["xtask/src/outages", "docs/operator/cluster.md", "docs/operator/recovery.md"],
        prepare: outages::prepare,
        run: || outages::run_sample(read_seed()?),
    },
    Suite {
        name: "integrity",
        description: "real guests that verify their writes under each storage operation and fault",
        files: &["xtask/src/integrity"],
        prepare: packages::for_pools,
        run: || integrity::run_sample(read_seed()?),
    },
    Suite {
        name: "client",
        description: "the unmodified openstack client, and OpenStack's placement service beside ours",
        files: &["xtask/src/test/client"],
        prepare: || install_python(&["openstack", "placement", "policy"]),
        run: client::client,
    },
    Suite {
        name: "console",
        description: "daily tasks in the web console, in a browser",
        files: &["xtask/src/test/client"],
        prepare: long::install_browser,
        run: client::pages::run_sample,
    },
    Suite {
        name: "sso",
        description: "logins through Keycloak in two cells",
        files: &["xtask/src/test/client", "docs/operator/regions.md"],
        prepare: client::sso::prepare,
        run: client::sso::run_sample,
    },
    Suite {
        name: "simulation",
        description: "whole cells under random faults, and the replay of failed boots",
        files: &["sim/"],
        prepare: || Ok(()),
        run: simulate,
    },
    Suite {
        name: "sweep",
        description: "a fault at every boundary between the effects of some workflows",
        files: &["sim/"],
        prepare: || Ok(()),
        run: sweep,
    },
];

fn test_migrations() -> anyhow::Result<()> {
    Tests::select(&["migration::drain::", "migration::storm::"])?.with_programs(qemu::later()?)?.run()
}

fn simulate() -> anyhow::Result<()> {
    run::check(run::command(build::program("sim")?).args(["sim", "--seed", &read_seed()?.to_string()]))?;
    Tests::select_in("simulations", &["replays::boots_with_faults", "samples::"])?.run()
}

fn sweep() -> anyhow::Result<()> {
    let mut sweep = run::command(build::program("sim")?);
    run::check(sweep.args(["sweep", "--script", SWEEP_CASES, "--pairs=4", "--seed", &read_seed()?.to_string()]))
}
