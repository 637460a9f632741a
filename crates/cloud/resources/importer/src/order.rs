//! The order in which an action reaches the items of a manifest: in waves of independent items. Pure.

use std::collections::BTreeMap;

use crate::action::Action;
use crate::error::ImportError;
use crate::item::Item;
use crate::key::Key;

/// The progress of one action. Items are named by their positions in the manifest.
pub struct Schedule {
    nodes: Vec<Node>,
    ready: Vec<usize>,
    ignores_failures: bool,
}

/// An item with the positions of those that precede it.
pub struct Predecessors {
    /// The item.
    pub key: Key,
    /// These must succeed.
    pub required: Vec<usize>,
    /// These must only have ended.
    pub optional: Vec<usize>,
}

struct Node {
    key: Key,
    /// The number of its predecessors that have not ended, and of the required ones among them.
    waits: usize,
    required_waits: usize,
    successors: Vec<Edge>,
    /// Whether it has been ready, or is blocked.
    is_scheduled: bool,
    result: Option<Result<(), ImportError>>,
}

struct Edge {
    successor: usize,
    is_required: bool,
}

impl Schedule {
    /// Orders `items` for `action`.
    pub fn new<'a>(items: impl IntoIterator<Item = &'a Item>, action: Action) -> Schedule {
        let graph: Vec<_> = items.into_iter().map(|item| (item.key(), item.relations().needs)).collect();
        Schedule::from_graph(&graph, action)
    }

    fn from_graph(graph: &[(Key, Vec<Key>)], action: Action) -> Schedule {
        let positions: BTreeMap<&Key, usize> = graph.iter().map(|(key, _)| key).zip(0..).collect();
        let mut items: Vec<Predecessors> = graph
            .iter()
            .map(|(key, _)| Predecessors { key: key.clone(), required: Vec::new(), optional: Vec::new() })
            .collect();
        for (position, (_, needs)) in graph.iter().enumerate() {
            // A need outside the manifest was imported earlier, or else the create path refuses the item.
            for needed in needs.iter().filter_map(|key| positions.get(key).copied()) {
                let first = if action.is_reverse() { position } else { needed };
                let second = if action.is_reverse() { needed } else { position };
                items[second].required.push(first);
            }
        }
        Schedule::from_predecessors(items)
    }

    /// Orders items whose predecessors are known by position.
    pub fn from_predecessors(items: Vec<Predecessors>) -> Schedule {
        let to_node = |item: &Predecessors| Node {
            key: item.key.clone(),
            waits: 0,
            required_waits: 0,
            successors: Vec::new(),
            is_scheduled: false,
            result: None,
        };
        let mut nodes: Vec<Node> = items.iter().map(to_node).collect();
        for (successor, item) in items.into_iter().enumerate() {
            for (predecessors, is_required) in [(item.required, true), (item.optional, false)] {
                for predecessor in predecessors.into_iter().filter(|predecessor| *predecessor != successor) {
                    nodes[predecessor].successors.push(Edge { successor, is_required });
                    nodes[successor].waits += 1;
                    nodes[successor].required_waits += usize::from(is_required);
                }
            }
            nodes[successor].is_scheduled = nodes[successor].waits == 0;
        }
        let ready = (0..nodes.len()).filter(|position| nodes[*position].is_scheduled).collect();
        Schedule { nodes, ready, ignores_failures: false }
    }

    /// Lets no later failure block a successor.
    pub fn ignore_failures(&mut self) {
        self.ignores_failures = true;
    }

    /// The items that have become ready since the last call. Each needs a [`Schedule::record`].
    pub fn next_wave(&mut self) -> Option<Vec<usize>> {
        self.ready.sort_unstable();
        Some(std::mem::take(&mut self.ready)).filter(|wave| !wave.is_empty())
    }

    /// A wave of the last item that waits only for optional predecessors. For use when no item is ready or running.
    pub fn break_cycle(&mut self) -> Option<Vec<usize>> {
        let position = self.nodes.iter().rposition(|node| !node.is_scheduled && node.required_waits == 0)?;
        self.nodes[position].is_scheduled = true;
        Some(vec![position])
    }

    /// Records the result of an item. A failure blocks all items that require it.
    pub fn record(&mut self, position: usize, result: Result<(), ImportError>) {
        let mut edges = std::mem::take(&mut self.nodes[position].successors);
        let cause = (result.is_err() && !self.ignores_failures).then(|| self.nodes[position].key.clone());
        self.nodes[position].result = Some(result);
        while let Some(Edge { successor, is_required }) = edges.pop() {
            let node = &mut self.nodes[successor];
            node.waits -= 1;
            node.required_waits -= usize::from(is_required);
            if let Some(cause) = cause.as_ref().filter(|_| is_required) {
                node.is_scheduled = true;
                node.result.get_or_insert_with(|| Err(ImportError::Blocked(cause.clone())));
                edges.append(&mut node.successors);
            } else if node.waits == 0 && !node.is_scheduled {
                node.is_scheduled = true;
                self.ready.push(successor);
            }
        }
    }

    /// The result of each item, after the last wave.
    pub fn finish(self) -> Vec<Result<(), ImportError>> {
        let cycle = || Err(ImportError::Refused("it depends on resources that need each other".to_owned()));
        self.nodes.into_iter().map(|node| node.result.unwrap_or_else(cycle)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::ItemKind;

    /// A diamond, a successor of it, and an item that needs itself and one outside the manifest.
    const NEEDS: &[&[usize]] = &[&[], &[0, 0], &[0], &[1, 2], &[3], &[5, 99]];

    fn key(position: usize) -> Key {
        Key::new(ItemKind::Port, position)
    }

    fn schedule(needs: &[&[usize]], action: Action) -> Schedule {
        let graph = needs.iter().enumerate().map(|(at, needs)| (key(at), needs.iter().copied().map(key).collect()));
        Schedule::from_graph(&graph.collect::<Vec<_>>(), action)
    }

    fn run(schedule: &mut Schedule, failing: Option<usize>) -> Vec<Vec<usize>> {
        let mut waves = Vec::new();
        while let Some(wave) = schedule.next_wave() {
            for &at in &wave {
                schedule.record(at, if Some(at) == failing { Err(ImportError::Failed("no".into())) } else { Ok(()) });
            }
            waves.push(wave);
        }
        waves
    }

    #[test]
    fn needs_are_created_first_and_withdrawn_last() {
        assert_eq!(run(&mut schedule(NEEDS, Action::Create), None), [vec![0, 5], vec![1, 2], vec![3], vec![4]]);
        assert_eq!(run(&mut schedule(NEEDS, Action::Withdraw), None), [vec![4, 5], vec![3], vec![1, 2], vec![0]]);
    }

    #[test]
    fn failure_blocks_only_its_successors() {
        let mut schedule = schedule(NEEDS, Action::Create);
        assert_eq!(run(&mut schedule, Some(1)), [vec![0, 5], vec![1, 2]]);
        let blocked = Err(ImportError::Blocked(key(1)));
        assert_eq!(schedule.finish()[2..], [Ok(()), blocked.clone(), blocked, Ok(())]);
    }

    #[test]
    fn optional_predecessors_order_but_never_block() {
        let item = |at, required: &[usize], optional: &[usize]| Predecessors {
            key: key(at),
            required: required.to_vec(),
            optional: optional.to_vec(),
        };
        let items =
            vec![item(0, &[], &[]), item(1, &[0], &[]), item(2, &[], &[1]), item(3, &[], &[4]), item(4, &[3], &[])];
        let mut schedule = Schedule::from_predecessors(items);
        assert_eq!(run(&mut schedule, Some(0)), [vec![0], vec![2]]);
        assert_eq!(schedule.break_cycle(), Some(vec![3]));
        schedule.record(3, Ok(()));
        assert_eq!(run(&mut schedule, None), [vec![4]]);
        assert_eq!(schedule.break_cycle(), None);
    }

    #[test]
    fn cycle_is_refused() {
        let mut schedule = schedule(&[&[1], &[0], &[]], Action::Create);
        assert_eq!(run(&mut schedule, None), [vec![2]]);
        assert!(matches!(schedule.finish()[..], [Err(ImportError::Refused(_)), Err(ImportError::Refused(_)), Ok(())]));
    }
}
