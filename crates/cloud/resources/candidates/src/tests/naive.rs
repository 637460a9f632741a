//! A brute-force reference: tries every provider for every slot and validates each full assignment.

use std::collections::{BTreeMap, BTreeSet};

use placement::{Provider, ProviderId};

use super::CandidateSummary;
use crate::{CandidateRequest, Group};

const SHARES: &str = "MISC_SHARES_VIA_AGGREGATE";

#[derive(Default)]
pub(super) struct BruteForce {
    pub(super) providers: BTreeMap<ProviderId, Provider>,
    pub(super) used: BTreeMap<(ProviderId, String), u64>,
}

/// A slot: a group index and the resources that one provider supplies.
type Part = (usize, Vec<(String, u64)>);

impl BruteForce {
    pub(super) fn answers(&self, request: &CandidateRequest) -> BTreeSet<CandidateSummary> {
        let mut parts: Vec<Part> = Vec::new();
        for (at, group) in request.groups.iter().enumerate() {
            let wants = group.resources.clone().into_iter();
            match group.spread {
                true => parts.extend(wants.map(|want| (at, vec![want]))),
                false => parts.push((at, wants.collect())),
            }
        }
        let mut found = BTreeSet::new();
        for root in self.providers.values().filter(|provider| provider.parent.is_none()) {
            let near: Vec<&Provider> = self.providers.values().filter(|one| self.is_near(root, one)).collect();
            self.try_all(request, &parts, root, &near, &mut Vec::new(), &mut found);
        }
        found
    }

    /// The providers that can serve a whole group by themselves.
    pub(super) fn able(&self, group: &Group) -> BTreeSet<ProviderId> {
        let wants: Vec<(String, u64)> = group.resources.clone().into_iter().collect();
        let able =
            self.providers.values().filter(|one| self.can_serve(group, &wants, &self.providers[&self.root(one)], one));
        able.map(|one| one.id).collect()
    }

    fn above(&self, provider: &Provider) -> Vec<&Provider> {
        let parent = |one: &&Provider| one.parent.map(|parent| &self.providers[&parent]);
        std::iter::successors(Some(&self.providers[&provider.id]), parent).collect()
    }

    fn root(&self, provider: &Provider) -> ProviderId {
        self.above(provider).last().unwrap().id
    }

    fn is_near(&self, root: &Provider, one: &Provider) -> bool {
        let mut tree = self.providers.values().filter(|member| self.root(member) == root.id);
        self.root(one) == root.id
            || (one.has(SHARES) && tree.any(|member| !member.aggregates.is_disjoint(&one.aggregates)))
    }

    fn try_all<'a>(
        &self,
        request: &CandidateRequest,
        parts: &[Part],
        root: &Provider,
        near: &[&'a Provider],
        chosen: &mut Vec<&'a Provider>,
        found: &mut BTreeSet<CandidateSummary>,
    ) {
        if chosen.len() == parts.len() {
            if self.is_valid(request, parts, root, chosen) {
                found.insert(summarize(request, parts, chosen));
            }
            return;
        }
        for one in near {
            let (group, wants) = &parts[chosen.len()];
            if self.can_serve(&request.groups[*group], wants, root, one) {
                chosen.push(one);
                self.try_all(request, parts, root, near, chosen, found);
                chosen.pop();
            }
        }
    }

    /// Whether `one` by itself can serve a part of a group.
    fn can_serve(&self, group: &Group, wants: &[(String, u64)], root: &Provider, one: &Provider) -> bool {
        let is_own = self.root(one) == root.id;
        let is_member = |one: &Provider| group.member_of.iter().all(|any| !one.aggregates.is_disjoint(any));
        let has_capacity = wants.iter().all(|(class, amount)| {
            one.inventories
                .get(class)
                .is_some_and(|inventory| inventory.allows(*amount) && self.free(one, class) >= *amount)
        });
        let is_unconstrained = group.resources.is_empty() && group.required.is_empty() && group.member_of.is_empty();
        has_capacity
            && !is_unconstrained
            && !group.forbidden.iter().any(|name| one.has(name))
            && one.aggregates.is_disjoint(&group.not_member_of)
            && (!group.spread || root.aggregates.is_disjoint(&group.not_member_of))
            && (is_member(one) || (group.spread && is_own && is_member(root)))
            && (group.spread || group.required.iter().all(|any| any.iter().any(|name| one.has(name))))
            && group.in_tree.is_none_or(|tree| {
                let tree = self.providers.get(&tree).map(|tree| self.root(tree));
                tree == Some(self.root(one)) && (is_own || !group.spread)
            })
    }

    fn free(&self, one: &Provider, class: &str) -> u64 {
        let used = self.used.get(&(one.id, class.to_owned())).copied().unwrap_or(0);
        one.inventories[class].capacity().saturating_sub(used)
    }

    fn is_valid(&self, request: &CandidateRequest, parts: &[Part], root: &Provider, chosen: &[&Provider]) -> bool {
        let serving =
            |at: usize| parts.iter().zip(chosen).filter(move |((group, _), _)| *group == at).map(|(_, one)| *one);
        let groups = || request.groups.iter().enumerate();
        let alone: Vec<ProviderId> =
            groups().filter(|(_, group)| !group.spread).flat_map(|(at, _)| serving(at)).map(|one| one.id).collect();
        let has_traits = groups().filter(|(_, group)| group.spread).all(|(at, group)| {
            group.required.iter().all(|any| serving(at).any(|one| any.iter().any(|name| one.has(name))))
        });
        let under_one = request.same_subtree.iter().all(|set| {
            let together: Vec<&Provider> = set.iter().flat_map(|at| serving(*at)).collect();
            together.len() < 2
                || together
                    .iter()
                    .any(|head| together.iter().all(|one| self.above(one).iter().any(|above| above.id == head.id)))
        });
        let of_one_tree =
            |one: &&&Provider| chosen.iter().any(|other| other.id != one.id && self.root(other) == self.root(one));
        let fits = summarize(request, parts, chosen).0.iter().all(|((id, class), amount)| {
            let one = &self.providers[id];
            *amount <= self.free(one, class) && *amount <= one.inventories[class].max_unit
        });
        fits && has_traits
            && under_one
            && request.root_required.iter().all(|name| root.has(name))
            && !request.root_forbidden.iter().any(|name| root.has(name))
            && (!request.isolate || alone.iter().collect::<BTreeSet<_>>().len() == alone.len())
            && (request.nested || !chosen.iter().any(|one| of_one_tree(&one)))
    }
}

fn summarize(request: &CandidateRequest, parts: &[Part], chosen: &[&Provider]) -> CandidateSummary {
    let mut takes = BTreeMap::new();
    let mut served = vec![BTreeSet::new(); request.groups.len()];
    for ((group, wants), one) in parts.iter().zip(chosen) {
        served[*group].insert(one.id);
        for (class, amount) in wants {
            *takes.entry((one.id, class.clone())).or_default() += amount;
        }
    }
    (takes, served)
}
