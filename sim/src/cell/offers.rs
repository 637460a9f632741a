//! The devices that the operator declares for nodes. Like the file on a real node, they outlive the agent.

use std::collections::{BTreeMap, BTreeSet};

use agent::OfferOverrides;
use driver::Part;
use parking_lot::Mutex;
use placement::Provider;
use store::Reader;

/// The declared parts of each node.
#[derive(Default)]
pub struct Offers(Mutex<BTreeMap<String, Vec<Part>>>);

impl Offers {
    /// Declares `count` devices for `node`, and passes them to its agent if that runs.
    pub(crate) fn declare(&self, node: &str, prefix: &str, count: usize, agent: Option<&agent::Node>) {
        let part = |number| Part {
            name: format!("{prefix}{number}"),
            resources: BTreeMap::from([("CUSTOM_CARD".to_owned(), 1)]),
            traits: BTreeSet::from([format!("CUSTOM_SWITCH_{}", number / 8)]),
        };
        self.replace(node, (0..count).map(part).collect(), agent);
    }

    /// The same for any parts.
    pub(crate) fn replace(&self, node: &str, parts: Vec<Part>, agent: Option<&agent::Node>) {
        self.0.lock().insert(node.to_owned(), parts);
        if let Some(agent) = agent {
            self.apply(agent);
        }
    }

    /// Passes its devices to an agent.
    pub(crate) fn apply(&self, agent: &agent::Node) {
        let parts = self.0.lock().get(agent.name()).cloned().unwrap_or_default();
        agent.offers(OfferOverrides { parts, ..OfferOverrides::default() });
    }

    /// The violation of the invariant that, once the cell is idle, each declared device has exactly one provider, and no
    /// other device has one.
    pub(crate) fn violation(&self, reader: &Reader<'_>) -> Option<String> {
        let offers = self.0.lock();
        let declared =
            offers.iter().flat_map(|(node, parts)| parts.iter().map(move |it| format!("{node}_{}", it.name)));
        let mut declared: Vec<String> = declared.collect();
        let providers = reader.all::<Provider>().filter_map(Result::ok).map(|(provider, _)| provider);
        let mut stored: Vec<String> = providers.filter(|it| it.parent.is_some()).map(|it| it.name).collect();
        declared.sort();
        stored.sort();
        (declared != stored).then(|| format!("the nodes have the parts {declared:?}, but {stored:?} are shown"))
    }
}
