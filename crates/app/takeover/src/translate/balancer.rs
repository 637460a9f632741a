//! Translates one of Octavia's load balancers, with its objects and the copies of its certificates.

mod objects;

use std::collections::BTreeMap;

use balancers::import::ImportedBalancer;
use balancers::tls::Contents;
use balancers::{Choice, ObjectKind, Provider};
use importer::balancer_import::Item;
use world::Wall;

use self::objects::Translation;
use crate::document::Document;
use crate::findings::Findings;
use crate::members::{Members, Refusal};
use crate::read::balancer::{LISTENERS, OWNS_PORT, POOLS, QUOTA};

pub(super) fn translate(document: &Document, findings: &mut Findings) -> Result<Vec<importer::Item>, Refusal> {
    let members = Members::new(&document.body);
    let status = members.text("provisioning_status")?;
    if status != "ACTIVE" {
        return Err(Refusal(format!("its provisioning status is {status}. Wait until it is ACTIVE, or fail it over")));
    }
    if !members.list("vip_sg_ids")?.is_empty() {
        return Err(Refusal::new(
            "its VIP has security groups, and here it would admit everyone. Use allowed_cidrs instead",
        ));
    }
    members.ignore(&["vip_network_id", "vip_subnet_id", "vip_vnic_type"]);
    let provider = Provider::parse(members.text("provider")?).unwrap_or_else(|_| {
        findings.translate(document, "it gets the provider amphora");
        Provider::Amphora
    });
    let created = members.time("created_at")?.unwrap_or(Wall::from_micros(0));
    let changed = members.time("updated_at")?.unwrap_or(created);
    let mut translation = Translation { document, findings, changed, contents: Contents::new() };
    let vips = members.list("additional_vips")?.iter();
    let balancer = ImportedBalancer {
        id: members.parse("id")?,
        project: members.parse("project_id")?,
        attributes: objects::read_attributes(&members)?,
        created,
        provider,
        vip_port: members.parse("vip_port_id")?,
        vip: members.parse("vip_address")?,
        additional_vips: vips.map(|vip| Members::new(vip).parse("ip_address")).collect::<Result<_, _>>()?,
        listeners: translation.read_each(members.list(LISTENERS)?, Translation::read_listener)?,
        pools: translation.read_each(members.list(POOLS)?, Translation::read_pool)?,
        contents: translation.contents,
    };
    findings.leave_unread(document, &members);
    let quota = Members::new(members.get(QUOTA));
    let mut limits = BTreeMap::new();
    for kind in ObjectKind::ALL {
        // A negative limit means none.
        limits.extend(quota.number::<i64>(kind.name())?.map(|limit| (kind, u64::try_from(limit).ok())));
    }
    Ok(vec![Item { balancer, owns_port: members.flag(OWNS_PORT)? == Some(true), limits }.into()])
}
