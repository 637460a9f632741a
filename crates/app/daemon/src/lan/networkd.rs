//! systemd-networkd: new files for the bridge and its port take precedence over the NIC's own, which stays unchanged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::nic::Nic;
use super::{BRIDGE, Files, HEADING, LanError, Manager, Plan, programs};

/// networkd uses the first file that matches a link, by name.
const PREFIX: &str = "/etc/systemd/network/00-mainstay-lan";
/// In ascending precedence.
const DIRS: [&str; 4] =
    ["/usr/lib/systemd/network", "/usr/local/lib/systemd/network", "/run/systemd/network", "/etc/systemd/network"];
/// The sections that describe addresses and routes.
const ADDRESS_SECTIONS: &str =
    "Address Route RoutingPolicyRule DHCP DHCPv4 DHCPv6 IPv6AcceptRA Neighbor NextHop IPv6AddressLabel";
/// The keys of `[Network]` that stay with the NIC.
const PORT_KEYS: [&str; 5] = ["VLAN", "BindCarrier", "LLDP", "EmitLLDP", "Description"];
/// Those that stack other devices on it, or it on them.
const STACKING_KEYS: &str =
    "Bond Bridge VRF BatmanAdvanced KeepMaster MACVLAN MACVTAP IPVLAN IPVTAP IPoIB MACsec Tunnel VXLAN Xfrm";

/// The file with which networkd configures `device`, if it does.
pub(super) fn find_file(device: &str) -> Option<PathBuf> {
    let status = programs::run("networkctl", &["status", "--json=short", device]).ok()?;
    let status: serde_json::Value = serde_json::from_str(&status).ok()?;
    status["NetworkFile"].as_str().filter(|_| status["AdministrativeState"] != "unmanaged").map(PathBuf::from)
}

/// The text of `file` and its drop-ins, without comments and continuations.
fn read_with_drop_ins(files: &Files<'_>, file: &Path) -> Result<String, LanError> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let drop_ins = DIRS.iter().flat_map(|dir| files.list(format!("{dir}/{name}.d")));
    let drop_ins = drop_ins.filter(|path| path.extension().is_some_and(|extension| extension == "conf"));
    let by_name: BTreeMap<_, PathBuf> = drop_ins.map(|path| (path.file_name().map(ToOwned::to_owned), path)).collect();
    let mut text = String::new();
    for path in [file.to_owned()].into_iter().chain(by_name.into_values()) {
        let content = files.read(path)?.unwrap_or_default();
        let lines = content.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(['#', ';']));
        text.extend(lines.flat_map(|line| line.strip_suffix('\\').map_or([line, "\n"], |start| [start, " "])));
    }
    Ok(text)
}

pub(super) fn plan(files: &Files<'_>, nic: &Nic, file: &Path) -> Result<Plan, LanError> {
    let name = &nic.name;
    let device = format!("[NetDev]\nName={BRIDGE}\nKind=bridge\nMACAddress={}\nMTUBytes={}\n", nic.mac, nic.mtu);
    let port_head = format!("[Match]\nName={name}\n\n[Network]\nBridge={BRIDGE}\n");
    let refuse = |reason: String| LanError::NotUnderstood {
        reason: format!("{} {reason}", file.display()),
        example: format!(
            "# {BRIDGE}.netdev\n{device}\n# The file of {name}\n{port_head}\n# {BRIDGE}.network, with the other settings of \
             {name}\n[Match]\nName={BRIDGE}"
        ),
    };
    let port_file = format!("{PREFIX}-port.network");
    let bridge_file = format!("{PREFIX}.network");
    if file.file_name() <= Path::new(&bridge_file).file_name() {
        return Err(refuse(format!("would take precedence over {bridge_file}")));
    }
    let mut port = String::new();
    let mut link = String::new();
    let mut bridge = String::new();
    let mut section = "";
    let text = read_with_drop_ins(files, file)?;
    for line in text.lines() {
        let unknown = || refuse(format!("has `{line}`, which is not understood"));
        if let Some(heading) = line.strip_prefix('[') {
            section = heading.trim_end_matches(']');
            match section {
                "Match" | "Link" => {}
                _ if section == "Network" || ADDRESS_SECTIONS.split(' ').any(|it| it == section) => {
                    bridge.extend(["\n", line, "\n"])
                }
                _ => return Err(unknown()),
            }
            continue;
        }
        let key = line.split_once('=').ok_or_else(unknown)?.0.trim();
        let target = match section {
            "Match" => continue,
            // The state of being online is the bridge's.
            "Link" if key.starts_with("Required") => continue,
            "Link" => &mut link,
            "Network" if STACKING_KEYS.split(' ').any(|it| it == key) => return Err(unknown()),
            "Network" if PORT_KEYS.contains(&key) => &mut port,
            _ => &mut bridge,
        };
        target.extend([line, "\n"]);
    }
    let link = if link.is_empty() { link } else { format!("\n[Link]\n{link}") };
    let heading = format!("{HEADING} {} no longer applies to {name}.", file.display());
    let identity = retain_dhcp_identity(files, nic)?.unwrap_or_default();
    let changes = vec![
        files.plan_write(format!("{PREFIX}.netdev"), format!("{HEADING}\n{device}"))?,
        files.plan_write(port_file, format!("{heading}\n{port_head}{port}{link}"))?,
        files.plan_write(bridge_file, format!("{heading}\n[Match]\nName={BRIDGE}\n{bridge}{identity}"))?,
    ];
    Ok(Plan { nic: nic.clone(), manager: Manager::Networkd, files: changes })
}

/// The section that gives the bridge the NIC's DHCP client identifier. networkd derives a part of that from a link's name.
pub(super) fn retain_dhcp_identity(files: &Files<'_>, nic: &Nic) -> Result<Option<String>, LanError> {
    let lease = files.read(format!("/run/systemd/netif/leases/{}", nic.index))?.unwrap_or_default();
    // The type 255 is followed by the IAID (RFC 4361).
    let iaid = lease.lines().find_map(|line| u32::from_str_radix(line.strip_prefix("CLIENTID=ff")?.get(..8)?, 16).ok());
    Ok(iaid.map(|iaid| format!("\n[DHCPv4]\nIAID={iaid}\n")))
}

/// Applies the present files to the NIC. Unlike a restart, it leaves other links alone.
pub(super) fn activate(nic: &Nic) -> Result<(), LanError> {
    programs::run("networkctl", &["reload"])?;
    programs::run("networkctl", &["reconfigure", &nic.name]).map(drop)
}
