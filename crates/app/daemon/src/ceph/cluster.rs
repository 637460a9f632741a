//! Queries and commands of the cluster's administrator. They work on hosts with a monitor.

use std::collections::BTreeMap;

use proto::operator::v1::GetCephAccessResponse;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{CephError, POOL, conf, programs};

/// Covers an election, and the failover of the manager.
const SECONDS_MAX: u32 = 40;
/// Ceph's own store has the description of each OSD's disk under this prefix, since a dead disk cannot be asked.
const DISK_KEY: &str = "mainstay/disk/";

/// Runs a command of `ceph`, and returns its output.
pub fn run(arguments: &[&str]) -> Result<String, CephError> {
    programs::run_within(SECONDS_MAX, "ceph", arguments)
}

pub fn query<T: DeserializeOwned>(arguments: &[&str]) -> Result<T, CephError> {
    programs::parse(&format!("ceph {}", arguments.join(" ")), &run(&[arguments, &["--format", "json"]].concat())?)
}

#[derive(Deserialize)]
struct MonitorMap {
    fsid: String,
    mons: Vec<serde_json::Value>,
}

/// The id of the cluster and its monitors, without keys.
pub fn read_monitors() -> Result<GetCephAccessResponse, CephError> {
    let map: MonitorMap = query(&["mon", "dump"])?;
    let describe = |monitor: &serde_json::Value| {
        let address = monitor["public_addrs"]["addrvec"][0]["addr"].as_str()?;
        Some((monitor["name"].as_str()?.to_owned(), address.to_owned()))
    };
    Ok(GetCephAccessResponse {
        fsid: map.fsid,
        monitors: map.mons.iter().filter_map(describe).collect(),
        ..GetCephAccessResponse::default()
    })
}

/// The access of a node, whose user is created if it is new.
pub fn grant_access(node: &str, has_monitor: bool) -> Result<GetCephAccessResponse, CephError> {
    let user = format!("client.{}", conf::name_user(node));
    let client_key =
        run(&["auth", "get-or-create-key", &user, "mon", "profile rbd", "osd", &format!("profile rbd pool={POOL}")])?;
    let admin_key = if has_monitor { read_key(conf::ADMIN_KEYRING, "client.admin")? } else { String::new() };
    Ok(GetCephAccessResponse { client_key, admin_key, ..read_monitors()? })
}

pub(super) fn read_key(keyring: &str, name: &str) -> Result<String, CephError> {
    programs::run("ceph-authtool", &[keyring, "--print-key", "--name", name])
}

/// An entry of the OSD map.
#[derive(Clone, Debug, Deserialize)]
pub struct MappedOsd {
    pub osd: u32,
    pub uuid: String,
    /// The epoch of its last start; 0: it has never run, and so has no data.
    pub up_from: u64,
}

#[derive(Deserialize)]
struct OsdMap {
    osds: Vec<MappedOsd>,
}

/// The OSD map, which each node's own user may read.
pub fn read_osd_map(node: &str) -> Result<Vec<MappedOsd>, CephError> {
    Ok(query::<OsdMap>(&["--id", &conf::name_user(node), "osd", "dump"])?.osds)
}

/// An OSD that has a location.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Osd {
    pub id: u32,
    pub host: String,
    /// The model and the serial number of its disk.
    pub disk: String,
    pub is_up: bool,
    /// Whether Ceph places data on it.
    pub is_in: bool,
    pub bytes: u64,
    pub used_bytes: u64,
}

#[derive(Deserialize)]
struct Tree {
    nodes: Vec<TreeNode>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TreeNode {
    id: i64,
    name: String,
    children: Vec<i64>,
    status: String,
    reweight: f64,
    /// In TiB. Unlike its size, that is known while it is down.
    crush_weight: f64,
    kb_used: u64,
}

/// All OSDs that have ever run, by number.
pub fn list_osds() -> Result<Vec<Osd>, CephError> {
    let tree: Tree = query(&["osd", "df", "tree"])?;
    let disks: BTreeMap<String, String> = query(&["config-key", "dump", DISK_KEY])?;
    let describe = |node: &TreeNode| {
        Some(Osd {
            id: u32::try_from(node.id).ok()?,
            host: tree.nodes.iter().find(|host| host.children.contains(&node.id))?.name.clone(),
            disk: disks.get(&format!("{DISK_KEY}{}", node.id)).cloned().unwrap_or_default(),
            is_up: node.status == "up",
            is_in: node.reweight > 0.0,
            bytes: (node.crush_weight * (1_u64 << 40) as f64) as u64,
            used_bytes: node.kb_used << 10,
        })
    };
    let mut osds: Vec<Osd> = tree.nodes.iter().filter_map(describe).collect();
    osds.sort_by_key(|osd| osd.id);
    Ok(osds)
}

pub fn describe_disk(id: u32, disk: &str) -> Result<(), CephError> {
    run(&["config-key", "set", &format!("{DISK_KEY}{id}"), disk]).map(drop)
}

/// The parts of `ceph status` that do not depend on the manager's modules.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Status {
    pub osdmap: OsdCounts,
    pub pgmap: PgCounts,
    pub mgrmap: Managers,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct OsdCounts {
    pub num_osds: usize,
    pub num_up_osds: usize,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PgCounts {
    pub pgs_by_state: Vec<PgState>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct PgState {
    /// Flags, joined by `+`.
    pub state_name: String,
    pub count: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Managers {
    pub available: bool,
}

pub fn read_status() -> Result<Status, CephError> {
    query(&["status"])
}
