//! Translates volume types, QoS specs and quotas.

use std::collections::BTreeMap;

use importer::volume::{BACKEND_NAME, Item, Quota};
use volumes::volume::{BACKUP_GIGABYTES, BACKUPS, GIGABYTES, PER_VOLUME, SNAPSHOTS, VOLUMES, type_quota};
use volumes::volume_type::BUILT_IN_NAME;
use volumes::{Qos, VolumeType, VolumeTypeEncryption};

use super::read_texts;
use crate::document::Document;
use crate::findings::Findings;
use crate::members::{Members, Refusal};
use crate::read::volume::{ACCESS, ENCRYPTION, IS_DEFAULT, POOLS, TYPE_IDS};

const OVERALL_QUOTAS: [&str; 7] = [VOLUMES, SNAPSHOTS, GIGABYTES, BACKUPS, BACKUP_GIGABYTES, PER_VOLUME, "groups"];
const QUOTAS_PER_TYPE: [&str; 3] = [VOLUMES, SNAPSHOTS, GIGABYTES];

/// `None` for the type that every cell has.
pub(super) fn translate_type(
    document: &Document,
    members: &Members<'_>,
    findings: &mut Findings,
) -> Result<Option<Item>, Refusal> {
    members.ignore(&["os-volume-type-access:is_public"]);
    let access: Vec<String> = members.decode(ACCESS)?;
    let mut volume_type = VolumeType {
        id: members.parse("id")?,
        name: members.parse("name")?,
        description: members.parse_optional("description")?,
        public: members.flag("is_public")?.unwrap_or(true),
        specs: read_texts(members, "extra_specs")?,
        // Cinder accepts any text, and one that is no id grants nothing.
        access: access.iter().filter_map(|project| project.parse().ok()).collect(),
        qos: members.parse_optional("qos_specs_id")?,
        encryption: read_encryption(&Members::new(members.get(ENCRYPTION)))?,
    };
    if volume_type.name == BUILT_IN_NAME {
        findings.translate(document, "it becomes the built-in type, which has another id and uses volume.pool");
        let VolumeType { specs, qos, encryption, public, .. } = volume_type;
        if !specs.is_empty() || qos.is_some() || encryption.is_some() || !public {
            findings.leave(document, "the built-in type has no extra specs, QoS specs, encryption or access list");
        }
        return Ok(None);
    }
    if members.flag(IS_DEFAULT)? == Some(true) {
        findings.translate(document, format_args!("it is the source's default type; here that is {BUILT_IN_NAME}"));
    }
    let pools: Vec<String> = members.decode(POOLS)?;
    volume_type.specs = translate_specs(document, volume_type.specs, pools.first().map(String::as_str), findings);
    Ok(Some(Item::Type(Box::new(volume_type))))
}

/// Returns extra specs that `pool` satisfies, or without one the default backend, so that the type stays usable.
fn translate_specs(
    document: &Document,
    specs: BTreeMap<String, String>,
    pool: Option<&str>,
    findings: &mut Findings,
) -> BTreeMap<String, String> {
    let mut retained = BTreeMap::new();
    for (name, value) in specs {
        let alone = VolumeType { specs: [(name.clone(), value.clone())].into(), ..VolumeType::built_in() };
        let Some(unmet) = alone.unmet(pool) else {
            retained.insert(name, value);
            continue;
        };
        match (name.as_str(), pool) {
            (BACKEND_NAME, Some(pool)) => {
                findings.translate(document, format_args!("{unmet} becomes {name}={pool}, the name of its Ceph pool"));
                retained.insert(name, pool.to_owned());
            }
            (BACKEND_NAME, None) => {
                findings
                    .translate(document, format_args!("{unmet} is removed, so its volumes use the default backend"));
            }
            // Without it, a tenant would get a volume that lacks the requested feature.
            ("multiattach", _) => {
                findings.leave(document, format_args!("no backend supports {unmet}, so new volumes are refused"));
                retained.insert(name, value);
            }
            _ => findings.leave(document, format_args!("its extra spec {unmet} is not supported, and is removed")),
        }
    }
    retained
}

fn read_encryption(members: &Members<'_>) -> Result<Option<VolumeTypeEncryption>, Refusal> {
    let provider = members.text("provider")?;
    if provider.is_empty() {
        return Ok(None);
    }
    // The class has moved from Nova to os-brick.
    let provider = if provider.ends_with(".LuksEncryptor") { "luks" } else { provider };
    let cipher = members.get("cipher").as_str();
    VolumeTypeEncryption::new(provider, cipher, members.number("key_size")?).map(Some).map_err(Refusal::new)
}

pub(super) fn translate_qos(
    document: &Document,
    members: &Members<'_>,
    findings: &mut Findings,
) -> Result<Item, Refusal> {
    let mut qos = Qos {
        id: members.parse("id")?,
        name: members.parse("name")?,
        consumer: members.parse("consumer")?,
        specs: BTreeMap::new(),
    };
    // No type could use QoS specs with a limit that cannot be enforced.
    for (name, value) in read_texts(members, "specs")? {
        qos.specs.insert(name.clone(), value);
        if let Err(cause) = qos.limits(1) {
            findings.leave(document, format_args!("its limit {name} is not imported: {cause}"));
            qos.specs.remove(&name);
        }
    }
    Ok(Item::Qos(qos))
}

pub(super) fn translate_quota(
    document: &Document,
    members: &Members<'_>,
    findings: &mut Findings,
) -> Result<Item, Refusal> {
    members.ignore(&["id"]);
    let mut limits = BTreeMap::new();
    for name in OVERALL_QUOTAS {
        limits.insert(name.to_owned(), members.number::<i64>(name)?);
    }
    for (type_name, id) in read_texts(members, TYPE_IDS)? {
        for resource in QUOTAS_PER_TYPE {
            let name = format!("{resource}_{type_name}");
            let limit = members.number::<i64>(&name)?.filter(|limit| *limit >= 0);
            if let Some(id) = id.parse().ok().filter(|_| type_name != BUILT_IN_NAME) {
                limits.insert(type_quota(resource, id), limit);
            } else if limit.is_some() {
                findings.leave(document, format_args!("its limit {name} is not imported; the overall limit applies"));
            }
        }
    }
    let project = document.id.parse().map_err(|_| Refusal::new("the id of its project is not supported"))?;
    Ok(Item::Quota(Quota { project, limits }))
}
