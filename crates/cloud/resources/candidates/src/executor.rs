//! Runs a candidate search: tree by tree, in steps, within limits.
//!
//! Only a short part runs while the forest is locked: it resolves names, finds the first rows and takes a snapshot. The
//! rest runs on that snapshot, and may pause at any point.
//!
//! With a limit, trees yield candidates round-robin, so that a few candidates cover many trees. Trees in the same
//! aggregates can use the same sharing providers: candidates without any provider of the tree itself are searched only
//! for the first such tree.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use scheduler_core::columns::{Mark, Row};

use crate::answer::CandidateSet;
use crate::forest::Forest;
use crate::plan::Plan;
use crate::request::CandidateRequest;
use crate::search::{Next, Offers, Search, Steps};
use crate::sharing::{ProviderLocation, Sharing};
use crate::tree_table::TreeTable;

/// The step budget of a request. A step examines one provider for one slot, or one provider already chosen.
pub const STEPS_MAX: u64 = 10_000_000;
/// The maximum number of candidates for a request.
pub const CANDIDATES_MAX: usize = 100_000;
/// The maximum number of rows found under the forest's lock; if they do not suffice, the other trees are scanned
/// afterwards.
const ROWS_MAX: usize = 1024;
/// The number of rows found for a request with a small limit.
const ROWS_MIN: usize = 32;
/// The maximum number of trees in the round-robin queue. Further trees yield all their candidates at once.
const WAITING_MAX: usize = 1024;

/// A search in progress.
#[derive(Debug)]
pub struct CandidateSearch {
    plan: Arc<Plan>,
    tree_table: TreeTable,
    sharing: Arc<Sharing>,
    rows: Rows,
    limit: Option<usize>,
    /// The offers of sharing providers, per set of aggregates.
    shared_offers: BTreeMap<Box<[Mark]>, SharedOffers>,
    current: Option<Search>,
    /// Trees that have yielded a candidate and may have more.
    waiting: VecDeque<Search>,
    found: Vec<Box<[ProviderLocation]>>,
    /// Candidates that another tree could yield as well.
    shared: BTreeSet<Box<[ProviderLocation]>>,
    steps_left: u64,
}

/// The offers of the sharing providers in a set of aggregates.
#[derive(Debug)]
struct SharedOffers {
    /// For each slot.
    offers: Arc<[Offers]>,
    /// Whether candidates made only of these providers have been searched.
    searched: bool,
}

/// The state of a search.
#[derive(Debug)]
pub enum Progress {
    /// Not finished yet.
    More(Box<CandidateSearch>),
    /// Finished. A search with a limit may return fewer candidates after [`STEPS_MAX`] steps.
    Done(CandidateSet),
    /// There are more than [`CANDIDATES_MAX`] candidates, or [`STEPS_MAX`] steps found none (without a limit: not all).
    TooExpensive,
}

impl Forest {
    /// Starts a search for `request`. `from` selects the first tree, so that concurrent callers get different
    /// candidates.
    pub fn start_search(&self, request: &CandidateRequest, from: u64) -> Progress {
        let Some(plan) = Plan::new(self, request) else { return Progress::Done(CandidateSet::empty()) };
        let rows = match plan.only_row(self) {
            Some(row) => Rows { found: vec![row].into_iter(), next: 0, left: 0, all: 1 },
            None => {
                let positions = self.trees.slots();
                let from = (from % positions.max(1) as u64) as usize;
                let count = request.limit.map_or(ROWS_MAX, |limit| (limit * 2).clamp(ROWS_MIN, ROWS_MAX));
                let wanted = plan.row_filter(self);
                let found = self.trees.find(&wanted, from).take(count).map(Row::index).collect();
                Rows::new(found, count, from, positions)
            }
        };
        Progress::More(Box::new(CandidateSearch {
            plan: Arc::new(plan),
            tree_table: self.tree_table.clone(),
            sharing: Arc::clone(&self.sharing),
            rows,
            limit: request.limit.map(|limit| limit.min(CANDIDATES_MAX)),
            shared_offers: BTreeMap::new(),
            current: None,
            waiting: VecDeque::new(),
            found: Vec::new(),
            shared: BTreeSet::new(),
            steps_left: STEPS_MAX,
        }))
    }
}

impl CandidateSearch {
    /// Continues for about `steps` steps.
    pub fn resume(mut self: Box<Self>, steps: u64) -> Progress {
        let slice = steps.min(self.steps_left);
        let mut steps = Steps { left: slice };
        loop {
            if self.limit.is_some_and(|limit| self.found.len() >= limit) {
                return Progress::Done(self.into_result());
            }
            if self.found.len() > CANDIDATES_MAX {
                return Progress::TooExpensive;
            }
            if steps.left == 0 {
                self.steps_left -= slice;
                return match (self.steps_left, self.limit, self.found.is_empty()) {
                    (1.., ..) => Progress::More(self),
                    // With a limit, the candidates found so far suffice.
                    (0, Some(_), false) => Progress::Done(self.into_result()),
                    (0, ..) => Progress::TooExpensive,
                };
            }
            if self.current.is_none() {
                self.current = match self.rows.next() {
                    Some(row) => self.search_tree(row, &mut steps),
                    None => match self.waiting.pop_front() {
                        Some(search) => Some(search),
                        None => return Progress::Done(self.into_result()),
                    },
                };
            }
            let Some(search) = &mut self.current else { continue };
            match search.next(&mut steps) {
                Next::Paused => {}
                Next::End => self.current = None,
                Next::Found(positions, all_share) => {
                    if !all_share || self.shared.insert(positions.clone()) {
                        self.found.push(positions);
                    }
                    if search.is_over() {
                        self.current = None;
                    } else if self.limit.is_some() && self.waiting.len() < WAITING_MAX {
                        self.waiting.extend(self.current.take());
                    }
                }
            }
        }
    }

    /// The search anchored at a row's tree, if it may yield candidates.
    fn search_tree(&mut self, row: u32, steps: &mut Steps) -> Option<Search> {
        steps.spend(1);
        let tree = Arc::clone(self.tree_table.get(row)?);
        if !self.plan.may_anchor_at(row, &tree) {
            return None;
        }
        let aggregates = self.sharing.among(&tree.aggregates);
        if aggregates.is_empty() {
            return Search::new(&self.plan, (row, &tree), None, false, steps);
        }
        let stands_alone = tree.stands_alone || (tree.shares && self.plan.requires_spread_aggregates());
        if !self.shared_offers.contains_key(&aggregates) {
            let offers = self.sharing_in(&aggregates, steps);
            self.shared_offers.insert(aggregates.clone(), SharedOffers { offers, searched: false });
        }
        let others = self.shared_offers.get_mut(&aggregates)?;
        let needs_own = !stands_alone && std::mem::replace(&mut others.searched, true);
        Search::new(&self.plan, (row, &tree), Some(&others.offers), needs_own, steps)
    }

    fn sharing_in(&self, aggregates: &[Mark], steps: &mut Steps) -> Arc<[Offers]> {
        let positions = self.sharing.within(aggregates);
        steps.spend(positions.len() * (1 + self.plan.slots.len()));
        let offers = |slot: usize| {
            let mut offers = Offers::default();
            for position in &positions {
                if let Some(tree) = self.tree_table.get(position.row) {
                    offers.add(&self.plan, slot, (position.row, tree), std::iter::once(position.member), false);
                }
            }
            offers
        };
        (0..self.plan.slots.len()).map(offers).collect()
    }

    fn into_result(self) -> CandidateSet {
        CandidateSet { plan: self.plan, tree_table: self.tree_table, found: self.found }
    }
}

/// Rows in search order: those that were found, then all remaining rows if more may match.
#[derive(Debug)]
struct Rows {
    found: std::vec::IntoIter<u32>,
    next: u32,
    left: u32,
    all: u32,
}

impl Rows {
    /// `found` holds the first `count` matches starting at `from`, or all matches.
    fn new(found: Vec<usize>, count: usize, from: usize, all: usize) -> Rows {
        let number = |position: usize| u32::try_from(position).expect("rows are counted by a u32");
        let (next, left) = match found.last() {
            Some(last) if found.len() == count => (last + 1, all - 1 - (last + all - from) % all),
            Some(_) | None => (0, 0),
        };
        let found: Vec<u32> = found.into_iter().map(number).collect();
        Rows { found: found.into_iter(), next: number(next), left: number(left), all: number(all) }
    }
}

impl Iterator for Rows {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        self.found.next().or_else(|| {
            self.left = self.left.checked_sub(1)?;
            let row = self.next % self.all;
            self.next = row + 1;
            Some(row)
        })
    }
}
