//! Arguments for backups and restores.

use std::net::IpAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use daemon::flag_values::{parse_backup_age, parse_days, parse_mib};
use daemon::home::{INSTALLED, StoredAt};

use super::OutputArgs;
use super::disks::Consent;
use super::host::{MachineArgs, parse_address, parse_name};

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Backup {
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
    /// The cell's home directory.
    #[arg(long, env = "MAINSTAY_HOME", global = true)]
    pub home: Option<PathBuf>,
    /// A directory, s3://BUCKET/FOLDER or https://HOST/BUCKET/FOLDER, for an incremental snapshot of all data of the control
    /// hosts. Any other path is a file for the records alone; an existing one is replaced once the new one is complete.
    #[arg(long, value_name = "DESTINATION")]
    pub to: Option<PathBuf>,
    /// Afterwards delete all but this many of the newest snapshots of the cell's generation [default: delete none].
    #[arg(long, value_name = "COUNT")]
    pub keep: Option<NonZeroUsize>,
    /// A further file or directory of this host for the snapshot. May be repeated.
    #[arg(long, value_name = "PATH")]
    pub include: Vec<PathBuf>,
    /// For scheduled backups: make `mainstay status` report a failure of this one, and this much time without a success, such
    /// as 26h.
    #[arg(long, value_name = "DURATION", value_parser = parse_backup_age)]
    pub overdue_after: Option<Duration>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Back up the records, images, servers and volumes from now on, encrypted. Repeat it to change options or credentials.
    Setup(BackupSetup),
    /// Show the age of each server's copy outside the site, and whether its disks outlive its host.
    Status,
    /// Back up all servers and volumes, and wait until the destination has them. Exits with 1 if one has failed.
    Now,
    /// Give a project, a server or a volume its own schedule.
    Policy {
        /// The id of a project, a server or a volume.
        id: String,
        /// Such as `hourly, keep 24`. `off` excludes it, and `default` removes its own schedule.
        #[arg(required = true)]
        policy: Vec<String>,
    },
    /// Check the checksums of a backup, and show its contents and the data that it lacks. With --unlock-key, also check that the
    /// key opens a snapshot.
    Verify {
        /// The directory, bucket or file.
        #[arg(value_name = "DESTINATION")]
        file: PathBuf,
        /// The snapshot's id, or a prefix of it [default: the newest].
        #[arg(long, value_name = "ID")]
        snapshot: Option<String>,
        #[command(flatten)]
        key: KeyOptions,
    },
    /// List the snapshots in a directory or a bucket.
    List {
        /// The directory or bucket.
        destination: PathBuf,
        #[command(flatten)]
        key: KeyOptions,
    },
    /// Delete old snapshots of all generations, and the data that only they need.
    Prune {
        /// The directory or bucket.
        destination: PathBuf,
        /// The number of newest snapshots to retain.
        #[arg(long, value_name = "COUNT")]
        keep: NonZeroUsize,
    },
}

#[derive(Debug, clap::Args)]
pub struct Restore {
    /// The home to restore into. It must have no store in use. It may be new, except for a file without --keys-from.
    #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
    pub home: PathBuf,
    /// The backup: a directory or a bucket with snapshots, or a file with records.
    #[arg(long, value_name = "DESTINATION")]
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
    #[command(flatten)]
    pub snapshot: SnapshotOptions,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// The options of a restore that apply only to a directory or a bucket.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct SnapshotOptions {
    /// The snapshot's id, or a prefix of it [default: the newest].
    #[arg(long = "snapshot", value_name = "ID")]
    pub id: Option<String>,
    /// Only create the home with the cell's keys, which new etcd members need for their certificates.
    #[arg(long)]
    pub keys_only: bool,
    /// Write /etc/mainstay, the API's certificate and the files of `backup --include` to this tar file.
    #[arg(long, value_name = "FILE")]
    pub settings_to: Option<PathBuf>,
    /// The store to restore into: `embedded` or `etcd:URL,URL` [default: the one that the cell had].
    #[arg(long)]
    pub store: Option<StoredAt>,
    #[command(flatten)]
    pub key: KeyOptions,
}

/// The options for reading the destination of `backup setup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct KeyOptions {
    /// A file with the recovery key that `backup setup` has shown.
    #[arg(long, value_name = "FILE")]
    pub recovery_key: Option<PathBuf>,
    /// Read a bucket with Object Lock or versions as it was at this time, such as `2027-01-31 02:00` in UTC, or `3h`.
    #[arg(long, value_name = "TIME")]
    pub as_of: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct BackupSetup {
    /// s3://BUCKET/FOLDER, https://HOST/BUCKET/FOLDER, or a directory that all control hosts have mounted.
    pub destination: PathBuf,
    /// The schedule of servers and volumes [default: `daily, keep 7`].
    #[arg(long)]
    pub policy: Option<String>,
    /// The days for which the destination retains a snapshot of each day [default: 14].
    #[arg(long, value_name = "DAYS", value_parser = parse_days)]
    pub keep_days: Option<u64>,
    /// The least time for which Object Lock protects each snapshot; at most 365, and 0 for none [default: 14, if the bucket has it].
    #[arg(long, value_name = "DAYS", value_parser = parse_days)]
    pub lock_days: Option<u64>,
    /// The limit on uploads, in MiB per second; 0 for none [default: 100].
    #[arg(long, value_name = "MIB", value_parser = parse_mib)]
    pub rate: Option<u64>,
    /// The most servers and volumes that are backed up at once [default: 8].
    #[arg(long, value_name = "COUNT")]
    pub at_once: Option<NonZeroU32>,
    /// Replace a lost or stolen recovery key. It needs an empty destination.
    #[arg(long)]
    pub new_key: bool,
}

#[derive(Debug, clap::Args)]
pub struct Recover {
    /// The destination of `backup setup`. Without it, a recovery that this host has begun continues.
    pub destination: Option<PathBuf>,
    #[command(flatten)]
    pub key: KeyOptions,
    /// The snapshot's id, or a prefix of it [default: the newest].
    #[arg(long, value_name = "ID")]
    pub snapshot: Option<String>,
    /// The empty Ceph pool for the volumes of a lost pool, or `local` for the hosts' disks. May be repeated.
    #[arg(long, value_name = "OLD=NEW", value_delimiter = ',')]
    pub pool: Vec<String>,
    /// The bridges of the physical networks on the new hosts, such as `physnet1:br-ex` [default: as in the lost site].
    #[arg(long, value_name = "NAME:BRIDGE", value_delimiter = ',')]
    pub physnets: Vec<String>,
    /// Boot the servers on this spare host, cut off from all networks, and remove everything afterwards.
    #[arg(long, conflicts_with_all = ["pool", "physnets"], requires = "destination")]
    pub rehearse: bool,
    /// The most servers that are restored at once.
    #[arg(long, value_name = "COUNT", default_value = "8")]
    pub at_once: NonZeroUsize,
    /// The name of this host in the cell [default: its hostname].
    #[arg(long, value_parser = parse_name)]
    pub name: Option<String>,
    /// A free address in this host's subnet for the API [default: none].
    #[arg(long, value_name = "IP", value_parser = parse_address)]
    pub virtual_ip: Option<IpAddr>,
    #[command(flatten)]
    pub machine: MachineArgs,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub output: OutputArgs,
}
