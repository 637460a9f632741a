//! Merges lower layers with `qemu-img`, outside any holder.
//!
//! The chains before and after a merge have equal content, and so has a chain whose lower layer is partly overwritten.
//! So a merge can be killed at any point, and each record and each holder can adopt the result at any later time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driver::VolumeId;
use qemu::files::{ids_in, off_thread, remove_if_exists};
use qemu::host::free_bytes;
use qemu::tools::run_tool;
use qemu::{Context, Result, refused};
use serde_json::{Value, json};
use tokio::process::Command;

use super::chain::{Inode, Layer, unlocked_node, unreadable};
use super::plan::{self, LayerFacts, Method, Pair, Survey};
use super::qcow2::Qcow2;
use super::record::Record;
use super::{Chain, Layers};
use crate::images::FREE_BYTES_MIN;
use crate::verify::{compare_files, reports_failed_flush, sync_and_evict};

/// The name prefix of a copy that is being merged, beside the volumes' directories.
const UNFINISHED: &str = "merge-";
/// An empty layer takes less than this.
const EMPTY_BYTES_MAX: u64 = 64 << 20;

/// A layered volume, with the inodes of its lower layers by name.
struct LayeredVolume {
    id: VolumeId,
    record: Record,
    inodes: BTreeMap<String, Inode>,
}

impl LayeredVolume {
    fn chains(&self) -> impl Iterator<Item = &[String]> {
        [self.record.immutable()].into_iter().chain(self.record.captures.values().map(Vec::as_slice))
    }

    fn position(&self, chain: &[String], pair: Pair) -> Option<usize> {
        chain.windows(2).position(|names| {
            (self.inodes.get(&names[0]), self.inodes.get(&names[1])) == (Some(&pair.0), Some(&pair.1))
        })
    }
}

/// A chosen merge.
struct Merge {
    pair: Pair,
    method: Method,
    /// A chain that ends with the pair. The open files keep their inode numbers from being reused.
    chain: Chain,
}

/// A merge in one volume on a share.
pub(crate) struct SharedMerge {
    /// Its names identify the pair. Another node may remove the files, and their inode numbers may be reused.
    volume: LayeredVolume,
    merge: Merge,
}

impl SharedMerge {
    pub(crate) fn pair(&self) -> Pair {
        self.merge.pair
    }
}

/// Such a merge, once it is written.
pub(crate) struct MergeResult {
    volume: LayeredVolume,
    pair: Pair,
    copy: Option<PathBuf>,
}

impl Layers {
    /// The next merge of a volume with a lease, except for those in `failed`.
    pub(crate) fn choose_copy(&self, volume: VolumeId, failed: &BTreeSet<Pair>) -> Result<Option<SharedMerge>> {
        let mut volumes = Vec::from_iter(self.layered(volume));
        let next = self.plan(&mut volumes, failed);
        let merge = next.map(|next| self.pin_merge(&volumes, next)).transpose()?.flatten();
        Ok(merge.zip(volumes.pop()).map(|(merge, volume)| SharedMerge { volume, merge }))
    }

    /// Writes its result to `copy`, if it needs a new layer. That needs no lease.
    pub(crate) async fn write_copy(
        &self,
        SharedMerge { volume, merge }: SharedMerge,
        copy: &Path,
    ) -> Result<MergeResult> {
        let (chain, copy) = (Arc::new(merge.chain.checked().await?), (merge.method != Method::Drop).then_some(copy));
        if copy.is_some() {
            self.write_merged(&chain, copy).await?;
        }
        Ok(MergeResult { volume, pair: merge.pair, copy: copy.map(Path::to_owned) })
    }

    /// Records the result, with a new lease.
    pub(crate) fn adopt_copy(&self, merged: &MergeResult) -> Result<()> {
        self.adopt_in(&merged.volume, merged.pair, merged.copy.as_deref())
    }

    /// Performs the next merge that is not in `failed`, or adds it to them. Returns whether there was one.
    pub(super) async fn merge_next(self: &Arc<Self>, failed: &mut BTreeSet<Pair>) -> Result<bool> {
        let (layers, skipped) = (Arc::clone(self), failed.clone());
        let Some(merge) = off_thread("plan a merge", move || layers.choose(&skipped)).await? else { return Ok(false) };
        let (pair, method) = (merge.pair, merge.method);
        let copy = self.dir.join(format!("{UNFINISHED}{}", self.new_name()));
        let merged = self.merge(merge, &copy).await;
        remove_if_exists(&copy).context("cannot remove the copy of a layer")?;
        match merged {
            Ok(()) => self.wake(),
            Err(error) => {
                tracing::warn!(%error, ?method, "two layers of a volume cannot be merged yet");
                failed.insert(pair);
            }
        }
        Ok(true)
    }

    /// Removes the copies of merges that were killed.
    pub(super) fn remove_unfinished(&self) {
        for entry in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
                let _tried_again_at_the_next_start = std::fs::remove_file(entry.path());
            }
        }
    }

    /// The layered volumes. A damaged one is left out, so its links count as unexplained.
    fn survey(&self) -> Result<Vec<LayeredVolume>> {
        let volumes = ids_in(&self.dir).context("cannot list the volumes")?;
        Ok(volumes.into_iter().filter_map(|volume| self.layered(volume)).collect())
    }

    fn layered(&self, id: VolumeId) -> Option<LayeredVolume> {
        let dir = self.dir(id);
        let record = dir.stored().ok()??;
        let inode = |name: &String| Some((name.clone(), dir.layer(name).metadata().ok()?.ino()));
        let inodes = record.shared().into_iter().map(inode).collect::<Option<_>>()?;
        Some(LayeredVolume { id, record, inodes })
    }

    /// Reading all volumes would delay commands, so it only finds a candidate. The volumes that have it are read again
    /// under the lock. A plan for some volumes is safe, because the links of all others count as unexplained.
    fn choose(&self, failed: &BTreeSet<Pair>) -> Result<Option<Merge>> {
        let mut all = self.survey()?;
        let Some(((_, upper), _)) = self.plan(&mut all, failed) else { return Ok(None) };
        all.retain(|volume| volume.inodes.values().any(|inode| *inode == upper));
        let _records = self.records.lock();
        let mut volumes: Vec<_> = all.iter().filter_map(|volume| self.layered(volume.id)).collect();
        self.plan(&mut volumes, failed).map_or(Ok(None), |next| self.pin_merge(&volumes, next))
    }

    /// The next merge among `volumes`, from which those with an unreadable layer are removed.
    fn plan(&self, volumes: &mut Vec<LayeredVolume>, failed: &BTreeSet<Pair>) -> Option<(Pair, Method)> {
        let mut survey = Survey { is_shared: self.lease.is_some(), ..Survey::default() };
        let mut unexplained: BTreeMap<Inode, u64> = BTreeMap::new();
        volumes.retain(|volume| {
            for (name, inode) in &volume.inodes {
                if !survey.layers.contains_key(inode) {
                    let Ok((facts, links)) = self.facts(self.dir(volume.id).layer(name)) else { return false };
                    survey.layers.insert(*inode, facts);
                    unexplained.insert(*inode, links);
                }
            }
            true
        });
        for volume in &*volumes {
            for inode in volume.inodes.values() {
                let (Some(facts), Some(links)) = (survey.layers.get_mut(inode), unexplained.get_mut(inode)) else {
                    continue;
                };
                *links = links.wrapping_sub(1);
                facts.has_other_links = *links != 0;
                facts.is_busy |= !volume.record.is_settled();
            }
            let mut chains =
                volume.chains().map(|names| names.iter().map(|name| volume.inodes[name]).collect::<Vec<_>>());
            survey.volumes.extend(chains.next());
            survey.captures.extend(chains);
        }
        plan::next(&survey, failed)
    }

    fn pin_merge(&self, volumes: &[LayeredVolume], (pair, method): (Pair, Method)) -> Result<Option<Merge>> {
        let found = volumes.iter().find_map(|volume| {
            let names = volume.chains().find_map(|names| Some(&names[..volume.position(names, pair)? + 2]))?;
            Some(self.pin(&self.dir(volume.id), names))
        });
        let Some(mut chain) = found.transpose()? else { return Ok(None) };
        chain.wakes = false;
        Ok(Some(Merge { pair, method, chain }))
    }

    /// The facts of a layer, and the number of its links. A read-only mode counts as a link that no chain explains.
    fn facts(&self, path: PathBuf) -> Result<(LayerFacts, u64)> {
        let layer = Layer::open(path)?;
        let facts = LayerFacts {
            bytes: layer.bytes,
            used_bytes: layer.used_bytes,
            is_empty: layer.used_bytes < EMPTY_BYTES_MAX && layer.is_empty()?,
            has_other_links: true,
            is_busy: self.pins.contains(layer.inode),
        };
        Ok((facts, layer.links + u64::from(layer.is_sealed)))
    }

    async fn merge(self: &Arc<Self>, Merge { pair, method, chain }: Merge, copy: &Path) -> Result<()> {
        // Merging a truncated layer would hide the damage.
        let chain = Arc::new(chain.checked().await?);
        if method != Method::Drop {
            self.write_merged(&chain, (method == Method::Copy).then_some(copy)).await?;
        }
        let (layers, copy) = (Arc::clone(self), (method == Method::Copy).then(|| copy.to_owned()));
        off_thread("record a merge", move || layers.adopt(pair, copy.as_deref()).map(|()| drop(chain))).await
    }

    /// Writes the highest layer of `chain` into the one below it, or into a `copy` of that.
    async fn write_merged(&self, chain: &Arc<Chain>, copy: Option<&Path>) -> Result<()> {
        let [below @ .., lower, upper] = chain.layers.as_slice() else { return Ok(()) };
        let (shared, at) = (Arc::clone(chain), below.len());
        let growth = off_thread("measure a merge", move || {
            shared.layers[at]
                .inspect(|lower| Qcow2::open(&shared.layers[at + 1].file).and_then(|upper| upper.growth_of(lower)))
        });
        let needed = growth.await? + copy.map_or(0, |_| lower.used_bytes);
        // A full disk would pause guests. A large merge leaves them a margin for its duration.
        let margin = FREE_BYTES_MIN.min(needed).saturating_add(needed / 8);
        if free_bytes(&self.dir).context("cannot read the free disk space")? < needed + margin {
            return Err(refused!(NoSpace, "no space left: the merge needs {} MiB", (needed + margin) >> 20));
        }
        if let Some(copy) = copy {
            let options = ["--reflink=auto", "--sparse=auto", "--no-preserve=mode", "--"];
            run(background("cp").args(options).arg(&lower.path).arg(copy)).await?;
            compare_files(&lower.path, copy).await?;
        }
        let target = copy.unwrap_or(&lower.path);
        let backing = below.iter().fold(Value::Null, |backing, layer| unlocked_node(&layer.path, backing));
        // Its lock excludes the merge of a killed agent.
        let file = json!({"driver": "file", "filename": target.to_string_lossy(), "discard": "unmap"});
        let base = json!({"driver": "qcow2", "file": file, "backing": backing, "discard": "unmap"});
        let source = format!("json:{}", unlocked_node(&upper.path, base));
        // `-d` leaves the upper layer unchanged. The default cache mode would not order the writes of tables and data.
        let words = ["commit", "-q", "-d", "-t", "writeback", "-f", "qcow2", &source];
        run(&mut self.img.confine(background(&self.img.qemu_img), "cannot merge the layers", &words, &[]).await?)
            .await?;
        sync_and_evict(target).await?;
        let file = File::open(target).map_err(|error| unreadable(target, &error))?;
        let chain = Arc::clone(chain);
        let is_merged = off_thread("verify a merge", move || {
            chain.layers[at + 1].inspect(|upper| upper.is_merged_into(&Qcow2::open(&file)?))
        });
        if is_merged.await? {
            Ok(())
        } else {
            Err(refused!(StorageBackendFailed, "the merged layer lacks data of the upper one"))
        }
    }

    /// Replaces the pair in every record with its lower layer, or with `copy`.
    fn adopt(&self, pair: Pair, copy: Option<&Path>) -> Result<()> {
        // A volume that is missed retains both layers, and has the same content.
        let mut volumes = self.survey()?;
        volumes.retain(|volume| volume.chains().any(|names| volume.position(names, pair).is_some()));
        volumes.iter().try_for_each(|volume| self.adopt_in(volume, pair, copy))
    }

    /// A name refers to one inode for as long as it exists, so only the record must be read again.
    fn adopt_in(&self, volume: &LayeredVolume, pair: Pair, copy: Option<&Path>) -> Result<()> {
        let (dir, _records) = (self.dir(volume.id), self.records.lock());
        let Some(before) = dir.stored()? else { return Ok(()) };
        let (mut record, name) = (before.clone(), self.new_name());
        for names in [&mut record.lower].into_iter().chain(record.captures.values_mut()) {
            let Some(position) = volume.position(names, pair) else { continue };
            names.remove(position + 1);
            if copy.is_some() {
                names[position].clone_from(&name);
            }
        }
        if record == before {
            return Ok(());
        }
        if record.lower != before.lower {
            (record.generation, record.is_stale) = (record.generation + 1, true);
        }
        if let Some(copy) = copy {
            std::fs::hard_link(copy, dir.layer(&name)).context("cannot link the merged layer")?;
        }
        self.store(&dir, &record)
    }
}

/// A program that ends with the agent, and yields the CPU to guests.
fn background(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "nice", "-n", "10"]).arg(program).env("LC_ALL", "C");
    command
}

async fn run(command: &mut Command) -> Result<()> {
    let output = run_tool(command).await?;
    if output.status.success() && !reports_failed_flush(&String::from_utf8_lossy(&output.stderr)) {
        return Ok(());
    }
    Err(driver::DriverError::Failed(qemu::tool_failure(
        "cannot merge the layers",
        String::from_utf8_lossy(&output.stderr).trim(),
    )))
}
