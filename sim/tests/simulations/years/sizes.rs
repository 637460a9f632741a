//! The sizes of a cell at the end of a year, and their comparison.

use std::collections::{BTreeMap, BTreeSet};

use store::{Key, KeyRange};
use world_sim::disk::SimDisk;

use super::cloud::Cloud;

const HEAP: &str = "heap";
/// A recorder reuses a bounded number of buffers, each of which can double once. That takes years here, and would look like a
/// leak of the heap.
const RECORDER_BUFFERS: &str = "recorder: buffers";
/// The heap may grow by this much for each tenant. Some bounded caches do not fill in five years: the scheduler's decisions,
/// decoded records, signatures, and the ids of ended operations. The tables of the last two double in the fifth year, which
/// accounts for 1,400 bytes.
const HEAP_BYTES_PER_TENANT: usize = 5120;
/// The spans that fill the ring of a process.
const RING_SPANS: usize = 32_768;

/// The size of a table, a key prefix or a kind of files.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    count: usize,
    bytes: usize,
}

/// Sizes by name.
#[derive(Default)]
pub(super) struct Sizes(BTreeMap<String, Size>);

impl Sizes {
    fn add(&mut self, name: impl Into<String>, bytes: usize) {
        let size = self.0.entry(name.into()).or_default();
        size.count += 1;
        size.bytes += bytes;
    }

    fn get(&self, name: &str) -> Size {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Adds the files by their top-level name. Returns their bytes, which a simulated disk holds on the heap.
    fn add_disk(&mut self, host: &str, disk: &SimDisk) -> usize {
        let files = disk.copy();
        for (path, content) in &files {
            self.add(format!("{host}: {}", path.split('/').next().unwrap_or_default()), content.len());
        }
        let bytes = files.values().map(Vec::len).sum();
        // The copies have no spare capacity.
        disk.replace(files);
        bytes
    }
}

pub(super) async fn measure(cloud: &Cloud) -> Sizes {
    let cell = &cloud.cell;
    let mut sizes = Sizes::default();
    cloud.view().try_complete().expect("it is loaded").peek(|reader| {
        for (key, entry) in reader.range(KeyRange::all()) {
            let bytes = key.as_bytes().len() + entry.record().map_or(size_of::<u64>(), |record| record.len());
            sizes.add(format!("store: {}", find_prefix(key)), bytes);
        }
        assert_eq!(records::audit::balance(reader).len(), 0, "the accounts balance");
    });
    for (name, node) in cell.running_nodes() {
        for entry in node.live() {
            sizes.add("agent: live entries", agent_core::encode(&name, &entry).len());
        }
    }
    for (_, files) in cell.blobs.content().await {
        files.values().for_each(|content| sizes.add("blobs", content.len()));
    }
    for recorder in &cloud.recorders {
        let (recordings, _) = recorder.recordings(&recording::Query::default(), usize::MAX).await;
        recordings.iter().for_each(|recording| sizes.add("recordings", prost::Message::encoded_len(recording)));
        sizes.add(RECORDER_BUFFERS, recorder.retained_bytes());
    }
    let on_disks = sizes.add_disk("agent", &cell.disk(0)) + sizes.add_disk("control", &cloud.audit_disk);
    // A ring that is still filling would look like a leak.
    for ring in cell.node_rings().iter().chain([&cloud.control.ring]) {
        let cx = telemetry::Cx::root(ring, None, ring.world().now());
        (0..RING_SPANS).for_each(|_| drop(cx.span("filler")));
    }
    cell.forget_history();
    let heap = usize::try_from(sim::allocator::live_bytes()).expect("it is in memory");
    sizes.add(HEAP, heap - on_disks - sizes.get(RECORDER_BUFFERS).bytes);
    sizes
}

/// The table of `key`, or else its parts before the first id.
fn find_prefix(key: &Key) -> String {
    if let Some(table) = records::table_of(key.as_bytes()) {
        return table.prefix.to_owned();
    }
    let text = key.to_text();
    text.split_inclusive('/').take_while(|part| !part.contains(|letter: char| letter.is_ascii_digit())).collect()
}

/// The sizes that have grown while this many `tenants` arrived and left.
pub(super) fn find_growth(earlier: &Sizes, later: &Sizes, tenants: usize) -> Vec<String> {
    let mut grown = Vec::new();
    for (name, after) in &later.0 {
        let before = earlier.get(name);
        let has_grown = match name.as_str() {
            HEAP => after.bytes > before.bytes + tenants * HEAP_BYTES_PER_TENANT,
            // The size of a log depends on the time of the last compaction.
            "agent: agent.wal" | "agent: neighbours.wal" => agent_core::rewrite_due(after.bytes as u64, 0),
            // Placements vary, and revisions gain digits. A steady leak would add two thirds.
            _ => after.count > before.count * 6 / 5 + 2 || after.bytes > before.bytes * 6 / 5 + 256,
        };
        if has_grown {
            grown.push(format!("{name}: from {before:?} to {after:?}"));
        }
    }
    grown
}

/// A row for each name, with the count and the bytes of each year.
pub(super) fn format_table(years: &[Sizes]) -> String {
    let names: BTreeSet<&String> = years.iter().flat_map(|sizes| sizes.0.keys()).collect();
    let format_row = |name: &String| {
        let cells =
            years.iter().map(|sizes| sizes.get(name)).map(|size| format!("{:>6} {:>9}", size.count, size.bytes));
        format!("{name:<32}{}\n", cells.collect::<String>())
    };
    names.into_iter().map(format_row).collect()
}
