//! A request resolved against the forest: names become columns, and requirements become slots.
//!
//! A slot is satisfied by one provider: all resources of a group, or one class of a spread (unsuffixed) group.

use std::collections::BTreeSet;
use std::sync::Arc;

use scheduler_core::columns::{Mark, Number, RowFilter};
use world::ids::uuid::Uuid;

use crate::facts::Facts;
use crate::forest::Forest;
use crate::request::{CandidateRequest, Group};
use crate::sharing::ProviderLocation;
use crate::tree::Tree;

/// How many sharing providers are checked before the trees. Their free capacity is checked again for each tree.
const SHARING_CHECKS_MAX: usize = 256;
/// The maximum number of row conditions: a request with a thousand groups must not hold the forest's lock for long.
const CONDITIONS_MAX: usize = 64;

/// A resolved request.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) slots: Vec<Slot>,
    pub(crate) groups: Vec<GroupConstraints>,
    root_required: Vec<Mark>,
    root_forbidden: Vec<Mark>,
    /// Sets of slots whose providers must be in the subtree of one of them.
    pub(crate) same_subtree: Vec<Vec<usize>>,
    pub(crate) isolate: bool,
    pub(crate) nested: bool,
}

/// The resources that one provider must supply.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) group: usize,
    pub(crate) demands: Vec<Demand>,
}

/// An amount of a class.
#[derive(Debug)]
pub(crate) struct Demand {
    pub(crate) class: Number,
    pub(crate) name: Arc<str>,
    pub(crate) amount: u64,
}

/// The constraints on the providers of a group.
#[derive(Debug)]
pub(crate) struct GroupConstraints {
    pub(crate) spread: bool,
    pub(crate) required: Vec<Vec<Mark>>,
    forbidden: Vec<Mark>,
    member_of: Vec<Vec<Mark>>,
    not_member_of: Vec<Mark>,
    in_tree: Option<u32>,
}

impl Plan {
    /// `None`: the request needs something that no provider has.
    pub(crate) fn new(forest: &Forest, request: &CandidateRequest) -> Option<Plan> {
        let groups: Vec<GroupConstraints> =
            request.groups.iter().map(|group| GroupConstraints::new(forest, group)).collect::<Option<_>>()?;
        let mut slots = Vec::new();
        for (at, group) in request.groups.iter().enumerate() {
            let want = |(name, amount): (&String, &u64)| {
                let (name, class) = forest.classes.find_interned(name.as_str())?;
                Some(Demand { class, name, amount: *amount })
            };
            let wants: Vec<Demand> = group.resources.iter().map(want).collect::<Option<_>>()?;
            match group.spread {
                true => slots.extend(wants.into_iter().map(|want| Slot { group: at, demands: vec![want] })),
                false => slots.push(Slot { group: at, demands: wants }),
            }
        }
        let slots_of = |set: &BTreeSet<usize>| {
            let within = slots.iter().enumerate().filter(|(_, slot)| set.contains(&slot.group));
            within.map(|(at, _)| at).collect::<Vec<_>>()
        };
        let trait_mark = |name: &String| forest.traits.find(name.as_str());
        Some(Plan {
            same_subtree: request.same_subtree.iter().map(slots_of).filter(|set| set.len() > 1).collect(),
            root_required: request.root_required.iter().map(trait_mark).collect::<Option<_>>()?,
            root_forbidden: request.root_forbidden.iter().filter_map(trait_mark).collect(),
            isolate: request.isolate,
            nested: request.nested,
            groups,
            slots,
        })
    }

    /// Whether a candidate may be anchored at this tree.
    pub(crate) fn may_anchor_at(&self, row: u32, tree: &Tree) -> bool {
        let Facts { traits, .. } = &*tree.root().facts;
        let spread = self.groups.iter().filter(|terms| terms.spread);
        self.root_required.iter().all(|mark| traits.contains_any(&[*mark]))
            && !traits.contains_any(&self.root_forbidden)
            && spread.into_iter().all(|terms| {
                // An aggregate of the root applies to the whole tree.
                !tree.root().facts.is_in(&terms.not_member_of)
                    && terms.in_tree.is_none_or(|required_row| required_row == row)
            })
    }

    /// Whether the request requires aggregates that a provider may inherit from its root.
    pub(crate) fn requires_spread_aggregates(&self) -> bool {
        self.groups.iter().any(|terms| terms.spread && !terms.member_of.is_empty())
    }

    /// Whether a provider can serve a slot. `is_own`: it belongs to the anchor tree; otherwise it shares with that
    /// tree.
    pub(crate) fn can_serve(&self, slot: &Slot, (row, tree): (u32, &Tree), member: usize, is_own: bool) -> bool {
        let terms = &self.groups[slot.group];
        let facts = &tree.members[member].facts;
        let is_member = |facts: &Facts| terms.member_of.iter().all(|any| facts.is_in(any));
        slot.demands.iter().all(|want| tree.members[member].available_for(want.class, want.amount).is_some())
            && (terms.spread || terms.required.iter().all(|any| facts.traits.contains_any(any)))
            && !facts.traits.contains_any(&terms.forbidden)
            && !facts.is_in(&terms.not_member_of)
            && (is_member(facts) || (terms.spread && is_own && is_member(&tree.root().facts)))
            && terms.in_tree.is_none_or(|required_row| required_row == row && (is_own || !terms.spread))
    }

    /// The conditions that the row of an anchor tree must meet.
    pub(crate) fn row_filter(&self, forest: &Forest) -> RowFilter {
        let mut wanted = RowFilter { all: self.root_required.clone(), ..RowFilter::default() };
        let mut budget = SHARING_CHECKS_MAX;
        let instead: Vec<Option<Vec<Mark>>> =
            self.slots.iter().map(|slot| self.shared(forest, slot, &mut budget)).collect();
        for (slot, instead) in self.slots.iter().zip(&instead) {
            let Some(instead) = instead else { continue };
            for Demand { class, amount, .. } in &slot.demands {
                match instead.is_empty() {
                    true => wanted.amounts.push((*class, *amount)),
                    false => wanted.amounts_or.push((*class, *amount, instead.clone())),
                }
            }
            let terms = &self.groups[slot.group];
            let traits = terms.required.iter().filter(|_| !terms.spread);
            wanted.any.extend(traits.chain(&terms.member_of).map(|any| [any.as_slice(), instead].concat()));
        }
        // The traits of the spread group may come from any provider that serves it.
        let spread = |slot: &Slot| self.groups[slot.group].spread;
        let others = self.slots.iter().zip(&instead).filter(|(slot, _)| spread(slot)).map(|(_, marks)| marks.clone());
        if let Some(others) = others.collect::<Option<Vec<_>>>() {
            let required = self.groups.iter().filter(|terms| terms.spread).flat_map(|terms| &terms.required);
            wanted.any.extend(required.map(|any| [any.clone(), others.concat()].concat()));
        }
        shorten(&mut wanted.amounts);
        shorten(&mut wanted.amounts_or);
        shorten(&mut wanted.any);
        wanted
    }

    /// The conditions on the row of a tree that has a provider which can serve a slot.
    pub(crate) fn row_filter_for(&self, slot: &Slot) -> RowFilter {
        let terms = &self.groups[slot.group];
        let mut wanted = RowFilter {
            amounts: slot.demands.iter().map(|want| (want.class, want.amount)).collect(),
            any: terms.required.iter().chain(&terms.member_of).cloned().collect(),
            ..RowFilter::default()
        };
        shorten(&mut wanted.amounts);
        shorten(&mut wanted.any);
        wanted
    }

    /// The aggregates in which a sharing provider can serve a slot. `None`: there are too many to list.
    fn shared(&self, forest: &Forest, slot: &Slot, budget: &mut usize) -> Option<Vec<Mark>> {
        let serves = |location: ProviderLocation| {
            let tree = forest.tree_table.get(location.row);
            tree.is_some_and(|tree| self.can_serve(slot, (location.row, tree), location.member as usize, false))
        };
        let mut marks = Vec::new();
        for (mark, location) in forest.sharing.all() {
            *budget = budget.checked_sub(1)?;
            if marks.last() != Some(&mark) && serves(location) {
                marks.push(mark);
            }
        }
        Some(marks)
    }

    /// The row of the only possible anchor tree, if the request names it.
    pub(crate) fn only_row(&self, forest: &Forest) -> Option<u32> {
        let named = self.slots.iter().filter_map(|slot| Some((slot, self.groups[slot.group].in_tree?)));
        let mut budget = SHARING_CHECKS_MAX;
        let mut alone =
            named.filter(|(slot, _)| self.shared(forest, slot, &mut budget).is_some_and(|marks| marks.is_empty()));
        alone.next().map(|(_, row)| row)
    }
}

/// Deduplicates and truncates conditions: the omitted ones are checked for each tree.
fn shorten<T: Ord>(conditions: &mut Vec<T>) {
    conditions.sort_unstable();
    conditions.dedup();
    conditions.truncate(CONDITIONS_MAX);
}

impl GroupConstraints {
    fn new(forest: &Forest, group: &Group) -> Option<GroupConstraints> {
        let trait_mark = |name: &String| forest.traits.find(name.as_str());
        let aggregate = |id: &Uuid| forest.aggregates.find(id);
        // A name that no provider has cannot be satisfied if required, and has no effect if forbidden.
        let known = |marks: Vec<Mark>| (!marks.is_empty()).then_some(marks);
        let required = group.required.iter().map(|any| known(any.iter().filter_map(trait_mark).collect()));
        let member_of = group.member_of.iter().map(|any| known(any.iter().filter_map(aggregate).collect()));
        let terms = GroupConstraints {
            spread: group.spread,
            required: required.collect::<Option<_>>()?,
            forbidden: group.forbidden.iter().filter_map(trait_mark).collect(),
            member_of: member_of.collect::<Option<_>>()?,
            not_member_of: group.not_member_of.iter().filter_map(aggregate).collect(),
            in_tree: match group.in_tree {
                Some(id) => Some(forest.row_of(id)?),
                None => None,
            },
        };
        // As in OpenStack, a group without resources must have a required trait or aggregate.
        let is_unconstrained = group.resources.is_empty() && terms.required.is_empty() && terms.member_of.is_empty();
        (!is_unconstrained).then_some(terms)
    }
}
