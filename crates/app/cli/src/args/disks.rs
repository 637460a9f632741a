//! `mainstay server` and `mainstay storage`.

use clap::builder::NonEmptyStringValueParser;

use super::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct ServerArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The project: its id or name [default: that of the cloud].
    #[arg(long, short, global = true, value_parser = NonEmptyStringValueParser::new())]
    pub project: Option<String>,
    #[command(subcommand)]
    pub command: ServerCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum ServerCommand {
    /// Take a snapshot of all disks of a server, at one instant. Its memory is not saved.
    Snapshot {
        /// The server's id or name.
        server: String,
        /// The snapshot's name [default: snapshot-1, snapshot-2 and so on].
        name: Option<String>,
    },
    /// List the snapshots of a server, or of the project, the newest first.
    Snapshots {
        /// The server's id or name.
        server: Option<String>,
    },
    /// Revert a server to one of its snapshots. It retains its id, its addresses and its later snapshots.
    Revert {
        /// The server's id or name.
        server: String,
        /// The snapshot's id or name.
        snapshot: String,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
    /// Create a copy of a server or of one of its snapshots, with new addresses and a new instance id.
    Clone {
        /// The server's id or name.
        server: String,
        /// The name of the new server.
        name: String,
        /// The id or name of the snapshot to copy [default: the server's present disks].
        #[arg(long)]
        snapshot: Option<String>,
    },
    /// Insert an ISO image as a CD, also while the server runs. It gets an empty drive, or else a new one.
    InsertCd {
        /// The server's id or name.
        server: String,
        /// The image's id or name.
        image: String,
    },
    /// Eject the CDs of a server, including an ISO image from which it was created.
    EjectCd {
        /// The server's id or name.
        server: String,
        /// Only the CD that `openstack server volume list` shows as this device, such as /dev/sr1.
        #[arg(long)]
        device: Option<String>,
    },
    /// Attach a new volume with the data of a backup, to fetch single files. Delete that volume afterwards.
    AttachBackup {
        /// The server's id or name.
        server: String,
        /// The id of a volume backup, or that of a server backup for its local root disk.
        backup: String,
    },
    /// Delete a snapshot of a server.
    DeleteSnapshot {
        /// The server's id or name.
        server: String,
        /// The snapshot's id or name.
        snapshot: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct StorageArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: StorageCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum StorageCommand {
    /// Turn the hosts' empty disks into a replicated Ceph pool, and make that the default for root disks and volumes.
    Setup(StorageSetupArgs),
    /// List the disks of that pool, and say which failures its data survives.
    Status,
    /// Add empty disks to the pool.
    AddDisk {
        /// The disks, each as HOST:DEVICE or HOST:SERIAL [default: all empty ones].
        #[arg(value_name = "DISK", value_delimiter = ',')]
        disks: Vec<DiskName>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Replace a disk of the pool with an empty one. One that still works is removed once its data is copied.
    ReplaceDisk {
        /// The old disk: osd.N, or its serial number.
        old: String,
        /// The new disk, as HOST:DEVICE or HOST:SERIAL [default: the only empty one of the same host].
        #[arg(long, value_name = "DISK")]
        with: Option<DiskName>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Remove a disk from the pool, once its data is on others.
    RemoveDisk {
        /// The disk: osd.N, or its serial number.
        disk: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Erase the partitions and signatures of a disk of this host, so that the pool accepts it.
    Wipe {
        /// The disk's device or serial number.
        disk: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Move the root disks and attached volumes of servers, one at a time, while they run. Exits with 1 if a disk stays.
    Move(MoveArgs),
}

/// The options of a command that shows its plan first.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Consent {
    /// Show the plan, and change nothing.
    #[arg(long, alias = "dry-run")]
    pub plan: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub yes: bool,
}

/// A disk of a host.
#[derive(Clone, Debug)]
pub struct DiskName {
    pub host: String,
    /// Its device or serial number.
    pub disk: String,
}

impl std::str::FromStr for DiskName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<DiskName, &'static str> {
        let parts = text.split_once(':').filter(|(host, disk)| !host.contains('/') && !disk.trim().is_empty());
        let (host, disk) = parts.ok_or("write HOST:DEVICE or HOST:SERIAL, such as c1:/dev/sdb")?;
        Ok(DiskName { host: host.trim().to_lowercase(), disk: disk.trim().to_owned() })
    }
}

#[derive(Debug, clap::Args)]
pub struct StorageSetupArgs {
    /// Use only these disks, each as HOST:DEVICE or HOST:SERIAL [default: all empty ones].
    #[arg(long = "disk", value_name = "DISK", value_delimiter = ',')]
    pub disks: Vec<DiskName>,
    /// A separate network for the replication between disks. Each host with disks needs an address in it.
    #[arg(long, value_name = "CIDR")]
    pub network: Option<ipnet::IpNet>,
    #[command(flatten)]
    pub consent: Consent,
}

#[derive(Debug, clap::Args)]
pub struct MoveArgs {
    /// The destination: the name of a pool, or `local` for the disk of each server's node.
    #[arg(long, value_name = "POOL", value_parser = NonEmptyStringValueParser::new())]
    pub to: String,
    /// Only the servers on this node [default: the whole cell].
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub node: Option<String>,
    /// Only the servers of this project: its id or name.
    #[arg(long, short, value_parser = NonEmptyStringValueParser::new())]
    pub project: Option<String>,
    /// Only this server: its id or name.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub server: Option<String>,
    /// Show the plan, and change nothing.
    #[arg(long, alias = "dry-run")]
    pub plan: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub yes: bool,
}
