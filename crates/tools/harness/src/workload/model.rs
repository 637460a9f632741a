//! A tenant's knowledge of its servers, from the responses alone, and the comparison with the servers that the API shows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use serde_json::Value;

use crate::Machine;

/// The progress of a server's deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Deletion {
    #[default]
    NotRequested,
    Requested,
    Acknowledged,
}

/// One server, as its tenant knows it.
#[derive(Clone, Debug, Default)]
pub(super) struct ServerModel {
    /// From an acknowledgement or a listing. Once it is set, the server must exist.
    pub(super) id: Option<String>,
    /// When its creation was acknowledged.
    pub(super) acknowledged: Option<Instant>,
    pub(super) deletion: Deletion,
    /// The last acknowledged value of the metadata item `mark`.
    pub(super) mark: Option<usize>,
    /// Values of that item from requests with an unknown outcome.
    pub(super) possible_marks: BTreeSet<usize>,
    /// The PID of its guest, as long as no request could have changed it.
    pub(super) pid: Option<u32>,
    /// An action has an unknown outcome, and may change the PID at any moment.
    pub(super) has_unknown_action: bool,
}

impl ServerModel {
    fn must_exist(&self) -> bool {
        self.id.is_some() && self.deletion == Deletion::NotRequested
    }

    fn check_mark(&self, shown: &Value) -> Option<String> {
        let mark: Option<usize> = shown["metadata"]["mark"].as_str().and_then(|mark| mark.parse().ok());
        let is_possible = mark == self.mark || mark.is_some_and(|mark| self.possible_marks.contains(&mark));
        (!is_possible).then(|| format!("has the metadata {mark:?}"))
    }

    /// Checks that the guest still has its recorded PID, or records the PID once the server is idle.
    fn track_pid(&mut self, shown: &Value, machine: &Machine) -> Option<String> {
        if self.has_unknown_action || !self.must_exist() {
            return None;
        }
        let running = machine.processes().remove(self.id.as_ref()?).unwrap_or_default();
        if let Some(pid) = self.pid {
            return (running != BTreeSet::from([pid])).then(|| format!("runs as {running:?} without a request"));
        }
        if shown["status"] == "ACTIVE" && shown["OS-EXT-STS:task_state"].is_null() {
            self.pid = running.first().copied();
        }
        None
    }
}

/// The name and id of a server that must exist.
pub(super) struct ServerRef {
    pub(super) name: String,
    pub(super) id: String,
}

/// All servers that a tenant has requested. The checks return their violations.
#[derive(Default)]
pub(super) struct Model {
    /// By name, which is unique so that duplicates are detected.
    pub(super) servers: BTreeMap<String, ServerModel>,
    /// The machine that runs the guests, if they are real.
    pub(super) machine: Option<Machine>,
}

impl Model {
    pub(super) fn server(&mut self, name: &str) -> &mut ServerModel {
        self.servers.get_mut(name).expect("the tenant has requested this server")
    }

    pub(super) fn existing(&self) -> Vec<ServerRef> {
        let existing = self.servers.iter().filter(|(_, known)| known.must_exist());
        existing.filter_map(|(name, known)| Some(ServerRef { name: name.clone(), id: known.id.clone()? })).collect()
    }

    /// Checks a shown server against the acknowledgements, and records it.
    pub(super) fn check_shown(&mut self, shown: &Value) -> Option<String> {
        let name = shown["name"].as_str().unwrap_or_default();
        let Some(known) = self.servers.get_mut(name) else { return Some(format!("no tenant requested {shown}")) };
        let id = shown["id"].as_str().unwrap_or_default();
        if known.id.get_or_insert_with(|| id.to_owned()) != id {
            return Some(format!("there are two servers {name}: {known:?} and {shown}"));
        }
        let contradiction = known.check_mark(shown).or_else(|| known.track_pid(shown, self.machine.as_ref()?))?;
        Some(format!("{name} ({known:?}) {contradiction}"))
    }

    /// The same for a complete list.
    pub(super) fn check_list(&mut self, listed: &[Value]) -> Vec<String> {
        let mut violations = Vec::new();
        for ServerRef { name, id } in self.existing() {
            if !listed.iter().any(|shown| shown["name"] == name) {
                violations.push(format!("{name} ({id}) was acknowledged and is not listed"));
            }
        }
        violations.extend(listed.iter().filter_map(|shown| self.check_shown(shown)));
        violations
    }

    /// The same for the list of an idle cell, in which deletions have completed.
    pub(super) fn check_final_list(&mut self, listed: &[Value]) -> Vec<String> {
        let mut violations = self.check_list(listed);
        for (name, known) in &self.servers {
            let count = listed.iter().filter(|shown| shown["name"] == *name).count();
            if count > 0 && known.deletion == Deletion::Acknowledged {
                violations.push(format!("{name} ({known:?}) was deleted but still exists"));
            } else if count > 1 {
                violations.push(format!("{name} is listed {count} times"));
            }
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A model with the server `web`, whose creation has an unknown outcome.
    fn model() -> Model {
        Model { servers: BTreeMap::from([("web".to_owned(), ServerModel::default())]), machine: None }
    }

    fn web(id: &str) -> Value {
        json!({ "name": "web", "id": id })
    }

    #[test]
    fn server_must_exist_once_it_was_listed() {
        let mut model = model();
        assert!(model.check_list(&[]).is_empty());
        assert!(model.check_list(&[web("1")]).is_empty());
        assert!(model.check_list(&[])[0].contains("not listed"));
    }

    #[test]
    fn duplicate_and_unrequested_servers_are_violations() {
        assert!(model().check_list(&[web("1"), web("2")])[0].contains("two servers"));
        assert!(model().check_list(&[json!({ "name": "db" })])[0].contains("no tenant requested"));
    }

    #[test]
    fn deleted_server_may_be_listed_until_the_cell_is_idle() {
        let mut model = model();
        model.server("web").deletion = Deletion::Acknowledged;
        assert!(model.check_list(&[web("1")]).is_empty());
        assert!(model.check_final_list(&[web("1")])[0].contains("still exists"));
    }

    #[test]
    fn metadata_is_acknowledged_or_has_an_unknown_outcome() {
        let known = ServerModel { mark: Some(2), possible_marks: BTreeSet::from([3]), ..ServerModel::default() };
        let allowed =
            ["", "1", "2", "3"].map(|mark| known.check_mark(&json!({ "metadata": { "mark": mark } })).is_none());
        assert_eq!(allowed, [false, false, true, true]);
    }
}
