//! The order of a server's NICs. Nova shows it only as the order of the members of a JSON object, and in diagnostics.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::json::{as_list, as_text};
use crate::source::{Call, Source, SourceError};

#[derive(Deserialize)]
struct Response {
    server: ShownServer,
}

#[derive(Deserialize)]
struct ShownServer {
    #[serde(deserialize_with = "decode_networks")]
    addresses: Vec<Vec<String>>,
}

/// The MAC addresses on each network, in the order of the text. A `Value` would sort the networks by name.
fn decode_networks<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Vec<String>>, D::Error> {
    struct NetworksVisitor;

    impl<'de> Visitor<'de> for NetworksVisitor {
        type Value = Vec<Vec<String>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("addresses by network")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut networks = Vec::new();
            while let Some((_, addresses)) = map.next_entry::<String, Value>()? {
                networks.push(list_macs(&addresses, "OS-EXT-IPS-MAC:mac_addr"));
            }
            Ok(networks)
        }
    }

    deserializer.deserialize_map(NetworksVisitor)
}

fn list_macs(entries: &Value, member: &str) -> Vec<String> {
    let mut macs: Vec<String> = as_list(entries).iter().map(|entry| as_text(&entry[member]).to_owned()).collect();
    macs.dedup();
    macs
}

/// The MAC addresses of `server`, which has `count` NICs, in the guest's order. Those of unknown position are missing.
pub(super) fn read(source: &Source, server: &Call, count: usize) -> Result<Vec<String>, SourceError> {
    let response: Response = source.decode(server.clone())?;
    let networks = response.server.addresses;
    let macs = networks.concat();
    // The addresses omit a NIC without one, and join the NICs of a network even if another one is between them.
    if macs.len() == count && networks.iter().rev().skip(1).all(|network| network.len() == 1) {
        return Ok(macs);
    }
    let diagnosed = match source.get(server.clone().segment("diagnostics")) {
        // The server is stopped, or a policy forbids the call.
        Err(SourceError::Refused { .. }) => return Ok(macs),
        response => list_macs(&response?["nic_details"], "mac_address"),
    };
    Ok(if macs.iter().all(|mac| diagnosed.contains(mac)) { diagnosed } else { macs })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_retain_the_order_of_the_response() {
        let text = r#"{"server": {"addresses": {
            "web": [{"OS-EXT-IPS-MAC:mac_addr": "c"}, {"OS-EXT-IPS-MAC:mac_addr": "c"}],
            "db": [{"OS-EXT-IPS-MAC:mac_addr": "b"}, {"OS-EXT-IPS-MAC:mac_addr": "a"}]}}}"#;
        assert_eq!(serde_json::from_str::<Response>(text).unwrap().server.addresses.concat(), ["c", "b", "a"]);
    }
}
