//! The nodes that a migration's claim would reject although the scheduler proposes them.
//!
//! Many servers share a requirement, such as a pool, so each requirement is checked against all nodes only once.

use std::collections::BTreeMap;
use std::sync::Arc;

use node_spec::Failure;
use node_spec::hardware::Properties;
use node_spec::trunk::MISSING_FACT;
use placement::Node;
use scheduler_core::HostNo;
use scheduler_core::plan::Obstacles;
use servers::Server;
use servers::migration::MigrationType;
use store::Reader;
use volumes::{VolumeRecord, allocation};

use crate::compatibility::{compare_cpus, find_export};

/// A server that is to migrate.
pub(super) struct Subject<'a> {
    pub(super) server: &'a Server,
    pub(super) volumes: &'a [VolumeRecord],
    pub(super) source: HostNo,
    pub(super) migration_type: MigrationType,
}

/// A check, with all of its inputs apart from the node.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Requirement {
    Cpu { vcpus: u32, ram_mib: u64, extra_specs: BTreeMap<String, String>, hardware: Properties },
    Volume { pool: Option<String> },
    Subports,
    LiveFrom(HostNo),
}

/// The nodes that fail each requirement that was seen so far.
#[derive(Default)]
pub(super) struct ObstacleCache(BTreeMap<Requirement, Arc<Obstacles>>);

impl ObstacleCache {
    /// Those of `nodes` that `subject` cannot use.
    pub(super) fn find(
        &mut self,
        reader: &Reader<'_>,
        nodes: &BTreeMap<HostNo, Node>,
        subject: &Subject<'_>,
    ) -> Vec<Arc<Obstacles>> {
        let check_all = |check: &dyn Fn(&Node) -> Option<Failure>| -> Arc<Obstacles> {
            Arc::new(nodes.iter().filter_map(|(host, node)| Some((*host, check(node)?.to_string()))).collect())
        };
        let mut require = |requirement: Requirement, check: &dyn Fn(&Node) -> Option<Failure>| {
            Arc::clone(self.0.entry(requirement).or_insert_with(|| check_all(check)))
        };
        let Server { flavor, content, .. } = subject.server;
        let cpu = Requirement::Cpu {
            vcpus: flavor.vcpus,
            ram_mib: flavor.ram_mib,
            extra_specs: flavor.extra_specs.clone(),
            hardware: content.hardware.clone(),
        };
        let mut found =
            vec![require(cpu, &|node| servers::cpu::obstacle(&content.hardware, flavor, node).map(Failure::from))];
        for volume in subject.volumes {
            let requirement = Requirement::Volume { pool: volume.pool.clone() };
            found.push(require(requirement, &|node| {
                allocation::check_node(reader, node, volume).err().map(Failure::from)
            }));
        }
        let without_subports = require(Requirement::Subports, &|node| {
            let reason = node.facts.get(MISSING_FACT)?;
            Some(format!("{} cannot connect the subports of a trunk: {reason}", node.name).into())
        });
        // One such node shows whether the server has subports.
        let sample = without_subports.keys().next().and_then(|host| nodes.get(host));
        if sample.is_some_and(|node| servers::trunks::obstacle(reader, subject.server, node).is_some()) {
            found.push(without_subports);
        }
        if subject.migration_type == MigrationType::Live
            && let Some(source) = nodes.get(&subject.source)
        {
            found.push(require(Requirement::LiveFrom(subject.source), &|node| compare_cpus(&source.facts, node)));
            if subject.volumes.iter().filter_map(VolumeRecord::host).any(|host| host != source.name) {
                found.push(check_all(&|node| find_export(subject.volumes, &node.name)));
            }
        }
        found.retain(|obstacles| !obstacles.is_empty());
        found
    }
}
