//! The long suites: those that take minutes or hours, or wait in real time. `docs/internals/testing.md` describes them.
//!
//! An entry named `SUITE/PART` is a part of a suite. It has its own result, so a fix repeats only the parts that it affects.

use super::selection::Tests;
use super::{Suite, read_seed};
use crate::run::prepend_path;
use crate::test::{self, TestOptions, client, count, doctests};
use crate::{
    cloud_image, host_image, integrity, outages, package, packages, programs, python, qemu, run, sim, upgrade,
};

/// The suites of `--all`.
pub(super) const SUITES: &[Suite] = &[
    Suite {
        name: "gate",
        description: "the checks of `cargo xtask test`",
        files: &[""],
        prepare: || Ok(()),
        run: || test::test(&TestOptions::default()),
    },
    Suite {
        name: "slow/documentation",
        description: "rustdoc without a warning, and its examples",
        files: &[""],
        prepare: || Ok(()),
        run: check_documentation,
    },
    Suite {
        name: "slow/slow-cells",
        description: "the disks of real guests, and bad input to every route",
        files: &["tests/tests/cell"],
        prepare: || Ok(()),
        run: || Tests::select_in("cell", &super::SLOW_CELL_TESTS)?.run(),
    },
    Suite {
        name: "slow/patience",
        description: "whole cells and the product's own timeouts, in real time",
        files: &["tests/tests/suites/patience"],
        prepare: || Ok(()),
        run: || Tests::select(&["patience::"])?.run(),
    },
    Suite {
        name: "client",
        description: "the unmodified openstack client, and OpenStack's placement service beside ours",
        files: &["xtask/src/test/client"],
        prepare: || install_python(&["openstack", "placement", "policy"]),
        run: client::client,
    },
    Suite {
        name: "automation/terraform",
        description: "a configuration applied, changed, imported and destroyed by Terraform",
        files: &["xtask/src/test/client", "docs/tenant/trial.md"],
        prepare: install_terraform,
        run: client::terraform::suite,
    },
    Suite {
        name: "automation/flood",
        description: "Terraform and the openstack client on a cell that another project floods",
        files: &["xtask/src/test/client"],
        prepare: install_terraform,
        run: client::flood::suite,
    },
    Suite {
        name: "automation/ansible",
        description: "playbooks of `openstack.cloud`, each run twice",
        files: &["xtask/src/test/client"],
        prepare: || install_python(&["ansible"]),
        run: client::ansible::suite,
    },
    Suite {
        name: "conformance/schemas",
        description: "the compute and volume APIs against OpenStack's schemas, at every microversion",
        files: &["xtask/src/test/client"],
        prepare: || install_python(&["schemas"]),
        run: client::schemas::suite,
    },
    Suite {
        name: "conformance/permissions",
        description: "each role's permissions against the default policies of Nova, Neutron, Cinder and Glance",
        files: &["xtask/src/test/client", "docs/reference/permissions.md"],
        prepare: || install_python(&["schemas"]),
        run: client::schemas::check_permissions,
    },
    Suite {
        name: "conformance/tempest",
        description: "the Tempest tests of the Sovereign Cloud Stack, and of Neutron's and Barbican's plugins",
        files: &["xtask/src/test/client"],
        prepare: || install_python(&["tempest"]),
        run: || ["scs", "neutron", "barbican"].into_iter().try_for_each(client::tempest::run_group),
    },
    Suite {
        name: "conformance/octavia",
        description: "the API tests of Octavia's Tempest plugin, and its TLS scenarios with real guests",
        files: &["xtask/src/test/client"],
        prepare: client::tempest::prepare_octavia,
        run: || ["octavia", "octavia-tls"].into_iter().try_for_each(client::tempest::run_group),
    },
    Suite {
        name: "services/heat",
        description: "a stack that Heat creates, updates and deletes",
        files: &["xtask/src/test/client", "docs/operator/heat.md"],
        prepare: || packages::for_heat().and_then(|()| install_python(&["heat"])),
        run: client::heat::suite,
    },
    Suite {
        name: "services/neighbours",
        description: "services beside the cell: radosgw, Designate and Barbican",
        files: &["xtask/src/test/client", "docs/operator", "docs/tenant/dns.md", "docs/tenant/object-storage.md"],
        prepare: client::neighbours::prepare,
        run: client::neighbours::suite,
    },
    Suite {
        name: "services/acme",
        description: "the API with a certificate that an ACME client gets and renews",
        files: &["xtask/src/test/client"],
        prepare: packages::for_acme,
        run: client::acme::suite,
    },
    Suite {
        name: "services/monitoring",
        description: "each alert in Debian's Prometheus, for its fault in a real cell",
        files: &["tests/tests/suites/monitoring", "docs/operator/troubleshooting.md"],
        prepare: || packages::unpack_prometheus().map(drop),
        run: || Tests::select(&["monitoring::"])?.with_programs(packages::unpack_prometheus()?)?.run(),
    },
    Suite {
        name: "sso",
        description: "company logins of tenants and operators, with Keycloak, OpenLDAP and Samba",
        files: &["xtask/src/test/client", "docs/operator", "docs/tenant/login.md"],
        prepare: client::sso::prepare,
        run: client::sso::suite,
    },
    Suite {
        name: "browsers/pages",
        description: "the web console in a browser: daily tasks, three screen sizes, many servers, a new cluster",
        files: &["xtask/src/test/client", "tests/tests/suites/installed", "tests/tests/cell/guests/installer.S"],
        prepare: || install_browser().and_then(|()| packages::for_undo()).and_then(|()| prepare_installed()),
        run: client::pages::suite,
    },
    Suite {
        name: "browsers/consoles",
        description: "a browser that types into a server",
        files: &["xtask/src/test/client"],
        prepare: install_browser,
        run: client::consoles::suite,
    },
    Suite {
        name: "browsers/horizon",
        description: "every page of OpenStack's dashboard, and typical tasks in it, in a browser",
        files: &["xtask/src/test/client"],
        prepare: || packages::for_browsers().and_then(|()| install_python(&["horizon"])),
        run: client::horizon::suite,
    },
    Suite {
        name: "takeover",
        description: "projects of a real OpenStack on Ceph that are cut over, rolled back and committed",
        files: &["xtask/src/test/client", "docs/operator", "docs/reference/takeover.md"],
        prepare: client::takeover::prepare,
        run: client::takeover::suite,
    },
    Suite {
        name: "nodes/guests",
        description: "real guests under node faults and power loss",
        files: &["tests/tests/suites/machines"],
        prepare: || Ok(()),
        run: test_guests,
    },
    Suite {
        name: "nodes/storms",
        description: "real processes killed, paused and starved under load",
        files: &["tests/tests/suites/chaos"],
        prepare: || Ok(()),
        run: || Tests::select(&["chaos::"])?.run(),
    },
    Suite {
        name: "nodes/distributions",
        description: "Debian cloud images, from their first boot to a login",
        files: &["tests/tests/suites/distributions"],
        prepare: build_cloud_images,
        run: || Tests::select(&["distributions::"])?.run(),
    },
    Suite {
        name: "nodes/import",
        description: "VMs of VMware and Proxmox that become servers on a provider network, as the manual says",
        files: &["tests/tests/suites/import", "docs/tenant/import.md"],
        prepare: prepare_import,
        run: || Tests::select(&["import::"])?.run(),
    },
    Suite {
        name: "migration/installed-qemu",
        description: "server migration and reconfiguration, on hosts that are drained and fenced",
        files: &["tests/tests/suites/migration"],
        prepare: install_for_migrations,
        run: || Tests::select(&["migration::"])?.run(),
    },
    Suite {
        name: "migration/later-qemu",
        description: "the same with a QEMU that transfers memory while the guest runs",
        files: &["tests/tests/suites/migration"],
        prepare: install_for_migrations,
        run: || Tests::select(&["migration::"])?.with_programs(qemu::later()?)?.run(),
    },
    Suite {
        name: "storage/nbd",
        description: "local volumes exported to servers on other hosts, while hosts fail and recover",
        files: &["tests/tests/suites/nbd"],
        prepare: || Ok(()),
        run: || Tests::select(&["nbd::"])?.run(),
    },
    Suite {
        name: "storage/pools",
        description: "volumes in a Ceph pool, on hosts that are partitioned and recover",
        files: &["tests/tests/suites/pools"],
        prepare: packages::for_pools,
        run: || Tests::select(&["pools::"])?.run(),
    },
    Suite {
        name: "storage/buckets",
        description: "images and backups in an S3 bucket",
        files: &["tests/tests/suites/buckets"],
        prepare: || programs::s3_server().map(drop),
        run: test_buckets,
    },
    Suite {
        name: "storage/undo",
        description: "a project with real guests and Ceph that Terraform destroys and one undo restores",
        files: &["xtask/src/test/client"],
        prepare: client::undo::prepare,
        run: client::undo::suite,
    },
    Suite {
        name: "integrity",
        description: "real guests that verify their writes under storage operations and faults",
        files: &["xtask/src/integrity"],
        prepare: integrity::prepare,
        run: || integrity::run_suite(read_seed()?),
    },
    Suite {
        name: "large/large-migration",
        description: "a live migration that sends more than 70 GB",
        files: &["tests/tests/suites/large_migration"],
        prepare: install_for_migrations,
        run: || Tests::select(&["large_migration::"])?.with_programs(qemu::later()?)?.with_option("--nocapture").run(),
    },
    Suite {
        name: "large/large-backup",
        description: "a restore of 10 GiB, and a backup of more than 64 GiB",
        files: &["tests/tests/suites/large_backup"],
        prepare: || Ok(()),
        run: test_large_backups,
    },
    Suite {
        name: "traffic/networks",
        description: "servers on three hosts with external access, under failures",
        files: &["tests/tests/suites/networks"],
        prepare: || Ok(()),
        run: test_networks,
    },
    Suite {
        name: "traffic/https",
        description: "an HTTPS load balancer that Terraform creates, while its certificate and its host are replaced",
        files: &["tests/tests/suites/networks"],
        prepare: || install_terraform().and_then(|()| packages::for_https()),
        run: || Tests::select(&["networks::https::"])?.run(),
    },
    Suite {
        name: "traffic/kubernetes",
        description: "the cloud controller and the CSI plugin of Kubernetes, with real guests",
        files: &["tests/tests/suites/networks"],
        prepare: || select_kubernetes_tests().map(drop),
        run: || select_kubernetes_tests()?.run(),
    },
    Suite {
        name: "traffic/balancer-rate",
        description: "1,500 new connections a second through a load balancer to one member",
        files: &["crates/node/node-net/tests/balancer_rate"],
        prepare: || Ok(()),
        // The tests share their namespaces, and each needs a core.
        run: || Tests::select_in("balancer_rate", &[""])?.with_option("--test-threads=1").run(),
    },
    Suite {
        name: "emulated/kernel",
        description: "networks on Debian's kernel, with its WireGuard and its VLANs",
        files: &[],
        prepare: crate::on_debian::prepare,
        run: || Tests::select_in("kernel", &[""])?.in_vm(&["on-debian"])?.run(),
    },
    Suite {
        name: "emulated/bonds",
        description: "`lan connect` on an emulated host with a bond and VLANs, under each network manager",
        files: &["xtask/src/bonds.sh", "packaging/"],
        prepare: crate::bonds::prepare,
        run: crate::bonds::run_suite,
    },
    Suite {
        name: "emulated/hardware",
        description: "guests under KVM on an emulated host with vhost, an IOMMU and NUMA nodes",
        files: &["tests/tests/suites/hardware"],
        prepare: || crate::on_hardware::prepare().and_then(|()| install_for_migrations()),
        run: test_hardware,
    },
    Suite {
        name: "packages/installed",
        description: "the Debian package on hosts with systemd, as the manual says",
        files: &["tests/tests/suites/installed", "docs/"],
        prepare: prepare_installed,
        run: test_installed,
    },
    Suite {
        name: "packages/disaster",
        description: "a cluster is lost with its bucket's objects, and returns on other hosts",
        files: &["tests/tests/suites/installed", "docs/operator/disaster.md"],
        prepare: || packages::for_undo().and_then(|()| prepare_installed()),
        run: || {
            package::current_for_tests()
                .and_then(|_| Tests::select(&["installed::disaster::"])?.with_option("--show-output").run())
        },
    },
    Suite {
        name: "upgrade",
        description: "rolling upgrades from the previous release and rollbacks, under load",
        files: &["tests/tests/suites/installed", "tests/tests/suites/upgraded_guest", "docs/"],
        prepare: upgrade::prepare_suite,
        run: upgrade::suite,
    },
    Suite {
        name: "outages/fenced",
        description: "packaged hosts that lose power, processes and bridges, as tenants and `status` see it",
        files: &["xtask/src/outages", "docs/operator/cluster.md", "docs/operator/recovery.md"],
        prepare: outages::prepare,
        run: || outages::run_fenced(read_seed()?),
    },
    Suite {
        name: "outages/replicated",
        description: "hosts with replicated storage and no fence devices that are lost, frozen and partitioned",
        files: &["xtask/src/outages", "docs/operator"],
        prepare: outages::prepare,
        run: || outages::run_replicated(read_seed()?),
    },
    Suite {
        name: "cluster/hosts",
        description: "a multi-host cell that loses each component",
        files: &["tests/tests/suites/rig"],
        prepare: || Ok(()),
        run: || Tests::select(&["rig::"])?.run(),
    },
    Suite {
        name: "cluster/servers",
        description: "the store, the bus and a multi-host cell on current releases of etcd and NATS",
        files: &["tests/tests/suites/rig"],
        prepare: || programs::current_servers().map(drop),
        run: test_current_servers,
    },
    Suite {
        name: "cluster/clocks",
        description: "real processes whose clocks are wrong by minutes to a year, and long shutdowns",
        files: &["tests/tests/suites/clocks"],
        prepare: || Ok(()),
        run: || Tests::select(&["clocks::"])?.run(),
    },
    Suite {
        name: "consistency",
        description: "100 faults in a cluster of three on each of two etcd releases, with a history checker",
        files: &["xtask/src/test/client"],
        prepare: client::consistency::prepare,
        run: client::consistency::suite,
    },
    Suite {
        name: "combinations",
        description: "random walks through resources, states and undos, on fake nodes and under QEMU",
        files: &["xtask/src/test/client"],
        prepare: client::combinations::prepare,
        run: client::combinations::suite,
    },
    Suite {
        name: "simulator/simulation",
        description: "randomised whole cells on simulated time",
        files: &["sim/"],
        prepare: || Ok(()),
        run: test_simulation,
    },
    Suite {
        name: "simulator/planted",
        description: "deliberately planted bugs, which must be found",
        files: &["sim/"],
        prepare: || Ok(()),
        run: || run_simulations(&["planted::"]),
    },
    Suite {
        name: "sweep",
        description: "fault injection into every workflow at every boundary between effects",
        files: &["sim/"],
        prepare: || Ok(()),
        run: sim::sweep,
    },
];

/// The suites that need a program which is in no package registry. They run only by name.
pub(super) const OPTIONAL: &[Suite] = &[Suite {
    name: "prometheus",
    description: "the Prometheus exporter for OpenStack clouds (not in --all)",
    files: &["xtask/src/test/client"],
    prepare: || Ok(()),
    run: client::prometheus::suite,
}];

pub(super) fn install_python(environments: &[&str]) -> anyhow::Result<()> {
    environments.iter().try_for_each(|name| python::environment(name).map(drop))
}

pub(super) fn install_for_migrations() -> anyhow::Result<()> {
    packages::for_migrations()?;
    // The cloud kernel of `tiny` lacks the drivers of emulated disk controllers.
    let generic = crate::paths::guest_image().with_file_name("generic.qcow2");
    guest_image::build_generic(&generic, &mut |line| println!("{line}"))?;
    packages::unpack_boot_loaders()?;
    qemu::later().map(drop)
}

pub(super) fn install_terraform() -> anyhow::Result<()> {
    programs::terraform()?;
    programs::terraform_provider()?;
    install_python(&["openstack"])
}

pub(super) fn install_browser() -> anyhow::Result<()> {
    packages::for_browsers()?;
    crate::scripts::install_node_modules()?;
    install_python(&["openstack", "browser"])
}

fn build_cloud_images() -> anyhow::Result<()> {
    packages::for_cloud_images()?;
    for network in [cloud_image::Network::Netplan, cloud_image::Network::NetworkManager] {
        cloud_image::build(&network.image(), network)?;
    }
    Ok(())
}

fn prepare_import() -> anyhow::Result<()> {
    packages::for_imports()?;
    install_python(&["openstack"])?;
    cloud_image::conventional::build()
}

fn prepare_installed() -> anyhow::Result<()> {
    install_terraform()?;
    install_python(&["ansible"])?;
    packages::for_hosts()?;
    host_image::build(host_image::Release::Bookworm)?;
    host_image::build(host_image::Release::BookwormNode)?;
    host_image::build(host_image::Release::Trixie)
}

fn check_documentation() -> anyhow::Result<()> {
    let mut pages = run::cargo(["doc", "--workspace", "--no-deps", "--locked", "--keep-going"]);
    run::check(pages.env("RUSTDOCFLAGS", "-D warnings"))?;
    let crates = doctests::crates()?;
    if crates.is_empty() {
        return Ok(());
    }
    let mut examples = run::cargo(["test", "--doc", "--locked"]);
    for name in crates.iter().map(String::as_str).chain(crate::build::FEATURE_ROOTS) {
        examples.args(["--package", name]);
    }
    count::libtest(&mut examples).map(drop)
}

fn test_guests() -> anyhow::Result<()> {
    let cells = Tests::select(&["machines::"])?.run();
    let driver = Tests::select_in("real_guest", &[""])?.run();
    cells.and(driver)
}

fn test_installed() -> anyhow::Result<()> {
    package::artefacts::build_test_repositories(&package::current_for_tests()?)?;
    // The upgrade test needs the previous release, and is part of the suite `upgrade`.
    Tests::select(&["installed::"])?
        .except("installed::upgrade::")
        .except("installed::disaster::")
        .except("installed::console::")
        .except("installed::adoption::upgrade::")
        .with_option("--show-output")
        .run()
}

pub(super) fn test_networks() -> anyhow::Result<()> {
    Tests::select(&["networks::"])?.except("networks::kubernetes::").except("networks::https::").run()
}

fn select_kubernetes_tests() -> anyhow::Result<Tests> {
    let mut tests = Tests::select(&["networks::kubernetes::"])?;
    programs::kubernetes(&mut tests.command)?;
    Ok(tests)
}

fn test_large_backups() -> anyhow::Result<()> {
    // The tests share the disk space.
    Tests::select(&["large_backup::"])?.with_option("--test-threads=1").with_option("--show-output").run()
}

pub(super) fn test_buckets() -> anyhow::Result<()> {
    Tests::select(&["buckets::"])?.with_programs(programs::s3_server()?)?.run()
}

fn test_hardware() -> anyhow::Result<()> {
    let on_debian_13 = Tests::select(&["hardware::"])?.except("hardware::debian_12::").in_vm(&["on-hardware"])?;
    let on_debian_12 = Tests::select(&["hardware::debian_12::"])?.in_vm(&["on-hardware", "--debian-12"])?;
    // The tests share the host's devices.
    on_debian_13.with_option("--test-threads=1").run()?;
    on_debian_12.with_option("--test-threads=1").run()
}

/// The gate uses Debian's releases of etcd and NATS.
fn test_current_servers() -> anyhow::Result<()> {
    for dir in programs::current_servers()? {
        println!("with the programs in {}", dir.display());
        let mut crates = run::command(std::env::current_exe()?);
        prepend_path(&mut crates, dir.clone())?;
        run::check(crates.args(["test", "--package=store-etcd", "--package=bus"]))?;
        Tests::select(&["rig::"])?.with_programs(dir)?.run()?;
    }
    Ok(())
}

fn test_simulation() -> anyhow::Result<()> {
    run_simulations(&["storms::", "replays::", "samples::", "years::"])?;
    sim::run_seeds()
}

/// Runs tests of the simulator, optimised because they compute for minutes.
fn run_simulations(modules: &[&str]) -> anyhow::Result<()> {
    let mut cargo = run::cargo(["test", "--workspace", "--profile", sim::PROFILE, "--locked", "--test=simulations"]);
    count::libtest(cargo.args(["--", "--nocapture"]).args(modules)).map(drop)
}
