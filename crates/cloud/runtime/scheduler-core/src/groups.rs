//! Request groups: requirements that one child provider of a host must meet, such as a NUMA cell or a device.
//!
//! Each group of a request gets a different provider, as with Nova's `group_policy=isolate`. That makes the choice a
//! bipartite matching, which needs no search.

use std::collections::BTreeMap;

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
/// The index of the first group that cannot be added to the earlier ones.
pub fn matching(candidates: &[Vec<usize>]) -> Result<Vec<usize>, usize> {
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
