//! ifupdown: the NIC's stanzas become those of the bridge, and the NIC retains its link options.

use std::path::{Path, PathBuf};

use super::nic::Nic;
use super::{BRIDGE, Files, HEADING, LanError, Manager, Plan, programs};

const MAIN_FILE: &str = "/etc/network/interfaces";
/// The hook of bridge-utils.
const BRIDGE_HOOK: &str = "/etc/network/if-pre-up.d/bridge";
const INCLUDE_DEPTH_MAX: usize = 8;
/// The words that end a stanza, beside those that begin with `allow-`.
const KEYWORDS: &str = "iface auto mapping source source-directory rename no-auto-down no-scripts";
const METHODS: [&str; 4] = ["static", "dhcp", "manual", "auto"];
/// The options of those methods, from interfaces(5). Like all names here, with `-` for `_`.
const ADDRESS_OPTIONS: &str = "address netmask network broadcast gateway metric pointopoint scope hostname leasehours leasetime \
    vendor client accept-ra autoconf privext preferred-lifetime dad-attempts dad-interval dhcp request-prefix ll-attempts \
    ll-interval";
/// The beginnings of the options of ifenslave, vlan and ethtool, and others that concern the device.
const LINK_OPTIONS: &str = "bond- slaves vlan- link- ethernet- offload- hardware- driver- hwaddress media description";
const HOOKS: [&str; 6] = ["pre-up", "up", "post-up", "down", "pre-down", "post-down"];

/// A line with its continuations.
struct Line<'a> {
    text: &'a str,
    words: Vec<&'a str>,
}

fn split_lines(text: &str) -> Vec<Line<'_>> {
    let mut lines = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for part in text.split_inclusive('\n') {
        end += part.len();
        let whole = &text[start..end];
        let is_comment = whole.trim_start().starts_with('#');
        if is_comment || !part.trim_end().ends_with('\\') || end == text.len() {
            let words = whole.split_whitespace().filter(|word| !is_comment && *word != "\\");
            lines.push(Line { text: whole, words: words.collect() });
            start = end;
        }
    }
    lines
}

/// Reads a file, and those that it includes.
fn read_all(files: &Files<'_>, path: &Path, depth: usize, found: &mut Vec<(PathBuf, String)>) -> Result<(), LanError> {
    let is_new = depth < INCLUDE_DEPTH_MAX && !found.iter().any(|(known, _)| known == path);
    let Some(text) = files.read(path)?.filter(|_| is_new) else { return Ok(()) };
    found.push((path.to_owned(), text.clone()));
    for line in split_lines(&text) {
        let [keyword @ ("source" | "source-directory"), patterns @ ..] = line.words.as_slice() else { continue };
        for pattern in patterns.iter().map(|pattern| path.with_file_name(pattern)) {
            let dir = if *keyword == "source" { pattern.parent().unwrap_or(&pattern) } else { &pattern };
            let wanted = pattern.file_name().unwrap_or_default().to_string_lossy();
            for file in files.list(dir) {
                let name = file.file_name().unwrap_or_default().to_string_lossy();
                let is_included = match wanted.split_once('*') {
                    _ if *keyword != "source" => name.chars().all(|it| it.is_ascii_alphanumeric() || "_-".contains(it)),
                    Some((start, end)) => name.starts_with(start) && name.ends_with(end) && !name.starts_with('.'),
                    None => name == wanted,
                };
                if is_included {
                    read_all(files, &file, depth + 1, found)?;
                }
            }
        }
    }
    Ok(())
}

/// The stanzas of the NIC, divided between it and the bridge.
#[derive(Default)]
struct Division {
    link: Vec<String>,
    bridge: Vec<String>,
    uses_dhcp: bool,
}

impl Division {
    fn add_stanza(&mut self, nic: &Nic, words: &[&str]) -> Option<()> {
        let [family @ ("inet" | "inet6"), method] = words else { return None };
        METHODS.contains(method).then_some(())?;
        self.uses_dhcp |= *method == "dhcp";
        let is_first = self.bridge.is_empty();
        self.bridge.push(format!("iface {BRIDGE} {family} {method}"));
        if is_first {
            // With the NIC's MAC address, the neighbours' caches and the DHCP server's leases stay valid.
            let options = [format!("ports {}", nic.name), format!("hw {}", nic.name), "stp off".into(), "fd 0".into()];
            self.bridge.extend(options.map(|option| format!("    bridge_{option}")));
        }
        Some(())
    }

    fn add_option(&mut self, nic: &Nic, words: &[&str]) -> Option<()> {
        let name = words[0].to_lowercase().replace('_', "-");
        let line = format!("    {}", words.join(" "));
        let program = |word: &str| word.rsplit('/').next().unwrap_or_default().to_owned();
        let is_hook = HOOKS.contains(&name.as_str());
        // Only a single command, whose purpose is known.
        let is_simple = !line.trim_end_matches("|| true").contains([';', '&', '|', '`', '(']);
        let command = words.iter().skip(1).filter(|word| !word.starts_with('-')).map(|word| program(word));
        let command: Vec<String> = command.take(2).filter(|_| is_hook && is_simple).collect();
        match command.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
            ["route", ..] | ["ip", "route" | "r" | "rule" | "address" | "addr" | "a"] => {
                let renamed = words.iter().map(|word| if *word == nic.name { BRIDGE } else { word });
                self.bridge.push(format!("    {}", renamed.collect::<Vec<_>>().join(" ")));
            }
            ["ethtool", ..] => self.link.push(line),
            _ if name == "mtu" => {
                self.link.push(line.clone());
                self.bridge.push(line);
            }
            _ if name.starts_with("dns-") || ADDRESS_OPTIONS.split_whitespace().any(|it| it == name) => {
                self.bridge.push(line)
            }
            _ if LINK_OPTIONS.split(' ').any(|start| name.starts_with(start)) => self.link.push(line),
            _ => return None,
        }
        Some(())
    }
}

pub(super) fn plan(files: &Files<'_>, nic: &Nic) -> Result<Plan, LanError> {
    let refuse = |reason: String| LanError::NotUnderstood { reason, example: write_example(nic) };
    let mut sources = Vec::new();
    read_all(files, Path::new(MAIN_FILE), 0, &mut sources)?;
    let mut division = Division::default();
    // The file of the NIC's stanzas, and its text before the first one and without them.
    let mut own: Option<(&Path, String, String)> = None;
    for (path, text) in &sources {
        let mut head = None;
        let mut rest = String::new();
        let mut is_in_stanza = false;
        for line in split_lines(text) {
            let unknown =
                || refuse(format!("{} has `{}`, which is not understood", path.display(), line.words.join(" ")));
            let names = |word: &&str| word.split([':', '=']).any(|part| part == nic.name || part == BRIDGE);
            match line.words.as_slice() {
                ["iface", name, method @ ..] if *name == nic.name => {
                    division.add_stanza(nic, method).ok_or_else(unknown)?;
                    head.get_or_insert_with(|| std::mem::take(&mut rest));
                    is_in_stanza = true;
                    continue;
                }
                // Such as an alias, which would lose its address.
                ["iface" | "mapping" | "rename", others @ ..] if others.iter().any(names) => return Err(unknown()),
                [first, ..] if first.starts_with("allow-") || KEYWORDS.split(' ').any(|it| it == *first) => {
                    is_in_stanza = false;
                }
                words @ [_, ..] if is_in_stanza => {
                    division.add_option(nic, words).ok_or_else(unknown)?;
                    continue;
                }
                _ => {}
            }
            rest.push_str(line.text);
        }
        if let Some(head) = head
            && let Some((other, ..)) = own.replace((path, head, rest))
        {
            return Err(refuse(format!("{} and {} both configure {}", other.display(), path.display(), nic.name)));
        }
    }
    let Some((path, head, rest)) = own else {
        return Err(refuse(format!("neither ifupdown, systemd-networkd nor netplan configures {}", nic.name)));
    };
    if !files.resolve(Path::new(BRIDGE_HOOK)).exists() {
        return Err(LanError::NoBridgeUtils);
    }
    let link: String = division.link.iter().flat_map(|line| [line, "\n"]).collect();
    let existing = format!("{head}iface {} inet manual\n{link}{rest}", nic.name);
    // At the end, since a bond must be up before its bridge.
    let text = format!("{}\n\n{HEADING}\nauto {BRIDGE}\n{}\n", existing.trim_end(), division.bridge.join("\n"));
    let mut changes = vec![files.plan_write(path, text)?];
    // The lease has the client's identifier, without which the server would offer another address.
    if division.uses_dhcp
        && let Some(leases) = files.read(format!("/var/lib/dhcp/dhclient.{}.leases", nic.name))?
    {
        let identifier = leases.lines().filter(|line| line.starts_with("default-duid")).flat_map(|line| [line, "\n"]);
        changes.push(files.plan_write(format!("/var/lib/dhcp/dhclient.{BRIDGE}.leases"), identifier.collect())?);
    }
    Ok(Plan { nic: nic.clone(), manager: Manager::Ifupdown, files: changes })
}

fn write_example(nic: &Nic) -> String {
    let name = &nic.name;
    let address = nic.addresses.first().map_or("ADDRESS/PREFIX", String::as_str);
    let family = if address.contains(':') { "inet6" } else { "inet" };
    let gateway = nic.list_gateways().first().map(|gateway| format!("    gateway {gateway}\n")).unwrap_or_default();
    format!(
        "# {MAIN_FILE}, with bridge-utils\niface {name} inet manual\n\nauto {BRIDGE}\niface {BRIDGE} {family} static\n    \
         address {address}\n{gateway}    bridge_ports {name}\n    bridge_hw {name}\n\n\
         # With another program: a bridge without STP, with the port {name}, its MAC address and its IP addresses."
    )
}

/// Replaces the NIC's configuration with the bridge's. `ifdown` would drop the link, and the switch may need long to raise it.
pub(super) fn activate(nic: &Nic) -> Result<(), LanError> {
    stop_dhcp_clients(&nic.name);
    programs::run("ip", &["address", "flush", "dev", &nic.name, "scope", "global"])?;
    programs::attempt("ip", &["-6", "route", "flush", "dev", &nic.name, "proto", "boot"]);
    programs::run("ifup", &["--force", BRIDGE]).map(drop)
}

/// Removes the bridge, while the files still describe it.
pub(super) fn deactivate(nic: &Nic) {
    stop_dhcp_clients(BRIDGE);
    // Without the hook of bridge-utils, which would set the NIC down.
    programs::attempt("ifdown", &["--force", "--no-scripts", "--ignore-errors", BRIDGE]);
    // That hook has disabled it.
    let _may_lack_ipv6 = std::fs::write(format!("/proc/sys/net/ipv6/conf/{}/disable_ipv6", nic.name), "0");
}

/// Configures the NIC from the restored files.
pub(super) fn reactivate(nic: &Nic) -> Result<(), LanError> {
    let mut arguments = vec!["--force", "--ignore-errors"];
    if ["bond", "vlan"].contains(&nic.kind.as_str()) {
        // The hook of ifenslave sets each port down to add it to the bond, and leaves it down if it is a port already.
        // For a VLAN device such as `bond0.30`, `--force` also runs the hooks of its parent.
        // Neither device was taken down, so the effects of all hooks are still in place.
        arguments.push("--no-scripts");
    }
    arguments.push(&nic.name);
    programs::run("ifup", &arguments).map(drop)
}

/// Stops them without a release of their leases.
fn stop_dhcp_clients(device: &str) {
    for client in ["dhclient", "dhclient6"] {
        let file = format!("/run/{client}.{device}.pid");
        let pid = std::fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok());
        let is_client =
            |pid: &i32| std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it == "dhclient\n");
        if let Some(pid) = pid.filter(is_client).and_then(rustix::process::Pid::from_raw) {
            let _may_have_ended = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        }
    }
    if programs::is_installed("dhcpcd") {
        programs::attempt("dhcpcd", &["--exit", device]);
    }
}
