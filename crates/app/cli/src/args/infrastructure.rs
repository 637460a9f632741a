//! Arguments for a cell's infrastructure: its store, etcd and NATS.

use std::ffi::OsString;
use std::net::{AddrParseError, Ipv6Addr};
use std::path::PathBuf;

use clap::Subcommand;
use daemon::home::{INSTALLED, StoredAt};

use crate::store_location::StoreLocation;

#[derive(Debug, clap::Args)]
pub struct StoreArgs {
    #[command(flatten)]
    pub output: super::OutputArgs,
    #[command(subcommand)]
    pub command: StoreCommand,
}

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Copy a stopped cell to another store. The old one is marked as abandoned and will not start. If interrupted, run it
    /// again.
    Copy {
        /// The current store: embedded:HOME or etcd:URL,…
        #[arg(long)]
        from: StoreLocation,
        /// The new store. A home that does not exist is created with the cell's keys.
        #[arg(long)]
        to: StoreLocation,
    },
}

#[derive(Debug, clap::Args)]
pub struct Quorum {
    #[command(subcommand)]
    pub command: QuorumCommand,
}

#[derive(Debug, Subcommand)]
pub enum QuorumCommand {
    /// Show the members of etcd. Needs no running control process, and fails without a quorum.
    Status {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        #[command(flatten)]
        format: super::OutputArgs,
    },
    /// Defragment the members one at a time, the leader last, and clear the alarm NOSPACE.
    Defrag {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        /// Only members whose file is mostly free pages, and only without an alarm. A timer runs this.
        #[arg(long)]
        if_worthwhile: bool,
        #[command(flatten)]
        format: super::OutputArgs,
    },
    /// Compare the members' data, and name a corrupt member.
    Check {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        /// Clear the alarm CORRUPT if the data is equal.
        #[arg(long)]
        disarm: bool,
        #[command(flatten)]
        format: super::OutputArgs,
    },
    /// Replace this host's member, if its data is lost or corrupt. The old data is set aside. Needs root.
    Rejoin {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        #[command(flatten)]
        format: super::OutputArgs,
    },
    /// Create the certificates of an etcd member: authority.crt, member.crt and member.key. Runs on a control host.
    Member {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        /// A name or address of the member. May be repeated.
        #[arg(long = "host", required = true, value_parser = without_brackets)]
        hosts: Vec<String>,
        /// The directory for the files.
        #[arg(long)]
        to: PathBuf,
        /// The owner of the directory. Needs root.
        #[arg(long)]
        owner: Option<String>,
        #[command(flatten)]
        format: super::OutputArgs,
    },
    /// Create an etcd user for each role that uses the store, and turn on authentication. Safe to repeat.
    Users {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        /// The addresses of etcd, as etcd:URL,URL, if the cell does not use it yet.
        #[arg(long)]
        store: Option<StoredAt>,
        #[command(flatten)]
        format: super::OutputArgs,
    },
    /// Run `etcdctl` as etcd's root user. Runs on a control host.
    Etcdctl {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        /// Arguments of `etcdctl`, such as `member list`.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
}

#[derive(Debug, clap::Args)]
pub struct Bus {
    #[command(subcommand)]
    pub command: BusCommand,
}

#[derive(Debug, Subcommand)]
pub enum BusCommand {
    /// Create the certificates and configuration of a NATS server: authority.crt, server.crt, server.key, nats.conf,
    /// and clients.conf, which lists the allowed clients. Runs on a control host.
    Server {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        /// A name or address of the server. May be repeated. It listens at the first address, or at all if there are only
        /// names.
        #[arg(long = "host", required = true, value_parser = without_brackets)]
        hosts: Vec<String>,
        /// The directory for the files.
        #[arg(long)]
        to: PathBuf,
        /// The owner of the directory. Needs root.
        #[arg(long)]
        owner: Option<String>,
        #[command(flatten)]
        format: super::OutputArgs,
    },
}

/// The units pass `ADDRESS`, which has brackets if it is an IPv6 address. With them, a certificate would have it as a DNS name.
fn without_brackets(host: &str) -> Result<String, AddrParseError> {
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().map(|address| address.to_string()),
        None => Ok(host.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::without_brackets;

    #[test]
    fn ipv6_address_of_a_host_may_have_brackets() {
        for (given, host) in [("[fd00::1]", "fd00::1"), ("fd00::1", "fd00::1"), ("c1.example", "c1.example")] {
            assert_eq!(without_brackets(given).unwrap(), host);
        }
        assert!(without_brackets("[c1]").is_err());
    }
}
