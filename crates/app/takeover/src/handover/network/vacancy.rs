//! Takes the MAC and IP addresses off a disabled port, and returns them. OVN then forwards their traffic to the physical
//! network, where the cell answers. The port retains its id, its device and its host.

use serde_json::{Value, json};

use super::resource::Resource;
use crate::document::Document;
use crate::handover::HandoverError;
use crate::json::{get_list, get_text};
use crate::neutron::IS_VACATED;
use crate::source::Source;

const HOST: &str = "binding:host_id";

/// A port that loses its addresses.
pub(super) struct Vacancy<'a> {
    port: Resource<'a>,
    original: &'a Document,
}

impl<'a> Vacancy<'a> {
    pub(super) fn of(original: &'a Document) -> Option<Vacancy<'a>> {
        Resource::of(original).filter(|_| original.body[IS_VACATED] == true).map(|port| Vacancy { port, original })
    }

    /// Whether `current` has none of the original addresses. One from SLAAC follows the MAC address.
    pub(super) fn is_vacant(&self, current: &Value) -> bool {
        current["mac_address"] != self.original.body["mac_address"] && self.count_addresses(current) == 0
    }

    /// Whether `current` has all of them.
    pub(super) fn is_restored(&self, current: &Value) -> bool {
        let original = &self.original.body;
        current["mac_address"] == original["mac_address"]
            && self.count_addresses(current) == get_list(original, "fixed_ips").len()
    }

    fn count_addresses(&self, current: &Value) -> usize {
        get_list(&self.original.body, "fixed_ips")
            .iter()
            .filter(|it| get_list(current, "fixed_ips").contains(it))
            .count()
    }

    pub(super) fn vacate(&self, source: &Source) -> Result<(), HandoverError> {
        // A locally administered address from the port's random id, which a repetition finds again.
        let digits: Vec<char> = self.original.id.chars().filter(char::is_ascii_hexdigit).rev().take(10).collect();
        let mac = digits.chunks(2).fold("0a".to_owned(), |mac, pair| mac + ":" + &String::from_iter(pair));
        self.assign(source, json!({ "mac_address": mac, "fixed_ips": [] }), Vacancy::is_vacant)
    }

    pub(super) fn restore(&self, source: &Source) -> Result<(), HandoverError> {
        let original = &self.original.body;
        self.assign(
            source,
            json!({ "mac_address": original["mac_address"], "fixed_ips": original["fixed_ips"] }),
            Vacancy::is_restored,
        )
    }

    /// Sends the attributes of [`Self::vacate`] with their present values.
    pub(super) fn rehearse(&self, source: &Source) -> Result<(), HandoverError> {
        let build =
            |it: &Value| json!({ "mac_address": it["mac_address"], "fixed_ips": it["fixed_ips"], HOST: it[HOST] });
        self.port.write(source, build).map(drop)
    }

    fn assign(
        &self,
        source: &Source,
        addresses: Value,
        is_done: fn(&Self, &Value) -> bool,
    ) -> Result<(), HandoverError> {
        let original = &self.original.body;
        let assigned = self.port.update(source, |current| {
            // Nova has unbound the port of a deleted server.
            let host = if current["device_id"] == original["device_id"] {
                get_text(original, HOST)
            } else {
                get_text(current, HOST)
            };
            if is_done(self, current) {
                return Ok((get_text(current, HOST) != host).then(|| json!({ HOST: host })));
            }
            // Neutron changes the MAC address only of a port that is not bound.
            let is_bound = !matches!(get_text(current, "binding:vif_type"), "unbound" | "binding_failed");
            if is_bound && current["mac_address"] != addresses["mac_address"] {
                return Ok(Some(json!({ HOST: "" })));
            }
            Ok(Some(addresses.clone()))
        });
        assigned.map(drop)
    }
}
