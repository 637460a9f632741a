//! Arguments for a cell's infrastructure: its store, etcd and NATS.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Subcommand;

use crate::cli::store_location::StoreLocation;
use crate::home::{INSTALLED, StoredAt};

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Backup {
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
    /// The cell's home directory.
    #[arg(long, env = "MAINSTAY_HOME")]
    pub home: Option<PathBuf>,
    /// The file to write. An existing one is replaced once the new one is complete.
    #[arg(long)]
    pub to: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Check that a backup is complete, and show its contents.
    Verify {
        /// The file.
        file: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct Restore {
    /// The home to restore into. It must have no store in use. With --keys-from it may be new.
    #[arg(long, env = "MAINSTAY_HOME")]
    pub home: PathBuf,
    /// The backup.
    #[arg(long)]
    pub from: PathBuf,
    /// Create the home with the keys of this one. Agents recognize the cell by its keys.
    #[arg(long)]
    pub keys_from: Option<PathBuf>,
    /// The generation that nodes report when they reject the restored cell. The cell then starts with a later one.
    #[arg(long, alias = "at-least", default_value = "0")]
    pub min_generation: u64,
    /// Confirm that changes after the backup may be lost, and that no other control process of the cell will run.
    #[arg(long)]
    pub yes_new_generation: bool,
}

#[derive(Debug, clap::Args)]
pub struct StoreArgs {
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
    /// Create the certificates of an etcd member: authority.crt, member.crt and member.key. Runs on a control host.
    Member {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        /// A name or address of the member. May be repeated.
        #[arg(long = "host", required = true)]
        hosts: Vec<String>,
        /// The directory for the files.
        #[arg(long)]
        to: PathBuf,
        /// The owner of the directory. Needs root.
        #[arg(long)]
        owner: Option<String>,
    },
    /// Create an etcd user for each role that uses the store, and turn on authentication. Safe to repeat.
    Users {
        /// The cell's home directory.
        #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
        home: PathBuf,
        /// The addresses of etcd, as etcd:URL,URL, if the cell does not use it yet.
        #[arg(long)]
        store: Option<StoredAt>,
    },
    /// Run `etcdctl` as etcd's root user, to manage members, alarms and defragmentation. Runs on a control host.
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
        #[arg(long = "host", required = true)]
        hosts: Vec<String>,
        /// The directory for the files.
        #[arg(long)]
        to: PathBuf,
        /// The owner of the directory. Needs root.
        #[arg(long)]
        owner: Option<String>,
    },
}
