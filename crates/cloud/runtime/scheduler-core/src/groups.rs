//! Request groups: requirements that one child provider of a host must meet, such as a NUMA cell or a device.
//!
//! Each group of a request gets a different provider, as with Nova's `group_policy=isolate`. That makes the choice a
//! bipartite matching. Only an affinity between groups needs a search.

use std::collections::BTreeMap;

/// The most choices of NUMA cells that are tried for one host. That is all of them for up to 14 cells.
const CELL_CHOICES_MAX: usize = 4096;

/// Requirements that one child provider must meet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestGroup {
    /// Its name, unique in the request.
    pub name: String,
    /// Amounts by resource class.
    pub resources: BTreeMap<String, u64>,
    /// Further amounts by resource class, of which the provider must supply one. The first is preferred.
    pub one_of: Vec<(String, u64)>,
    /// Traits that the provider must have.
    pub required: Vec<String>,
    /// Traits that each name a NUMA cell. If the provider has one, the provider of a group without affinity must have it
    /// too, unless the request has no such group. All groups with an affinity have the same list.
    pub affinity: Vec<String>,
}

impl RequestGroup {
    /// A group of one unit of `class`.
    pub fn unit(name: impl Into<String>, class: impl Into<String>) -> RequestGroup {
        RequestGroup { name: name.into(), resources: BTreeMap::from([(class.into(), 1)]), ..RequestGroup::default() }
    }

    /// The amounts that a provider with this capacity would supply.
    ///
    /// # Errors
    /// An amount that it lacks.
    pub fn amounts(&self, has: impl Fn(&str, u64) -> bool) -> Result<Vec<(&str, u64)>, (&str, u64)> {
        let mut amounts: Vec<_> = self.resources.iter().map(|(class, amount)| (class.as_str(), *amount)).collect();
        if let Some(lacking) = amounts.iter().find(|(class, amount)| !has(class, *amount)) {
            return Err(*lacking);
        }
        if let Some((class, amount)) = self.one_of.last() {
            let found = self.one_of.iter().find(|(class, amount)| has(class, *amount));
            amounts.push(found.map(|(class, amount)| (class.as_str(), *amount)).ok_or((class.as_str(), *amount))?);
        }
        Ok(amounts)
    }

    /// The amount that an error names if the group fits alone, but not beside the others.
    pub fn main_amount(&self) -> (&str, u64) {
        let last = self.resources.iter().next_back().or(self.one_of.last().map(|(class, amount)| (class, amount)));
        last.map_or((self.name.as_str(), 0), |(class, amount)| (class.as_str(), *amount))
    }
}

/// Assigns each group a different provider. `candidates` lists the providers that fit each group, best first.
///
/// # Errors
/// The index of a group that cannot be added to the others.
pub fn assign_providers(
    groups: &[RequestGroup],
    candidates: &[Vec<usize>],
    has_trait: impl Fn(usize, &str) -> bool,
) -> Result<Vec<usize>, usize> {
    let unconstrained = matching(candidates)?;
    let Some(first_device) = groups.iter().position(|group| !group.affinity.is_empty()) else {
        return Ok(unconstrained);
    };
    let (nodes, devices): (Vec<usize>, Vec<usize>) = (0..groups.len()).partition(|at| groups[*at].affinity.is_empty());
    if nodes.is_empty() {
        return Ok(unconstrained);
    }
    let find_cell = |provider: usize| groups[first_device].affinity.iter().position(|name| has_trait(provider, name));
    let cell_of: BTreeMap<usize, Option<usize>> = candidates.iter().flatten().map(|it| (*it, find_cell(*it))).collect();
    let mut cells: Vec<usize> = nodes.iter().flat_map(|group| &candidates[*group]).copied().collect();
    // Cells with a free device come first, so that a search which reaches its limit has tried them.
    let has_device =
        |cell: &usize| devices.iter().flat_map(|group| &candidates[*group]).any(|it| cell_of[it] == cell_of[cell]);
    cells.sort_by_cached_key(|cell| (!has_device(cell), *cell));
    cells.dedup();

    // A choice has as many cells as the guest has nodes, so a matching uses all of them.
    let match_within = |choice: Vec<usize>| {
        let is_allowed = |group: &RequestGroup, provider: usize| {
            let mut chosen = choice.iter().map(|at| cells[*at]);
            if group.affinity.is_empty() {
                return chosen.any(|cell| cell == provider);
            }
            cell_of[&provider].is_none() || chosen.any(|cell| cell_of[&cell] == cell_of[&provider])
        };
        let mut allowed = candidates.to_vec();
        for (group, providers) in groups.iter().zip(&mut allowed) {
            providers.retain(|provider| is_allowed(group, *provider));
        }
        matching(&allowed).ok()
    };
    list_combinations(nodes.len(), cells.len()).take(CELL_CHOICES_MAX).find_map(match_within).ok_or(first_device)
}

/// The sets of `size` numbers below `count`. All sets of low numbers precede those with a higher one.
fn list_combinations(size: usize, count: usize) -> impl Iterator<Item = Vec<usize>> {
    std::iter::successors(Some((0..size).collect()), move |last: &Vec<usize>| {
        let raised = (0..size).find(|at| last[*at] + 1 < last.get(at + 1).copied().unwrap_or(count))?;
        Some((0..raised).chain([last[raised] + 1]).chain(last[raised + 1..].iter().copied()).collect())
    })
}

/// [`assign_providers`] without affinity. The error is the first group that cannot be added to the earlier ones.
fn matching(candidates: &[Vec<usize>]) -> Result<Vec<usize>, usize> {
    let mut holders = BTreeMap::new();
    for group in 0..candidates.len() {
        if !augment(candidates, group, &mut holders, &mut Vec::new()) {
            return Err(group);
        }
    }
    let mut chosen = vec![0; candidates.len()];
    for (provider, group) in holders {
        chosen[group] = provider;
    }
    Ok(chosen)
}

/// Gives `group` a free provider, or one whose holder can be given another.
fn augment(
    candidates: &[Vec<usize>],
    group: usize,
    holders: &mut BTreeMap<usize, usize>,
    seen: &mut Vec<usize>,
) -> bool {
    if let Some(free) = candidates[group].iter().find(|provider| !holders.contains_key(*provider)) {
        holders.insert(*free, group);
        return true;
    }
    for provider in &candidates[group] {
        if !seen.contains(provider) {
            seen.push(*provider);
            let holder = holders[provider];
            if augment(candidates, holder, holders, seen) {
                holders.insert(*provider, group);
                return true;
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClassInventory, Hosts, Node, Policy, Provider, Request, Simulation, decide, explain};

    #[test]
    fn matching_reassigns_earlier_groups() {
        assert_eq!(matching(&[vec![0, 1], vec![0, 1]]), Ok(vec![0, 1]));
        assert_eq!(matching(&[vec![0, 1], vec![1, 2], vec![0]]), Ok(vec![1, 2, 0]));
        assert_eq!(matching(&[vec![0, 1], vec![0], vec![1]]), Err(2));
        assert_eq!(matching(&[vec![]]), Err(0));
    }

    #[test]
    fn devices_with_affinity_share_a_cell_with_the_guest() {
        // Providers 0 to 2 are cells, and the others are devices.
        let cells = ["A", "B", "C", "A", "C", "C", "unknown"];
        let assign = |nodes: &[&[usize]], devices: &[&[usize]]| {
            let device = RequestGroup { affinity: ["A", "B", "C"].map(String::from).into(), ..RequestGroup::default() };
            let groups = [vec![RequestGroup::default(); nodes.len()], vec![device; devices.len()]].concat();
            let candidates: Vec<_> = nodes.iter().chain(devices).map(|providers| providers.to_vec()).collect();
            assign_providers(&groups, &candidates, |provider, name| cells[provider] == name)
        };
        assert_eq!(assign(&[&[0, 1, 2]], &[&[3, 4, 5], &[3, 4, 5]]), Ok(vec![2, 4, 5]));
        assert_eq!(assign(&[&[0, 1, 2], &[0, 1, 2]], &[&[3], &[4]]), Ok(vec![0, 2, 3, 4]));
        assert_eq!(assign(&[&[0, 1, 2]], &[&[3], &[4]]), Err(1));
        assert_eq!(assign(&[&[1]], &[&[3, 6]]), Ok(vec![1, 6]));
        assert_eq!(assign(&[], &[&[3], &[4]]), Ok(vec![3, 4]));
        assert_eq!(list_combinations(7, 14).count(), 3432);
    }

    /// `n1` has one cell of 4 dedicated CPUs, `n2` two cells of 2 with huge pages, `n3` none.
    fn hosts() -> Hosts {
        let provider = |parent: Option<u8>, classes: &[(&str, u64)]| Provider {
            parent: parent.map(|parent| [parent; 16]),
            inventories: classes
                .iter()
                .map(|(class, all)| ((*class).to_owned(), ClassInventory::plain(*all)))
                .collect(),
            ..Provider::default()
        };
        let mut hosts = Hosts::default();
        hosts.change(|changes| {
            for number in 1..=3 {
                changes.provider([number; 16], Some(provider(None, &[("VCPU", 8)])));
                changes.node(&format!("n{number}"), Some(Node { provider: [number; 16], ..Node::default() }));
            }
            changes.provider([10; 16], Some(provider(Some(1), &[("PCPU", 4)])));
            changes.provider([20; 16], Some(provider(Some(2), &[("PCPU", 2), ("SMALL", 8)])));
            changes.provider([21; 16], Some(provider(Some(2), &[("PCPU", 2), ("LARGE", 8)])));
        });
        hosts
    }

    fn request(cpus: &[u64], one_of: &[&str]) -> Request {
        let group = |cpus: &u64| RequestGroup {
            resources: BTreeMap::from([("PCPU".to_owned(), *cpus)]),
            one_of: one_of.iter().map(|class| ((*class).to_owned(), 8)).collect(),
            ..RequestGroup::default()
        };
        Request { groups: cpus.iter().map(group).collect(), limit: 9, ..Request::default() }
    }

    #[test]
    fn groups_need_distinct_parts_of_one_host() {
        let (hosts, policy) = (hosts(), Policy::default());
        let chosen = |request: &Request| -> Vec<String> {
            decide(&hosts, &policy, request).choices.iter().map(|choice| choice.host.to_string()).collect()
        };
        assert_eq!(chosen(&request(&[3], &[])), ["n1"]);
        assert_eq!(chosen(&request(&[2, 2], &[])), ["n2"]);
        assert_eq!(chosen(&request(&[1, 1], &["LARGE", "SMALL"])), ["n2"]);
        assert!(chosen(&request(&[1, 1], &["LARGE"])).is_empty());
        let refusals = explain(&hosts, &policy, &request(&[3], &["LARGE"]));
        let reasons: Vec<_> = refusals.by_reason.iter().map(|(reason, (count, _))| (&**reason, *count)).collect();
        assert_eq!(reasons, [("too little LARGE", 1), ("too little PCPU", 2)]);
    }

    #[test]
    fn simulation_allocates_groups() {
        let fit = Simulation::new(hosts(), &Policy::default(), &request(&[2], &[]), 9).resume(9).unwrap();
        assert_eq!(fit.count(), 4);
    }
}
