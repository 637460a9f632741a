//! The placement commands: placement reflects the running servers, and other services can track their own resources in
//! it.

use serde_json::{Value, json};

use super::openstack::{self, Openstack};
use super::output::{row, text};
use super::walk::{NODES, Walk};

pub(super) fn walk(walk: &mut Walk<'_>) -> anyhow::Result<()> {
    servers(&mut walk.os)?;
    // A client process keeps the microversion that it started with.
    let mut login = openstack::admin(&walk.cell.home());
    login.push(("OS_PLACEMENT_API_VERSION".into(), "1.39".into()));
    volumes(&mut Openstack::shell(walk.programs, login)?)
}

fn servers(os: &mut Openstack) -> anyhow::Result<()> {
    let classes = os.json("resource class list")?;
    for class in ["VCPU", "MEMORY_MB", "DISK_GB"] {
        row(&classes, &json!({ "name": class }))?;
    }
    let providers = os.json("resource provider list")?;
    anyhow::ensure!(providers.as_array().is_some_and(|all| all.len() == NODES), "one provider per node: {providers}");
    let server = os.json("server create one --image tiny --flavor m1.small --network private --wait")?;
    let id = text(&server, "/id")?;
    let node = text(&server, "/OS-EXT-SRV-ATTR:hypervisor_hostname")?;
    let provider = text(row(&providers, &json!({ "name": node }))?, "/uuid")?;
    os.lists(&format!("resource provider inventory list {provider}"), &json!({ "resource_class": "MEMORY_MB" }))?;
    for (class, usage) in [("VCPU", 1), ("MEMORY_MB", 512), ("DISK_GB", 5)] {
        let row = json!({ "resource_class": class, "usage": usage });
        os.lists(&format!("resource provider usage show {provider}"), &row)?;
    }
    let claimed = json!({ "resource_provider": provider, "resources": { "VCPU": 1, "MEMORY_MB": 512, "DISK_GB": 5 } });
    os.lists(&format!("resource provider allocation show {id}"), &claimed)?;
    for managed_by_cell in [
        format!("resource provider allocation delete {id}"),
        format!("resource provider delete {provider}"),
        format!("resource provider set {provider} --name mine"),
        format!("resource provider inventory delete {provider}"),
    ] {
        os.refused(&managed_by_cell, "409")?;
    }
    os.done("server delete --wait one")?;
    os.lists(&format!("resource provider usage show {provider}"), &json!({ "resource_class": "VCPU", "usage": 0 }))?;
    let left = os.json(&format!("resource provider allocation show {id}"))?;
    anyhow::ensure!(left == Value::Array(Vec::new()), "a deleted server holds {left}");
    os.refused("resource provider show 00000000-0000-0000-0000-000000000000", "404")?;
    os.refused("resource provider show nonsense", "404")
}

/// Uses placement like an external service that allocates its own disks.
fn volumes(os: &mut Openstack) -> anyhow::Result<()> {
    const AGGREGATE: &str = "a0000000-0000-4000-8000-000000000001";
    const VOLUME: &str = "c0000000-0000-4000-8000-000000000001";
    const OTHER: &str = "c0000000-0000-4000-8000-000000000002";
    os.done("resource class create CUSTOM_IOPS")?;
    os.refused("resource class create CUSTOM_IOPS", "already exists")?;
    os.done("trait create CUSTOM_FAST")?;
    let enclosure = text(&os.json("resource provider create enclosure")?, "/uuid")?;
    let position = json!({ "generation": 0, "root_provider_uuid": enclosure, "parent_provider_uuid": enclosure });
    let disk = os.shows(&format!("resource provider create disk --parent-provider {enclosure}"), &position)?;
    let disk = text(&disk, "/uuid")?;
    os.refused("resource provider create disk", "disk already exists")?;
    let amounts = "--resource DISK_GB=100 --resource DISK_GB:reserved=10 --resource CUSTOM_IOPS=2000";
    let has = json!({ "resource_class": "DISK_GB", "total": 100, "reserved": 10 });
    os.lists(&format!("resource provider inventory set {disk} {amounts}"), &has)?;
    os.lists(&format!("resource provider trait set {disk} --trait CUSTOM_FAST"), &json!({ "name": "CUSTOM_FAST" }))?;
    let group = format!("resource provider aggregate set {disk} --aggregate {AGGREGATE} --generation");
    os.refused(&format!("{group} 1"), "409")?;
    os.lists(&format!("{group} 2"), &json!({ "uuid": AGGREGATE }))?;
    let wanted = format!("--in-tree {enclosure} --member-of {AGGREGATE} --required CUSTOM_FAST,HW_CPU_X86_AVX2");
    os.lists(&format!("resource provider list {wanted} --resource DISK_GB=90"), &json!({ "uuid": disk }))?;
    let found = json!({ "resource provider": disk, "allocation": "CUSTOM_IOPS=500,DISK_GB=60" });
    os.lists("allocation candidate list --resource DISK_GB=60 --resource CUSTOM_IOPS=500", &found)?;

    let owner = "--project-id shop --user-id till --consumer-type VOLUME";
    let take = |consumer: &str| {
        format!("resource provider allocation set {consumer} --allocation rp={disk},DISK_GB=60 {owner}")
    };
    let taken = json!({ "resources": { "DISK_GB": 60 }, "project_id": "shop", "consumer_type": "VOLUME" });
    os.lists(&take(VOLUME), &taken)?;
    os.refused(&take(OTHER), "would exceed the capacity")?;
    os.shows(&format!("resource provider inventory show {disk} DISK_GB"), &json!({ "used": 60 }))?;
    os.refused(&format!("resource provider delete {disk}"), "has allocations")?;
    os.refused("trait delete CUSTOM_FAST", "in use")?;
    os.done(&format!("resource provider allocation delete {VOLUME}"))?;
    os.refused(&format!("resource provider delete {enclosure}"), "has child")?;
    for gone in [disk, enclosure] {
        os.done(&format!("resource provider delete {gone}"))?;
    }
    os.done("trait delete CUSTOM_FAST")?;
    os.refused("trait delete HW_CPU_X86_AVX2", "standard trait")?;
    os.done("resource class delete CUSTOM_IOPS")
}
