//! netplan with systemd-networkd: the NIC's addresses move to a bridge in its YAML file. A further file could not remove them.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::nic::Nic;
use super::{BRIDGE, Files, HEADING, LanError, Manager, Plan, networkd, programs};

const DIRS: [&str; 3] = ["/lib/netplan", "/run/netplan", "/etc/netplan"];
const DEVICE_TYPES: [&str; 3] = ["ethernets", "bonds", "vlans"];
/// The properties of addresses and routes, from netplan(5).
const ADDRESS_KEYS: &str = "addresses dhcp4 dhcp6 dhcp4-overrides dhcp6-overrides dhcp-identifier gateway4 gateway6 nameservers \
    routes routing-policy accept-ra ra-overrides link-local critical optional-addresses ipv6-privacy ipv6-mtu \
    ipv6-address-generation ipv6-address-token";
/// Those of the device, beside the ones that end in `-offload`.
const LINK_KEYS: &str = "match set-name macaddress mtu optional renderer wakeonlan emit-lldp ignore-carrier interfaces parameters \
    id link";

/// The id in netplan's files from which networkd's `file` was generated, if it was.
pub(super) fn find_id(file: &Path) -> Option<&str> {
    file.to_str()?.strip_prefix("/run/systemd/network/10-netplan-")?.strip_suffix(".network")
}

pub(super) fn plan(files: &Files<'_>, nic: &Nic, generated: &Path) -> Result<Plan, LanError> {
    let id = find_id(generated).unwrap_or(&nic.name);
    let mut bridge = Map::from_iter([
        ("interfaces".to_owned(), json!([id])),
        ("macaddress".to_owned(), json!(nic.mac)),
        ("parameters".to_owned(), json!({ "stp": false, "forward-delay": 0 })),
    ]);
    let example = write_yaml(&json!({ "network": { "bridges": { BRIDGE: bridge } } }));
    let example =
        format!("{example}# Move the addresses, routes and name servers of {id} to {BRIDGE}, and run `netplan try`.");
    let refuse = |reason: String| LanError::NotUnderstood { reason, example: example.clone() };

    let mut definitions = Vec::new();
    for path in
        DIRS.iter().flat_map(|dir| files.list(dir)).filter(|path| path.extension().is_some_and(|it| it == "yaml"))
    {
        let text = files.read(&path)?.unwrap_or_default();
        // The parser's error would quote the file, which may have passwords.
        let content: Value =
            serde_saphyr::from_str(&text).map_err(|_| refuse(format!("{} is not valid YAML", path.display())))?;
        if let Some(kind) = DEVICE_TYPES.into_iter().find(|kind| content["network"][kind].get(id).is_some()) {
            definitions.push((path, kind, content));
        }
    }
    let Ok([(path, kind, mut content)]) = <[_; 1]>::try_from(definitions) else {
        return Err(refuse(format!("{id} is not defined in exactly one of netplan's files")));
    };
    // A secret might not survive as it was written, and the plan would show it.
    let has_secret =
        ["\"auth\":", "\"wifis\":", "\"tunnels\":", "\"modems\":"].iter().any(|key| content.to_string().contains(key));
    if !path.starts_with("/etc") || has_secret {
        return Err(refuse(format!("{} is outside /etc, or may contain secrets", path.display())));
    }
    let device = &mut content["network"][kind][id];
    let mut link = Map::new();
    for (key, value) in device.as_object().cloned().unwrap_or_default() {
        let is_among = |keys: &str| keys.split_whitespace().any(|it| it == key);
        if is_among(ADDRESS_KEYS) || is_among("mtu optional renderer") {
            bridge.insert(key.clone(), value.clone());
        }
        if is_among(LINK_KEYS) || key.ends_with("-offload") {
            link.insert(key, value);
        } else if !is_among(ADDRESS_KEYS) {
            return Err(refuse(format!("{} gives {id} the property `{key}`, which is not understood", path.display())));
        }
    }
    *device = link.into();
    content["network"]["bridges"][BRIDGE] = bridge.into();
    let mut changes = vec![files.plan_write(path, format!("{HEADING}\n{}", write_yaml(&content)))?];
    if let Some(section) = networkd::retain_dhcp_identity(files, nic)? {
        let drop_in = format!("/etc/systemd/network/10-netplan-{BRIDGE}.network.d/mainstay-lan.conf");
        changes.push(files.plan_write(drop_in, format!("{HEADING}{section}"))?);
    }
    Ok(Plan { nic: nic.clone(), manager: Manager::Netplan, files: changes })
}

fn write_yaml(value: &Value) -> String {
    serde_saphyr::to_string(value).expect("YAML can express any JSON value")
}

/// `netplan apply` would also restart other links, and may rename them.
pub(super) fn activate(nic: &Nic) -> Result<(), LanError> {
    programs::run("netplan", &["generate"])?;
    networkd::activate(nic)
}
