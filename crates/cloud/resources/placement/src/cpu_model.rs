//! The best CPU model that all KVM nodes of a vendor can run, derived from an index of the models that each node lacks.
//!
//! Nothing is stored for it. A node counts while it is down or disabled, until it is removed.

use std::collections::BTreeMap;
use std::fmt;

use node_spec::cpu_model::{BASELINE, ReportedModels, Vendor};
use store::{Reader, Terms};

use crate::node::Node;

/// The index of nodes by the vendor of their CPU, and by that vendor with each model that they lack.
pub const BY_CPU: &str = "node by CPU";
/// The most nodes that a message names.
const NAMED_MAX: usize = 5;

pub(crate) fn terms(node: &Node, terms: &mut Terms) {
    let Some(reported) = ReportedModels::from_facts(&node.facts).filter(|_| !node.is_retired()) else { return };
    terms.add(reported.vendor.id());
    let lacking = reported.vendor.ranking().filter(|model| !reported.contains(model));
    terms.extend(lacking.map(|model| lacking_term(reported.vendor, model)));
}

fn lacking_term(vendor: Vendor, model: &str) -> String {
    format!("{} lacks {model}", vendor.id())
}

/// The best model of all nodes of `vendor`; `None` if there is no such node. The cost does not depend on their number.
fn best(reader: &Reader<'_>, vendor: Vendor) -> Option<&'static str> {
    reader.keys_by(BY_CPU, vendor.id()).next()?;
    let is_shared = |model: &&str| reader.keys_by(BY_CPU, &lacking_term(vendor, model)).next().is_none();
    Some(vendor.ranking().rev().find(is_shared).unwrap_or(BASELINE))
}

/// The model of new guests, by vendor.
pub fn shared(reader: &Reader<'_>) -> BTreeMap<String, String> {
    let of = |vendor: Vendor| Some((best(reader, vendor)?, vendor.id()));
    Vendor::ALL.into_iter().filter_map(of).map(|(model, vendor)| (vendor.to_owned(), model.to_owned())).collect()
}

/// Nodes without which new guests would get a better model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lowering {
    /// Their names; at least one.
    pub nodes: Vec<String>,
    /// The model that the other nodes of their vendor share.
    pub from: &'static str,
    /// The model of new guests.
    pub to: &'static str,
}

impl fmt::Display for Lowering {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.nodes[..self.nodes.len().min(NAMED_MAX)].join(", "))?;
        if let more @ 1.. = self.nodes.len().saturating_sub(NAMED_MAX) {
            write!(f, " and {more} more nodes")?;
        }
        let verb = if self.nodes.len() == 1 { "lowers" } else { "lower" };
        write!(f, " {verb} the CPU model of new servers from {} to {}", self.from, self.to)
    }
}

/// For each vendor whose nodes differ, the nodes that lower the model.
pub fn lowerings(reader: &Reader<'_>) -> Vec<Lowering> {
    Vendor::ALL.into_iter().filter_map(|vendor| lowering(reader, vendor)).collect()
}

fn lowering(reader: &Reader<'_>, vendor: Vendor) -> Option<Lowering> {
    let (to, all) = (best(reader, vendor)?, reader.count_by(BY_CPU, vendor.id()));
    let mut better = vendor.ranking().skip_while(|model| *model != to).skip(1);
    let next = better.find(|model| reader.count_by(BY_CPU, &lacking_term(vendor, model)) < all)?;
    let term = lacking_term(vendor, next);
    let weak: std::collections::BTreeSet<_> = reader.keys_by(BY_CPU, &term).collect();
    let others_have = |model: &&str| reader.keys_by(BY_CPU, &lacking_term(vendor, model)).all(|key| weak.contains(key));
    let from = vendor.ranking().rev().find(others_have)?;
    let nodes: Vec<String> = reader.by::<Node>(BY_CPU, &term).filter_map(|found| Some(found.ok()?.0.name)).collect();
    (!nodes.is_empty()).then_some(Lowering { nodes, from, to })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use node_spec::cpu_model::{MODELS_FACT, VENDOR_FACT};
    use store::{Record, Txn, View};

    use super::*;
    use crate::ProviderId;

    #[test]
    fn weakest_node_of_a_vendor_sets_the_model() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let report = async |name: &str, endpoint: &str, cpu: Option<(Vendor, &str)>| {
                let mut node = Node { endpoint: endpoint.into(), ..Node::new(name, ProviderId::random(&world)) };
                if let Some((vendor, models)) = cpu {
                    node.facts = [(VENDOR_FACT.into(), vendor.id().into()), (MODELS_FACT.into(), models.into())].into();
                }
                let mut txn = Txn::new();
                match view.read(|reader| reader.get::<Node>(name).unwrap()).await.unwrap() {
                    Some((_, revision)) => txn.replace(node.key(), revision, node.encode()),
                    None => txn.create(node.key(), node.encode()),
                };
                view.store().commit(txn).await.unwrap();
                let (models, lowered) = view.read(|reader| (shared(reader), lowerings(reader))).await.unwrap();
                let lowered: Vec<String> = lowered.iter().map(ToString::to_string).collect();
                (models.into_values().collect::<Vec<_>>().join(" "), lowered.join("; "))
            };
            let plain = |models: &str| (models.to_owned(), String::new());
            let new = Some((Vendor::Intel, "Westmere,Haswell-v2,Broadwell-v2,Icelake-Server-v6"));
            let old = Some((Vendor::Intel, "Westmere,Haswell-v2"));
            assert_eq!(report("fake", "a:1", None).await, plain(""));
            assert_eq!(report("new", "b:1", new).await, plain("Icelake-Server-v6"));
            assert_eq!(report("amd", "c:1", Some((Vendor::Amd, "EPYC-v2"))).await, plain("EPYC-v2 Icelake-Server-v6"));
            let (models, message) = report("old", "d:1", old).await;
            assert_eq!(models, "EPYC-v2 Haswell-v2");
            assert_eq!(message, "old lowers the CPU model of new servers from Icelake-Server-v6 to Haswell-v2");
            assert_eq!(report("old", "", old).await, plain("EPYC-v2 Icelake-Server-v6"));
        });
    }
}
