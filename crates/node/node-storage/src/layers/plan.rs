//! Chooses the next merge. A merge replaces two adjacent layers with one of equal content, in every chain that has both.

use std::collections::{BTreeMap, BTreeSet};

use super::chain::Inode;

/// The lower layers that a volume may have once merges have caught up.
pub(super) const DEPTH_MAX: usize = 16;
/// A layer of this size is worth merging into any other.
const SMALL_BYTES: u64 = 1 << 30;

/// The properties of a lower layer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LayerFacts {
    /// The size of its disk.
    pub(super) bytes: u64,
    pub(super) used_bytes: u64,
    pub(super) is_empty: bool,
    /// Whether it has a link that no known chain explains, such as that of the image cache.
    pub(super) has_other_links: bool,
    /// Whether a reader or an outdated holder has it open.
    pub(super) is_busy: bool,
}

/// All lower layers of a directory.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) layers: BTreeMap<Inode, LayerFacts>,
    /// The chains of volumes and of captures, from the bottom up.
    pub(super) volumes: Vec<Vec<Inode>>,
    pub(super) captures: Vec<Vec<Inode>>,
    /// Whether other nodes may read the layers, so that none is written to.
    pub(super) is_shared: bool,
}

/// How the merged layer is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// The upper layer is empty, so the lower one is the result.
    Drop,
    /// The upper layer is written into the lower one. Every chain hides the clusters that change.
    InPlace,
    /// The upper layer is written into a copy of the lower one.
    Copy,
}

/// A lower layer, and the one directly above it.
pub(super) type Pair = (Inode, Inode);

/// Whether merging two layers frees enough to justify its writes. It frees no more than the smaller one takes.
pub(super) fn is_worthwhile(lower_used: u64, upper_used: u64) -> bool {
    upper_used <= SMALL_BYTES.max(lower_used.saturating_mul(4))
}

/// Whether the top of a volume in use may hide enough of the layer below it to be frozen and merged.
pub(super) fn is_top_due(lower_used: u64, top_used: u64) -> bool {
    top_used >= (SMALL_BYTES / 2).max(lower_used / 8)
}

fn pairs(chain: &[Inode]) -> impl Iterator<Item = Pair> {
    chain.windows(2).map(|pair| (pair[0], pair[1]))
}

/// The next merge, except for those in `failed`.
pub(super) fn next(survey: &Survey, failed: &BTreeSet<Pair>) -> Option<(Pair, Method)> {
    let chains = || survey.volumes.iter().chain(&survey.captures);
    // For each layer, what is directly above it; `None`: a top, or the end of a capture.
    let mut above: BTreeMap<Inode, BTreeSet<Option<Inode>>> = BTreeMap::new();
    for chain in chains() {
        for (position, layer) in chain.iter().enumerate() {
            above.entry(*layer).or_default().insert(chain.get(position + 1).copied());
        }
    }
    let facts = |(lower, upper): Pair| (survey.layers[&lower], survey.layers[&upper]);
    let is_always_hidden = |pair: Pair| above[&pair.0].len() == 1 && !facts(pair).0.has_other_links;
    // Growing a file moves its L1 table, which another process may be reading.
    let fits_in_place = |pair: Pair| {
        let (lower, upper) = facts(pair);
        !survey.is_shared && is_always_hidden(pair) && !lower.is_busy && lower.bytes == upper.bytes
    };
    let cost = |pair: &Pair| facts(*pair).0.used_bytes + facts(*pair).1.used_bytes;
    let freeing = |pair: Pair| {
        let (lower, upper) = facts(pair);
        if upper.is_empty && lower.bytes == upper.bytes {
            return Some((0, pair, Method::Drop));
        }
        if !is_always_hidden(pair) || lower.is_busy || !is_worthwhile(lower.used_bytes, upper.used_bytes) {
            return None;
        }
        if fits_in_place(pair) {
            return Some((cost(&pair), pair, Method::InPlace));
        }
        // Other volumes on a share would retain the upper layer beside its copy.
        let is_retained = survey.is_shared && upper.has_other_links;
        (upper.used_bytes >= lower.used_bytes / 2 && !is_retained).then(|| (cost(&pair), pair, Method::Copy))
    };
    let all: BTreeSet<Pair> = chains().flat_map(|chain| pairs(chain)).filter(|pair| !failed.contains(pair)).collect();
    if let Some((_, pair, method)) = all.into_iter().filter_map(freeing).min_by_key(|(cost, ..)| *cost) {
        return Some((pair, method));
    }
    // A merge across the end of a capture would make the next backup read both layers.
    let ends: BTreeSet<Inode> = survey.captures.iter().filter_map(|chain| chain.last().copied()).collect();
    let deep = survey.volumes.iter().filter(|chain| chain.len() > DEPTH_MAX).flat_map(|chain| pairs(chain));
    let pair = deep.filter(|pair| !failed.contains(pair) && !ends.contains(&pair.0)).min_by_key(cost)?;
    Some((pair, if fits_in_place(pair) { Method::InPlace } else { Method::Copy }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn survey(volumes: &[&[Inode]], captures: &[&[Inode]]) -> Survey {
        let facts = LayerFacts { bytes: 100 * GIB, used_bytes: GIB, ..LayerFacts::default() };
        let owned = |chains: &[&[Inode]]| chains.iter().map(|chain| chain.to_vec()).collect();
        Survey {
            layers: (0..50).map(|layer| (layer, facts)).collect(),
            volumes: owned(volumes),
            captures: owned(captures),
            is_shared: false,
        }
    }

    fn with(mut survey: Survey, layer: Inode, change: impl FnOnce(&mut LayerFacts)) -> Option<(Pair, Method)> {
        change(survey.layers.get_mut(&layer).unwrap());
        next(&survey, &BTreeSet::new())
    }

    #[test]
    fn visible_layer_is_never_overwritten() {
        let plain = |survey| with(survey, 0, |_| {});
        assert_eq!(plain(survey(&[&[1, 2], &[1, 2]], &[&[1, 2]])), Some(((1, 2), Method::InPlace)));
        assert_eq!(plain(survey(&[&[1, 2], &[1]], &[])), None, "a snapshot");
        assert_eq!(plain(survey(&[&[1, 2], &[1, 3]], &[])), None, "a clone");
        assert_eq!(plain(survey(&[&[1, 2]], &[&[1]])), None, "a capture");
        assert_eq!(with(survey(&[&[1, 2]], &[]), 1, |it| it.has_other_links = true), None, "a cached image");
        assert_eq!(with(survey(&[&[1, 2]], &[]), 1, |it| it.is_busy = true), None, "a reader");
        assert_eq!(with(survey(&[&[1, 2]], &[]), 2, |it| it.bytes *= 2), Some(((1, 2), Method::Copy)));
        assert_eq!(with(survey(&[&[1, 2], &[1]], &[]), 2, |it| it.is_empty = true), Some(((1, 2), Method::Drop)));
    }

    #[test]
    fn layer_on_a_share_is_never_overwritten() {
        let shared = |chain: &[Inode]| Survey { is_shared: true, ..survey(&[chain], &[]) };
        assert_eq!(with(shared(&[1, 2]), 1, |_| {}), Some(((1, 2), Method::Copy)));
        assert_eq!(with(shared(&[1, 2]), 1, |it| it.used_bytes = 40 * GIB), None);
        assert_eq!(with(shared(&[1, 2]), 2, |it| it.has_other_links = true), None);
    }

    #[test]
    fn large_layer_is_not_copied_for_a_small_gain() {
        assert_eq!(with(survey(&[&[1, 2]], &[]), 2, |it| it.used_bytes = 50 * GIB), None);
        assert_eq!(with(survey(&[&[1, 2]], &[]), 1, |it| (it.bytes, it.used_bytes) = (50 * GIB, 40 * GIB)), None);
    }

    #[test]
    fn deep_chain_merges_its_smallest_pair() {
        let chain: Vec<Inode> = (0..=DEPTH_MAX as u64).collect();
        let snapshots: Vec<&[Inode]> = (1..=chain.len()).map(|depth| &chain[..depth]).collect();
        let deep = || survey(&snapshots, &[&chain[..5]]);
        assert_eq!(with(deep(), 5, |it| it.used_bytes = 1), Some(((5, 6), Method::Copy)), "4 ends a capture");
        assert_eq!(next(&deep(), &[(0, 1)].into()), Some(((1, 2), Method::Copy)));
        assert_eq!(next(&survey(&snapshots[..DEPTH_MAX], &[]), &BTreeSet::new()), None);
    }
}
