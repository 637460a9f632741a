//! The options of the volume benchmark.

use std::num::NonZeroUsize;

use clap::{Args, ValueEnum};

/// The unit in which a guest fills a disk.
pub(super) const PIECE_MIB: u64 = 8;

/// The parts and the sizes.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Options of `volumes`")]
pub struct Options {
    /// Run only these parts.
    #[arg(long, value_delimiter = ',')]
    part: Vec<Part>,
    /// Measure only on this storage.
    #[arg(long, value_delimiter = ',')]
    storage: Vec<Backend>,
    /// The sizes of the data in `snapshots`, `servers` and `images`. Each needs as much disk space, and in Ceph as much memory.
    #[arg(long, value_delimiter = ',', default_value = "1024,10240", value_parser = data_mib)]
    pub(super) data_mib: Vec<u64>,
    /// The size of the data in `backups`, `root-backups` and `site`. It needs as much disk space, and half as much again for each repeat.
    #[arg(long, default_value = "4096", value_parser = data_mib)]
    pub(super) backup_mib: u64,
    /// The size of the large volume in `sparse`.
    #[arg(long, default_value_t = 10_240)]
    pub(super) sparse_gib: u64,
    /// The size of its data.
    #[arg(long, default_value = "1024", value_parser = data_mib)]
    pub(super) sparse_data_mib: u64,
    /// How often `snapshots`, `servers`, `images`, `backups`, `root-backups` and `sparse` repeat each measurement.
    #[arg(long, default_value = "3")]
    pub(super) repeats: NonZeroUsize,
}

/// A part of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// The rate of creates, with fake nodes.
    Creates,
    /// Attach and detach times, and the speed of writes.
    Attach,
    /// Snapshots under load, and the longest pause of writes.
    Snapshots,
    /// Snapshots, reverts and clones of a whole server.
    Servers,
    /// Volumes from a cached image.
    Images,
    /// Full and incremental backups.
    Backups,
    /// The first and later backups of a server's root disk.
    RootBackups,
    /// A server's backup to a destination outside the cell, and its recovery.
    Site,
    /// The plan of a recovery, for `--servers` servers on fake nodes.
    SitePlan,
    /// Each operation on a very large volume with little data.
    Sparse,
}

/// The location of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Backend {
    /// The disk of the server's host.
    Local,
    /// The disk of another host; only in the part `attach`.
    Exported,
    /// A Ceph pool in memory.
    Ceph,
}

impl Backend {
    pub(super) fn name(self) -> &'static str {
        match self {
            Backend::Local => "on the host's disk",
            Backend::Exported => "exported by another host",
            Backend::Ceph => "in Ceph",
        }
    }
}

impl Options {
    /// The selected parts, each with the selected backends that it has.
    pub(super) fn selected(&self) -> Vec<(Part, Backend)> {
        let parts = Part::value_variants().iter().filter(|part| self.part.is_empty() || self.part.contains(part));
        let pairs = parts.flat_map(|part| Backend::value_variants().iter().map(|backend| (*part, *backend)));
        let exists = |(part, backend): &(Part, Backend)| match part {
            Part::Creates | Part::Servers | Part::RootBackups | Part::Site | Part::SitePlan => {
                *backend == Backend::Local
            }
            Part::Attach => true,
            Part::Snapshots | Part::Images | Part::Backups | Part::Sparse => *backend != Backend::Exported,
        };
        pairs.filter(exists).filter(|(_, backend)| self.storage.is_empty() || self.storage.contains(backend)).collect()
    }
}

fn data_mib(text: &str) -> Result<u64, String> {
    let mib = text.parse().ok().filter(|mib: &u64| *mib > 0 && mib.is_multiple_of(PIECE_MIB));
    mib.ok_or_else(|| format!("give a number of MiB that is a positive multiple of {PIECE_MIB}"))
}

/// The size of the smallest volume for this data.
pub(super) fn volume_gib(data_mib: u64) -> u64 {
    data_mib.div_ceil(1024)
}

/// A size with its unit.
pub(super) fn size(mib: u64) -> String {
    if mib.is_multiple_of(1024) { format!("{} GiB", mib / 1024) } else { format!("{mib} MiB") }
}
