//! Developer and set-up commands: `cargo xtask VERB`.
//!
//! Each verb is a module; this file only chooses. `test` never writes into the sources, `fix` does. What CI runs, a
//! developer can run with the same words.

mod bench;
mod cell;
mod chaos;
mod cloud_image;
mod go;
mod host_image;
mod house;
mod on_debian;
mod package;
mod packages;
mod proto;
mod python;
mod qemu;
mod released;
mod run;
mod servers;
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
    /// Install what is missing, start a cell on this machine and boot a first server in it.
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
        /// Remove the cell's directory too, with everything that was stored in it.
        #[arg(long)]
        purge: bool,
    },
    /// The gate that every change passes, as CI runs it: format, tidy, protocols, lints, tests. `--all`: the long suites too.
    Test(test::Wanted),
    /// The unmodified `openstack` client against whole cells, one of them with a real guest: that stage of `test` alone.
    Client,
    /// Repair by machine what can be: format, and the lints that know their own cure.
    Fix,
    /// The house rules alone: floors, files, words, dependencies, documents.
    Tidy,
    /// Make the manual's reference pages again, in `docs/reference`.
    Docs,
    /// The protocols under `proto/`.
    Proto {
        #[command(subcommand)]
        what: Proto,
    },
    /// Run a whole cell on simulated time: `cargo xtask sim --seed 7`; `cargo xtask sim --help` says more.
    #[command(disable_help_flag = true)]
    Sim {
        /// Handed to the simulator as they are.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Harm every workflow at every boundary between effects, and at every pair of them; `--help` says more.
    #[command(disable_help_flag = true)]
    Sweep {
        /// Handed to the sweep as they are.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Measure cells and their parts beside bare peers; `cargo xtask bench --help` says which figures there are.
    #[command(disable_help_flag = true)]
    Bench {
        /// Handed to the load generator as they are; without `--binary` the release build is made and measured.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Kill, stop and starve real processes under load, and see that nothing is lost: `cargo xtask chaos --minutes 5`.
    #[command(disable_help_flag = true)]
    Chaos {
        /// Handed to the storm as they are; `--help` says which there are.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// A cell of many hosts on this machine, each a network namespace: `cargo xtask cell up --control 3 --nodes 4`.
    #[command(disable_help_flag = true)]
    Cell {
        /// Handed on as they are; `--help` says which there are.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Upgrade cells from the previous release and roll them back under load, then finish the upgrade.
    Upgrade(upgrade::Options),
    /// Keep the home of a cell that a released binary fills, for the test that later ones open it whole.
    Released {
        /// The binary of the release.
        binary: PathBuf,
        /// Its name: the home is kept in `tests/released/RELEASE`.
        release: String,
    },
    /// Make a Debian package.
    Package(package::Wanted),
    /// Build the root file system of hosts that boot in namespaces, for tests of packages and units. Takes some minutes, and root.
    HostImage {
        /// The release of Debian.
        #[arg(long, value_enum, default_value = "bookworm")]
        release: host_image::Release,
    },
    /// Run a program on Debian's kernel, in a machine of its own. The first time it takes some minutes, and root.
    OnDebian {
        /// The program.
        program: PathBuf,
        /// Its arguments.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Build the guest image `tiny`, or a distribution's.
    GuestImage {
        /// Where to put it [default: target/guest/tiny.qcow2, debian.qcow2 or debian-networkmanager.qcow2].
        out: Option<PathBuf>,
        /// Build a Debian cloud image with cloud-init instead, from Debian's packages. Takes some minutes, and root.
        #[arg(long)]
        cloud: bool,
        /// What sets the network up in the cloud image.
        #[arg(long, value_enum, default_value = "netplan", requires = "cloud")]
        network: cloud_image::Network,
    },
}

#[derive(Subcommand)]
enum Proto {
    /// Check style, and that nothing frozen changed its meaning.
    Check,
    /// Promise what the protocols say now: the only way to rewrite `proto/frozen.binpb`.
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
        Verb::Client => test::client(),
        Verb::Fix => test::fix(),
        Verb::Tidy => tidy::tidy(),
        Verb::Docs => docs(),
        Verb::Proto { what: Proto::Check } => proto::check(),
        Verb::Proto { what: Proto::Freeze } => proto::freeze(),
        Verb::Sim { args } => sim::by_hand("sim", &args),
        Verb::Sweep { args } => sim::by_hand("sweep", &args),
        Verb::Bench { args } => bench::bench(&args),
        Verb::Chaos { args } => chaos::chaos(&args),
        Verb::Cell { args } => cell::cell(&args),
        Verb::Upgrade(options) => upgrade::upgrade(&options),
        Verb::Released { binary, release } => released::released(&binary, &release),
        Verb::HostImage { release } => {
            packages::for_hosts()?;
            host_image::build(release)
        }
        Verb::OnDebian { program, args } => on_debian::run(&program, &args),
        Verb::Package(wanted) => package::package(&wanted),
        Verb::GuestImage { out, cloud: true, network } => {
            packages::for_cloud_images()?;
            cloud_image::build(&out.unwrap_or_else(|| network.image()), network)
        }
        Verb::GuestImage { out, cloud: false, .. } => {
            let out = out.unwrap_or_else(house::guest_image);
            guest_image::build(&out, &mut |line| println!("{line}"))
        }
    }
}

fn docs() -> anyhow::Result<()> {
    run::check(&mut run::cargo(["build", "--locked", "-p", "mainstay"]))?;
    let program = house::target().join("debug/mainstay");
    run::check(std::process::Command::new(program).arg("reference").arg(house::root().join("docs/reference")))
}

/// The names of all verbs: documents may name no other.
fn verbs() -> Vec<String> {
    use clap::CommandFactory;
    Cli::command().get_subcommands().map(|verb| verb.get_name().to_owned()).collect()
}
