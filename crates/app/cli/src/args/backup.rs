//! Arguments for backups and restores.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use daemon::flag_values::parse_backup_age;
use daemon::home::{INSTALLED, StoredAt};

use super::OutputArgs;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Backup {
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
    /// The cell's home directory.
    #[arg(long, env = "MAINSTAY_HOME")]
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
    /// Check the checksums of a backup, and show its contents and the data that it lacks. With --unlock-key, also check that the
    /// key opens a snapshot.
    Verify {
        /// The directory, bucket or file.
        #[arg(value_name = "DESTINATION")]
        file: PathBuf,
        /// The snapshot's id, or a prefix of it [default: the newest].
        #[arg(long, value_name = "ID")]
        snapshot: Option<String>,
    },
    /// List the snapshots in a directory or a bucket.
    List {
        /// The directory or bucket.
        destination: PathBuf,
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
}
