//! The problems of volume pools, from the nodes' reports.

use driver::known_bugs;
use driver::pool::{PoolReport, display_name};
use placement::Node;
use store::Reader;
use telemetry::problems::{Problem, ProblemKind};

/// The most nodes that one problem names.
const NODES_NAMED_MAX: usize = 5;

/// The report of a node that is not connected may be outdated, and its absence is a problem of its own.
pub(super) fn all(reader: &Reader<'_>, is_connected: impl Fn(&str) -> bool) -> Vec<Problem> {
    let pools = config::pools::known(reader);
    if pools.is_empty() {
        return Vec::new();
    }
    let nodes: Vec<Node> =
        reader.all::<Node>().flatten().map(|(it, _)| it).filter(|it| is_connected(&it.name)).collect();
    let mut problems = Vec::new();
    for pool in pools {
        let name = display_name(&pool);
        let mut add = |kind, message: String| problems.push(Problem::new(kind, format!("pool/{name}"), message));
        match volumes::pool::space(reader, &pool) {
            Some(space) if space.is_full() => add(
                ProblemKind::PoolFull,
                format!("the pool {name} is full ({space}), so new volumes are refused: add capacity, or delete data"),
            ),
            Some(space) if space.is_nearly_full() => {
                add(ProblemKind::PoolNearlyFull, format!("the pool {name} has {space}: add capacity, or delete data"));
            }
            Some(_) | None => {}
        }
        if let Some(version) = volumes::pool::bad_version(reader, &pool) {
            for bug in known_bugs::of("Ceph", version).filter_map(|bug| bug.describe(version)) {
                add(ProblemKind::KnownBadVersion, format!("the pool {name}: {bug}"));
            }
        }
        let marker = volumes::pool::marker(reader, &pool);
        let fault = |node: &Node| volumes::pool::fault(PoolReport::of(&node.facts, &pool)?, marker.as_deref());
        let faults: Vec<_> = nodes.iter().filter_map(|node| Some((node.name.as_str(), fault(node)?))).collect();
        if let Some((first, why)) = faults.first() {
            let named: Vec<&str> = faults.iter().take(NODES_NAMED_MAX).map(|(node, _)| *node).collect();
            let message = match faults.len() {
                1 => format!("{first} cannot use the pool {name}: {why}"),
                count => {
                    format!("{count} nodes cannot use the pool {name}, such as {}; {first}: {why}", named.join(", "))
                }
            };
            add(ProblemKind::PoolUnreachable, message);
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use config::{ChangeRequest, Scope, Slot};
    use driver::pool::PoolSpace;
    use placement::ProviderId;
    use store::{Record, Txn, View};

    use super::*;

    #[test]
    fn reports_of_nodes_become_problems_of_pools() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), volumes::indexes()).await.unwrap();
            let set = ChangeRequest::Set(Slot { key: "volume.pools".into(), scope: Scope::Cell }, "a, b, c".into());
            config::change(&world, &view, "operator", &set).await.unwrap();
            let free =
                |free_bytes| PoolReport { space: Some(PoolSpace { total_bytes: 1000, free_bytes }), ..<_>::default() };
            let down = PoolReport { error: Some("timed out".into()), ..PoolReport::default() };
            let mut txn = Txn::new();
            for (name, facts) in [
                ("n1", vec![free(10).to_fact("a"), free(100).to_fact("b"), free(900).to_fact("c")]),
                ("n2", vec![down.to_fact("c")]),
                ("disconnected", vec![down.to_fact("a")]),
            ] {
                let (endpoint, facts) = ("at:1".into(), facts.into_iter().collect());
                let node = Node { endpoint, facts, ..Node::new(name, ProviderId::random(&world)) };
                txn.create(node.key(), node.encode());
            }
            view.store().commit(txn).await.unwrap();

            let found = view.read(|reader| all(reader, |node| node != "disconnected")).await.unwrap();
            let kinds: Vec<_> = found.iter().map(|problem| (problem.subject.as_str(), problem.kind.name())).collect();
            assert_eq!(
                kinds,
                [("pool/a", "pool-full"), ("pool/b", "pool-nearly-full"), ("pool/c", "pool-unreachable")]
            );
            assert_eq!(found[2].message, "n2 cannot use the pool c: timed out");
        });
    }
}
