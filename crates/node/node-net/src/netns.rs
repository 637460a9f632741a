//! Named network namespaces: create, configure, list and remove.

use std::io;
use std::path::{Path, PathBuf};

use crate::error::NetError;
use crate::programs::run;
use crate::rtnetlink::{self, Change};
use crate::sys::{has_ipv6, in_namespace};

const DIRECTORY: &str = "/run/netns";

/// Tracks a closed TCP connection for 30 seconds. With the default of 120, a load balancer's 1,500 connections a second
/// and those to its members would fill the table of 262,144. The sysctl exists once any rule has used conntrack.
///
/// Routers retain the default, which stops SNAT from reusing a port that the remote host still has in `TIME_WAIT`.
pub(crate) const SHORT_TIME_WAIT: (&str, &str) = ("netfilter/nf_conntrack_tcp_timeout_time_wait", "30");

/// The namespace's bind-mount file.
pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(DIRECTORY).join(name)
}

/// Runs `action` in a namespace, or on the host.
pub(crate) fn enter<T: Send>(name: Option<&str>, action: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    match name {
        Some(name) => in_namespace(&path(name), action),
        None => action(),
    }
}

/// The names of all namespaces on the machine.
pub(crate) fn list() -> Result<Vec<String>, NetError> {
    let failed = || NetError::io(format!("list {DIRECTORY}"));
    let entries = match std::fs::read_dir(DIRECTORY) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed()(error)),
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry.map_err(failed())?.file_name().into_string());
    }
    names.sort_unstable();
    Ok(names)
}

/// Ensures that the namespace exists. Returns true if it was just created.
pub(crate) fn ensure(name: &str) -> Result<bool, NetError> {
    if path(name).exists() {
        // A crash during creation can leave the file without a namespace behind it.
        if in_namespace(&path(name), || Ok(())).is_ok() {
            return Ok(false);
        }
        run(None, "ip", &["netns", "delete", name], "")?;
    }
    run(None, "ip", &["netns", "add", name], "")?;
    Ok(true)
}

/// Writes sysctls inside the namespace: (path below `/proc/sys/net`, value). IPv6 settings are skipped if the kernel
/// has no IPv6.
pub(crate) fn settings(name: &str, values: &[(&str, &str)]) -> Result<(), NetError> {
    let ipv6 = has_ipv6();
    let write = || write_settings(values, ipv6);
    in_namespace(&path(name), write).map_err(NetError::io(format!("set up the namespace {name}")))
}

/// Sets these IPv6 sysctls of a device to 0: inside the namespace, or on the host.
pub(crate) fn clear_ipv6_settings(namespace: Option<&str>, device: &str, names: &[&str]) -> Result<(), NetError> {
    let paths: Vec<String> = names.iter().map(|name| format!("ipv6/conf/{device}/{name}")).collect();
    let values: Vec<(&str, &str)> = paths.iter().map(|path| (path.as_str(), "0")).collect();
    match namespace {
        Some(namespace) => settings(namespace, &values),
        None => write_settings(&values, has_ipv6()).map_err(NetError::io(format!("set up the device {device}"))),
    }
}

fn write_settings(values: &[(&str, &str)], ipv6: bool) -> io::Result<()> {
    for (setting, value) in values.iter().filter(|(setting, _)| ipv6 || !setting.starts_with("ipv6/")) {
        std::fs::write(Path::new("/proc/sys/net").join(setting), value)
            .map_err(|error| io::Error::new(error.kind(), format!("net/{setting}: {error}")))?;
    }
    Ok(())
}

/// Removes the namespace and all its devices. A guest may still hold a tap's descriptor, which stops working.
pub(crate) fn remove(name: &str) -> Result<(), NetError> {
    if !path(name).exists() {
        return Ok(());
    }
    // The kernel keeps a namespace and its devices as long as any descriptor refers to it. Deleting the devices by name
    // avoids waiting for that.
    if let Ok(links) = rtnetlink::links(Some(name)) {
        let changes: Vec<_> = links.keys().filter(|name| *name != "lo").map(|name| Change::DeleteLink(name)).collect();
        // A device may already have been deleted with its veth peer; the batch continues with the next.
        let _gone = rtnetlink::apply_batch(name, "delete the devices", &changes);
    }
    run(None, "ip", &["netns", "delete", name], "").map(drop)
}

/// Ensures that netfilter can see bridged packets, loading the kernel module if necessary.
pub(crate) fn prepare_bridge_filter() -> Result<(), NetError> {
    let ours = Path::new("/proc/sys/net/bridge");
    if ours.exists() {
        return Ok(());
    }
    run(None, "modprobe", &["br_netfilter"], "")?;
    // Loading it also enables filtering on the host's own bridges, which did not have it before.
    for setting in ["bridge-nf-call-iptables", "bridge-nf-call-ip6tables", "bridge-nf-call-arptables"] {
        std::fs::write(ours.join(setting), "0").map_err(NetError::io(format!("set net/bridge/{setting}")))?;
    }
    Ok(())
}
