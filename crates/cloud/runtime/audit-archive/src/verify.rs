//! Compares the local segment files with the chain, trusting neither the catalog nor the indexes.
//!
//! It walks backwards from the head in the store. Each block must have the hash that its successor records. A signature
//! covers the whole chain before it, so only the last block of each file and those without a successor need theirs
//! checked.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use proto::audit::v1::ReplicaReport;
use signing::Verifier;

use crate::archive::Archive;
use crate::block_set::{self, BlockSet, label};
use crate::chain::{Head, Snapshot};
use crate::index::{self, Summary};
use crate::json::timestamp;
use crate::problems::Topic;
use crate::replica::{first_block, index_name};
use crate::segment::{self, Block, ParsedSegment};

const FINDINGS_MAX: usize = 100;
/// The time that a peer has for a verification, plus [`WAIT_PER_SEGMENT`].
const WAIT_FIRST: Duration = Duration::from_secs(20);
const WAIT_PER_SEGMENT: Duration = Duration::from_millis(500);

impl Archive {
    /// Verifies every replica, the local one first.
    pub async fn verify(&self) -> Vec<ReplicaReport> {
        let segments = u32::try_from(self.replica.segments().len()).unwrap_or(u32::MAX);
        let span = WAIT_FIRST + WAIT_PER_SEGMENT * segments;
        let others = self.peers.all().into_iter().map(|peer| async move {
            let report = match peer.takes_calls() {
                true => self.peers.verify(&peer, span).await,
                false => Err(format!("the process is {}", peer.status.name())),
            };
            let report = report.unwrap_or_else(|error| ReplicaReport { error, ..ReplicaReport::default() });
            ReplicaReport { replica: peer.identity.to_string(), ..report }
        });
        let others = join_all(others);
        let (own, others) = join(Box::pin(verify_replica(self)), others).await;
        std::iter::once(own).chain(others).collect()
    }
}

/// Verifies the local replica. Afterwards it fetches the blocks that turned out to be missing.
pub(crate) async fn verify_replica(archive: &Archive) -> ReplicaReport {
    let report = compare(archive).await.unwrap_or_else(|error| ReplicaReport { error, ..ReplicaReport::default() });
    if report.error.is_empty() {
        let problem = report.findings.first().map(|finding| {
            format!("the audit log failed verification ({finding}): `mainstay audit log verify` lists all findings")
        });
        archive.problems.set(Topic::Verification, problem);
    }
    if let Err(error) = archive.replica.reload().await {
        tracing::warn!(%error, "cannot read the audit log's folder");
    }
    archive.wake_maintenance.notify_one();
    archive.wake_exports();
    ReplicaReport { replica: archive.context.own.to_string(), ..report }
}

async fn compare(archive: &Archive) -> Result<ReplicaReport, String> {
    let replica = &archive.replica;
    let folder = replica.open().await.map_err(|error| error.to_string())?;
    let start = archive.read_head().await?;
    let _a_missing_head_is_a_finding = archive.store_head(&start).await;
    let mut walk = Walk::new(&archive.context.verifier, start.head());
    for name in folder.list().await.map_err(|error| error.to_string())?.into_keys().rev() {
        let Some(first) = first_block(&name) else { continue };
        let Some(content) = replica.read_file(&name).await.map_err(|error| error.to_string())? else { continue };
        let parsed = segment::parse(&content);
        walk.file(&name, first, &parsed);
        let index = replica.read_file(&index_name(first)).await.map_err(|error| error.to_string())?;
        let is_used = |index: &Bytes| Summary::decode(index).is_some_and(|it| it.size == content.len() as u64);
        let differs = |index: Bytes| index != index::build(first, content.len(), &parsed).1;
        if parsed.damage.is_empty() && index.filter(is_used).is_some_and(differs) {
            walk.add_finding(format!("{}: the index differs from its segment; delete the index", index_name(first)));
        }
    }
    Ok(walk.finish(&archive.read_head().await?))
}

/// The state of a verification.
struct Walk<'a> {
    verifier: &'a Verifier,
    head: Option<&'a Head>,
    /// The hashes that visited blocks record for their predecessors.
    expected: BTreeMap<u64, Bytes>,
    intact: BlockSet,
    damaged: BlockSet,
    /// Blocks with an invalid signature, and the first reason.
    unsigned: (BlockSet, String),
    /// Whether the signature of the next block must be checked.
    checks_signature: bool,
    report: ReplicaReport,
}

impl<'a> Walk<'a> {
    fn new(verifier: &'a Verifier, head: Option<&'a Head>) -> Walk<'a> {
        let (expected, intact, damaged, unsigned, report) = Default::default();
        Walk { verifier, head, expected, intact, damaged, unsigned, checks_signature: true, report }
    }

    fn add_finding(&mut self, finding: String) {
        if self.report.findings.len() < FINDINGS_MAX {
            self.report.findings.push(finding);
        }
    }

    fn file(&mut self, name: &str, first: u64, parsed: &ParsedSegment) {
        self.report.segments += 1;
        self.checks_signature = true;
        for damage in &parsed.damage {
            self.add_finding(format!("{name}, {}", damage.description));
            damage.block.into_iter().for_each(|block| self.damaged.insert(block..=block));
        }
        let mut numbers = parsed.blocks.iter().map(|block| block.header.number()).zip(first..=u64::MAX);
        if let Some((found, due)) = numbers.find(|(found, due)| found != due).filter(|_| parsed.damage.is_empty()) {
            let (found, due) = (label(found), label(due));
            self.add_finding(format!("{name}: block {found} is in the position of block {due}"));
        }
        parsed.blocks.iter().rev().for_each(|block| self.block(name, block));
    }

    fn block(&mut self, name: &str, Block { header, .. }: &Block) {
        let (number, hash) = (header.number(), header.hash());
        if self.intact.contains(number) {
            return self.add_finding(format!("{name}: block {} occurs twice in this replica", label(number)));
        }
        let is_linked = self.expected.remove(&number).map(|expected| expected == hash[..]);
        let differs_from_head = self.head.is_some_and(|it| it.header.number() == number && it.header.hash() != hash);
        if is_linked == Some(false) || differs_from_head {
            let witness = if differs_from_head { "the head in the store" } else { "the next block" };
            let (first, last) = (header.fields.first_sequence, header.next_sequence().saturating_sub(1));
            self.add_finding(format!(
                "{name}, block {}: entries {first} to {last} were rewritten; {witness} records another hash",
                label(number)
            ));
        }
        if self.checks_signature || is_linked != Some(true) {
            let checked = header.check_signature(self.verifier);
            self.checks_signature = checked.is_err();
            if let Err(reason) = checked {
                self.unsigned.0.insert(number..=number);
                self.unsigned.1 = format!("{name}: {reason}");
            }
        }
        self.checks_signature |= header.fields.segment_offset == 0;
        // After a restore, a block has two successors. The one in the chain is visited first.
        self.expected.entry(header.fields.previous_number).or_insert_with(|| header.fields.previous_hash.clone());
        self.intact.insert(number..=number);
        self.report.entries += u64::from(header.fields.entries);
    }

    /// Compares the blocks found with those that must exist. Blocks may have been chained or have expired during the
    /// walk, which `end` shows.
    fn finish(mut self, end: &Snapshot) -> ReplicaReport {
        let mut findings = Vec::new();
        if !self.unsigned.0.is_empty() {
            findings.push(format!("invalid signature on {} ({})", self.unsigned.0, self.unsigned.1));
        }
        let expired_below = end.head().map_or(0, |head| head.header.fields.expired_below);
        let present = self.intact.union(&self.damaged).not_below(expired_below);
        if let Some(head) = self.head {
            if let Err(reason) = head.header.check_signature(self.verifier) {
                findings.push(format!("invalid signature on the head in the store: {reason}"));
            }
            for gap in head.retained().not_below(expired_below).without(&present).ranges().take(FINDINGS_MAX) {
                let cause =
                    if *gap.end() == head.header.number() { "the log is truncated" } else { "the log has a gap" };
                findings.push(format!("{cause}: it lacks {}", BlockSet::from(gap)));
            }
            self.report.head_block = label(head.header.number());
            self.report.head_hash = hex::encode(head.header.hash());
            self.report.notes = notes(head, &present);
        }
        let outside =
            end.head().map_or(present.clone(), |head| present.without(&head.retained()).without(&head.lost()));
        let unexplained = outside.not_below(block_set::number(end.store_generation, 0));
        let abandoned = outside.without(&unexplained);
        if !unexplained.is_empty() {
            findings.push(format!("the chain in the store does not include {unexplained}: its head was set back"));
        }
        if !abandoned.is_empty() {
            self.report.notes.push(format!("chained after the backup from which the cell was restored: {abandoned}"));
        }
        self.report.findings.extend(findings);
        self.report
    }
}

/// The recorded reasons for absent blocks.
fn notes(head: &Head, present: &BlockSet) -> Vec<String> {
    let (expired_before_us, lost) = (head.header.fields.expired_before_us, head.lost().without(present));
    let expired =
        (expired_before_us > 0).then(|| format!("entries before {} have expired", timestamp(expired_before_us)));
    let lost = (!lost.is_empty()).then(|| format!("absent when the cell was restored: {lost}"));
    expired.into_iter().chain(lost).collect()
}
