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
}

struct Node {
    key: Key,
    /// The number of its predecessors that have not succeeded.
    waits: usize,
    successors: Vec<usize>,
    result: Option<Result<(), ImportError>>,
}

impl Schedule {
    /// Orders `items` for `action`.
    pub fn new<'a>(items: impl IntoIterator<Item = &'a Item>, action: Action) -> Schedule {
        let graph: Vec<_> = items.into_iter().map(|item| (item.key(), item.needs())).collect();
        Schedule::from_graph(&graph, action)
    }

    fn from_graph(graph: &[(Key, Vec<Key>)], action: Action) -> Schedule {
        let positions: BTreeMap<&Key, usize> = graph.iter().map(|(key, _)| key).zip(0..).collect();
        let mut nodes: Vec<Node> = graph
            .iter()
            .map(|(key, _)| Node { key: key.clone(), waits: 0, successors: Vec::new(), result: None })
            .collect();
        for (position, (_, needs)) in graph.iter().enumerate() {
            // A need outside the manifest was imported earlier, or else the create path refuses the item.
            let known = needs.iter().filter_map(|key| positions.get(key).copied());
            for needed in known.filter(|needed| *needed != position) {
                let first = if action.is_reverse() { position } else { needed };
                let second = if action.is_reverse() { needed } else { position };
                nodes[first].successors.push(second);
                nodes[second].waits += 1;
            }
        }
        let ready = (0..nodes.len()).filter(|position| nodes[*position].waits == 0).collect();
        Schedule { nodes, ready }
    }

    /// The items whose predecessors have all succeeded. Each needs a [`Schedule::record`] before the next wave.
    pub fn next_wave(&mut self) -> Option<Vec<usize>> {
        self.ready.sort_unstable();
        Some(std::mem::take(&mut self.ready)).filter(|wave| !wave.is_empty())
    }

    /// Records the result of an item. A failure blocks all of its successors.
    pub fn record(&mut self, position: usize, result: Result<(), ImportError>) {
        let mut successors = std::mem::take(&mut self.nodes[position].successors);
        let cause = result.is_err().then(|| self.nodes[position].key.clone());
        self.nodes[position].result = Some(result);
        while let Some(successor) = successors.pop() {
            let node = &mut self.nodes[successor];
            if let Some(cause) = &cause {
                node.result.get_or_insert_with(|| Err(ImportError::Blocked(cause.clone())));
                successors.append(&mut node.successors);
            } else {
                node.waits -= 1;
                self.ready.extend((node.waits == 0).then_some(successor));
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
    fn cycle_is_refused() {
        let mut schedule = schedule(&[&[1], &[0], &[]], Action::Create);
        assert_eq!(run(&mut schedule, None), [vec![2]]);
        assert!(matches!(schedule.finish()[..], [Err(ImportError::Refused(_)), Err(ImportError::Refused(_)), Ok(())]));
    }
}
