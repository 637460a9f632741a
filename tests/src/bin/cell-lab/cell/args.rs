//! The arguments of `cargo xtask cell`. xtask includes this file, so that it prints help and usage errors without a build.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};

/// Run a multi-host cell on this machine: control hosts with etcd, NATS and every control role, and nodes.
#[derive(Parser)]
#[command(bin_name = "cargo xtask cell")]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// Create the cell and leave it running: three booted hosts with systemd and the Debian package, set up according
    /// to docs/operator/cluster.md. With --control, --nodes or --driver, create any number of lightweight hosts instead, each a
    /// network namespace.
    Up {
        /// Number of control hosts [default: 3].
        #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
        control: Option<u8>,
        /// Number of nodes [default: 4].
        #[arg(long, value_parser = clap::value_parser!(u8).range(0..=99))]
        nodes: Option<u8>,
        /// Hypervisor driver [default: fake].
        #[arg(long, value_enum)]
        driver: Option<Driver>,
        /// State directory of the hosts; existing contents are replaced.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Create a temporary cell, fail every component under tenant load, and report how long writes were unavailable.
    Storm {
        /// How long to keep killing control processes, one every 2 s.
        #[arg(long, default_value = "5", value_parser = clap::value_parser!(u64).range(1..=45))]
        minutes: u64,
        /// Seed for the choice of processes to kill [default: random].
        #[arg(long)]
        seed: Option<u64>,
        /// State directory of the hosts; existing contents are replaced.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Create a temporary cell, repeatedly lose the host of etcd's leader, and report how long writes and builds stopped
    /// on the other hosts.
    Failover {
        /// Trials of each kind of loss.
        #[arg(long, default_value = "5", value_parser = clap::value_parser!(u8).range(1..))]
        trials: u8,
        /// State directory of the hosts; existing contents are replaced.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Create a temporary cell with one instance per role, kill each and restart it on another host, and report which
    /// API calls were unavailable and for how long.
    Roles {
        /// State directory of the hosts; existing contents are replaced.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Run a command as root on a host that `up` has booted: `cargo xtask cell in c1 mainstay status`.
    In {
        /// The host.
        host: String,
        /// The command [default: a shell].
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
        /// State directory of the hosts.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Stop the cell and remove everything that it created on this machine.
    Down {
        /// State directory of the hosts.
        #[arg(long)]
        dir: PathBuf,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Driver {
    /// Simulated guests.
    Fake,
    /// Real guests.
    Qemu,
}
