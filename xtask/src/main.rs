//! Developer and set-up commands: `cargo xtask VERB`.
//!
//! Each subcommand is a module; this file only dispatches. `test` never modifies the sources, `fix` does. A developer
//! can run everything that CI runs with the same commands.

mod advisories;
mod bench;
mod bonds;
mod build;
mod cache;
mod cell;
mod chaos;
mod cloud_image;
mod conda;
mod debian_vm;
mod fuzz;
mod go;
mod host_image;
mod integrity;
mod isolation;
mod on_debian;
mod on_hardware;
mod openstack_root;
mod outages;
mod package;
mod packages;
mod paths;
mod programs;
mod proto;
mod python;
mod qemu;
mod released;
mod revision;
mod run;
mod scripts;
mod sim;
mod test;
mod tidy;
mod up;
mod upgrade;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Developer and set-up commands of Mainstay.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Install missing packages, start a cell on this machine and boot a first server in it.
    Up {
        /// The cell's directory [default: $MAINSTAY_HOME, else ~/.mainstay].
        #[arg(long)]
        home: Option<PathBuf>,
    },
    /// Stop the cell: daemons, guests, taps, bridges, namespaces.
    Down {
        /// The cell's directory [default: $MAINSTAY_HOME, else ~/.mainstay].
        #[arg(long)]
        home: Option<PathBuf>,
        /// Also remove the cell's directory and all data in it.
        #[arg(long)]
        purge: bool,
    },
    /// Run the pre-merge checks as CI does: format, tidy, protocols, lints, tests. `--all` adds the long suites.
    Test(test::TestOptions),
    /// Run only the `openstack` client stage of `test`: the unmodified client against whole cells, one with a real
    /// guest.
    Client,
    /// Run a sample of every area of the long suites, with fixed seeds. An interrupted run resumes.
    ReleaseCheck(test::suites::ReleaseOptions),
    /// The process that the suite runner starts for each suite.
    #[command(hide = true)]
    RunSuite { tier: test::suites::Tier, name: String },
    /// Install the prerequisites of suites without running them, for example before going offline.
    Prepare {
        /// The list that has the suites: the long suites, or the release check.
        tier: test::suites::Tier,
        /// The suites. The default is the whole list.
        names: Vec<String>,
    },
    /// Build the unoptimised binary that all other commands share, and print its path.
    Build,
    /// Apply automatic fixes: formatting and machine-fixable lints.
    Fix,
    /// Check only the repository conventions: layering, files, wording, dependencies, documents.
    Tidy,
    /// Check only the Python and TypeScript: format, lints, types, and the console's assets.
    Scripts {
        /// First format them, apply automatic fixes and rebuild the assets.
        #[arg(long)]
        fix: bool,
    },
    /// Regenerate the manual's reference pages in `docs/reference`.
    Docs,
    /// Check or freeze the protocols under `proto/`.
    Proto {
        #[command(subcommand)]
        what: Proto,
    },
    /// Run a whole cell on simulated time: `cargo xtask sim --seed 7`. See `cargo xtask sim --help`.
    #[command(disable_help_flag = true)]
    Sim {
        /// Passed to the simulator unchanged.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Inject faults into every workflow at every boundary between effects, and at every pair of boundaries. See
    /// `--help`.
    #[command(disable_help_flag = true)]
    Sweep {
        /// Passed to the sweep unchanged.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Benchmark cells and their components against bare baselines. `cargo xtask bench --help` lists the benchmarks.
    #[command(disable_help_flag = true)]
    Bench {
        /// Passed to the load generator unchanged. Without `--binary`, the release build is built and measured.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Kill, pause and starve real processes under load, and verify that nothing is lost: `cargo xtask chaos --minutes
    /// 5`.
    #[command(disable_help_flag = true)]
    Chaos {
        /// Passed to the chaos runner unchanged; see `--help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Mix storage operations with faults in QEMU, disks and S3, and verify every write that real guests have synced.
    Integrity(integrity::Options),
    /// Cut the power of packaged hosts, and verify that guests return and that `status` names each outage.
    Outages(outages::Options),
    /// Fuzz the parsers of untrusted input: `cargo xtask fuzz dhcp --minutes 10`.
    Fuzz(fuzz::Options),
    /// Run a multi-host cell on this machine, one network namespace per host: `cargo xtask cell up --control 3 --nodes
    /// 4`.
    #[command(disable_help_flag = true)]
    Cell {
        /// Passed on unchanged; see `--help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Upgrade cells from the previous release and roll them back under load, then finish the upgrade.
    Upgrade(upgrade::Options),
    /// Save a cell home populated by a released binary, as a fixture that later releases must open.
    Released {
        /// The binary of the release.
        binary: PathBuf,
        /// The release's name; the home is saved in `tests/released/RELEASE`.
        release: String,
    },
    /// Build a Debian package.
    Package(package::PackageOptions),
    /// Build what a release publishes: the package, an archive, licences, signed checksums and an apt repository.
    Artefacts(package::artefacts::ArtefactOptions),
    /// Check the dependencies against RustSec's advisories, which are downloaded, and lint the workflows.
    Advisories,
    /// Build the root file system of hosts that boot in namespaces, for tests of packages and units. Takes some minutes
    /// and needs root.
    HostImage {
        /// The release of Debian.
        #[arg(long, value_enum, default_value = "bookworm")]
        release: host_image::Release,
    },
    /// Run a program on Debian's kernel in a virtual machine. The first run takes some minutes and needs root.
    OnDebian {
        /// The program.
        program: PathBuf,
        /// Its arguments.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run a test program on an emulated host with KVM, vhost, an IOMMU, NUMA nodes and an SR-IOV card. Needs root.
    OnHardware {
        /// The host has Debian 12 instead of 13.
        #[arg(long)]
        debian_12: bool,
        /// The program.
        program: PathBuf,
        /// Its arguments.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Build the guest image `tiny`, or a distribution's cloud image.
    GuestImage {
        /// Output file [default: target/guest/tiny.qcow2, debian.qcow2 or debian-networkmanager.qcow2].
        out: Option<PathBuf>,
        /// Build a Debian cloud image with cloud-init instead, from Debian's packages. Takes some minutes and needs
        /// root.
        #[arg(long)]
        cloud: bool,
        /// The network manager in the cloud image.
        #[arg(long, value_enum, default_value = "netplan", requires = "cloud")]
        network: cloud_image::Network,
    },
}

#[derive(Subcommand)]
enum Proto {
    /// Check style, and compatibility with the frozen protocols.
    Check,
    /// Freeze the current protocols. This is the only way to rewrite `proto/frozen.binpb`.
    Freeze,
}

fn main() -> ExitCode {
    match perform(Cli::parse().verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn perform(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Up { home } => up::up(home.as_deref()),
        Verb::Down { home, purge } => up::down(home.as_deref(), purge),
        Verb::Test(wanted) => test::test(&wanted),
        Verb::Client => test::suites::run_long(&["client".to_owned()], true),
        Verb::ReleaseCheck(options) => test::suites::check_release(&options),
        Verb::RunSuite { tier, name } => test::suites::run_child(tier, &name),
        Verb::Prepare { tier, names } => test::suites::prepare(tier, &names),
        Verb::Build => build::mainstay().map(|binary| println!("{}", binary.display())),
        Verb::Fix => test::fix(),
        Verb::Tidy => tidy::tidy(),
        Verb::Scripts { fix } => {
            if fix {
                scripts::fix()?;
            }
            scripts::check_python()?;
            scripts::check_lua()?;
            scripts::check_typescript()
        }
        Verb::Docs => docs(),
        Verb::Proto { what: Proto::Check } => proto::check(),
        Verb::Proto { what: Proto::Freeze } => proto::freeze(),
        Verb::Sim { args } => sim::by_hand("sim", &args),
        Verb::Sweep { args } => sim::by_hand("sweep", &args),
        Verb::Bench { args } => bench::bench(&args),
        Verb::Chaos { args } => chaos::chaos(&args),
        Verb::Integrity(options) => integrity::check(&options),
        Verb::Outages(options) => outages::check(&options),
        Verb::Fuzz(options) => fuzz::fuzz(&options),
        Verb::Cell { args } => cell::cell(&args),
        Verb::Upgrade(options) => upgrade::upgrade(&options),
        Verb::Released { binary, release } => released::released(&binary, &release),
        Verb::HostImage { release } => {
            packages::for_hosts()?;
            host_image::build(release)
        }
        Verb::OnDebian { program, args } => on_debian::run(&program, &args),
        Verb::OnHardware { debian_12, program, args } => on_hardware::run(&program, &args, debian_12),
        Verb::Package(wanted) => package::package(&wanted),
        Verb::Artefacts(options) => package::artefacts::build_artefacts(&options),
        Verb::Advisories => advisories::check(),
        Verb::GuestImage { out, cloud: true, network } => {
            packages::for_cloud_images()?;
            cloud_image::build(&out.unwrap_or_else(|| network.image()), network)
        }
        Verb::GuestImage { out, cloud: false, .. } => {
            let out = out.unwrap_or_else(paths::guest_image);
            guest_image::build(&out, &mut |line| println!("{line}"))
        }
    }
}

fn docs() -> anyhow::Result<()> {
    let program = build::mainstay()?;
    run::check(std::process::Command::new(program).arg("reference").arg(paths::root().join("docs/reference")))
}

/// The names of all subcommands; documents must not mention others.
fn verbs() -> Vec<String> {
    use clap::CommandFactory;
    Cli::command().get_subcommands().map(|verb| verb.get_name().to_owned()).collect()
}
