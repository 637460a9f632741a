//! The stored results of the performance page, and the builds that they belong to.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use super::sections::Subject;
use crate::probe;
use crate::table::{Aim, Row, number};

const RELEASE: &str = "release";

/// A release build of one commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    pub commit: String,
    /// A hash of the file, which distinguishes two builds of one commit with different settings.
    pub checksum: u64,
}

impl Build {
    fn detect(binary: &Path) -> anyhow::Result<Build> {
        let path = binary.canonicalize().with_context(|| format!("cannot find {}", binary.display()))?;
        let version = Command::new(&path).arg("--version").output()?.stdout;
        let commit = parse_release_commit(&path, &String::from_utf8_lossy(&version))?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&std::fs::read(&path)?);
        Ok(Build { commit, checksum: hasher.finish() })
    }
}

/// The commit in a binary's `--version`. A binary does not report its profile, but cargo names its directory after it.
pub fn parse_release_commit(binary: &Path, version: &str) -> anyhow::Result<String> {
    let name = binary.display();
    ensure!(
        binary.parent().is_some_and(|dir| dir.ends_with(RELEASE)),
        "{name} is not in a directory `{RELEASE}`: build it with --release"
    );
    let commit = version.trim().rsplit_once('+').map(|(_, commit)| commit).filter(|commit| *commit != "dev");
    Ok(commit.with_context(|| format!("{name} does not report its commit: build it with MAINSTAY_COMMIT"))?.to_owned())
}

/// The conditions that all figures of a page share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    pub build: Build,
    pub previous: Build,
    pub generator_profile: String,
    pub generator_opt_level: String,
    pub machine: String,
}

impl Provenance {
    pub fn detect(binary: &Path, previous: &Path) -> anyhow::Result<Provenance> {
        Ok(Provenance {
            build: Build::detect(binary)?,
            previous: Build::detect(previous)?,
            generator_profile: env!("BENCH_PROFILE").to_owned(),
            generator_opt_level: env!("BENCH_OPT_LEVEL").to_owned(),
            machine: describe_machine()?,
        })
    }

    /// Fails if the measured code is linked into the load generator, and differs from that of the binary.
    pub fn check_generator(&self, subject: Subject, generator_commit: Option<&str>) -> anyhow::Result<()> {
        let commit = self.build.commit.as_str();
        ensure!(
            subject != Subject::KernelPath || generator_commit == Some(commit),
            "it measures code in the load generator: build that from {commit}, with MAINSTAY_COMMIT"
        );
        Ok(())
    }
}

fn describe_machine() -> anyhow::Result<String> {
    let cpus = std::thread::available_parallelism()?;
    let info = std::fs::read_to_string("/proc/cpuinfo")?;
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or("unknown model", |(_, name)| name);
    let (_, memory) = probe::machine_memory()?;
    // `/dev/kvm` can exist on a machine whose CPUs cannot run its guests.
    let with = if info.split_whitespace().any(|flag| flag == "vmx" || flag == "svm") { "with" } else { "without" };
    Ok(format!("{cpus} cores ({model}) and {} GiB of memory, {with} hardware virtualization", memory >> 30))
}

/// One figure, as the cells of a table. Cells that do not apply are empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLine {
    pub measure: String,
    pub result: String,
    pub target: String,
    pub previous: String,
    pub ratio_to_previous: String,
    pub baseline: String,
    pub share_of_baseline: String,
    pub note: String,
}

impl TableLine {
    pub fn from_row(row: &Row) -> TableLine {
        let space = if row.unit.is_empty() || row.unit.starts_with('/') { "" } else { " " };
        let with_unit = |value: f64| format!("{}{space}{}", number(value), row.unit);
        let percent = |share: f64| format!("{} %", number(100.0 * share));
        let target = match row.aim {
            Aim::Stated => String::new(),
            Aim::AtLeast(bound) => format!("≥ {}", with_unit(bound)),
            Aim::AtMost(bound) => format!("≤ {}", with_unit(bound)),
            Aim::OfPeer(share) => format!("≥ {}", percent(share)),
        };
        TableLine {
            measure: row.what.clone(),
            result: with_unit(row.measured),
            target: if row.met() == Some(false) { format!("{target}: **missed**") } else { target },
            previous: row.comparison.and_then(|other| other.value).map(with_unit).unwrap_or_default(),
            ratio_to_previous: row.comparison.and_then(|other| other.ratio).map(number).unwrap_or_default(),
            baseline: row.peer.map(with_unit).unwrap_or_default(),
            share_of_baseline: row.ratio.map(percent).unwrap_or_default(),
            note: row.against.replace(['|', '\n'], " "),
        }
    }
}

/// The results so far.
#[derive(Debug, Serialize, Deserialize)]
pub struct Results {
    pub provenance: Provenance,
    /// By the arguments of the run, so a run whose size changes is measured again.
    pub runs: BTreeMap<String, Vec<TableLine>>,
}

impl Results {
    /// Reads the results in `file`, if it exists. Fails if they are from other builds or another machine.
    pub fn open(file: &Path, provenance: Provenance) -> anyhow::Result<Results> {
        let bytes = match std::fs::read(file) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok(Results { provenance, runs: BTreeMap::new() });
            }
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        };
        let fix = || format!("cannot resume from {}; delete it to begin a new page", file.display());
        let results: Results = serde_json::from_slice(&bytes).with_context(fix)?;
        results.check_provenance(&provenance).with_context(fix)?;
        Ok(results)
    }

    pub fn check_provenance(&self, current: &Provenance) -> anyhow::Result<()> {
        ensure!(
            self.provenance == *current,
            "the results are from\n{:?}\nbut this run has\n{current:?}",
            self.provenance
        );
        Ok(())
    }

    pub fn save(&self, file: &Path) -> anyhow::Result<()> {
        // An interruption must not destroy the earlier results.
        let partial = file.with_extension("partial");
        std::fs::write(&partial, serde_json::to_vec_pretty(self)?)?;
        Ok(std::fs::rename(&partial, file)?)
    }
}
