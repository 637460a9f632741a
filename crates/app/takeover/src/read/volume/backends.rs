//! The RBD images of Cinder's volumes, from the operator's options, the scheduler's pools and the attachments.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{RBD, UNKNOWN_BACKEND};
use crate::document::Document;
use crate::options::Options;
use crate::source::{Call, Source, SourceError};

/// In place of a pool in the options: the backend's volumes are copied.
const COPY: &str = "copy";
/// Cinder's default `volume_name_template`.
const NAME_TEMPLATE: &str = "volume-%s";

#[derive(Clone, Debug, PartialEq, Eq)]
enum Storage {
    Rbd { pool: String, fsid: Option<String> },
    Copied,
    Unknown,
}

/// The backends of Cinder.
pub(super) struct Backends<'a> {
    options: &'a Options,
    /// The capabilities of each `HOST@BACKEND#POOL`. Backends that are down are absent.
    capabilities: BTreeMap<String, Value>,
}

impl<'a> Backends<'a> {
    pub(super) fn read(source: &Source, options: &'a Options) -> Result<Backends<'a>, SourceError> {
        let pools =
            list_if_permitted(source, Call::volume("scheduler-stats/get_pools").query("detail", true), "pools")?;
        let named = |pool: &Value| Some((pool["name"].as_str()?.to_owned(), pool["capabilities"].clone()));
        Ok(Backends { options, capabilities: pools.iter().filter_map(named).collect() })
    }

    /// The adopted pools of the backends with this `volume_backend_name`.
    pub(super) fn list_pools(&self, name: &str) -> BTreeSet<String> {
        let named = self.capabilities.iter().filter(|(_, it)| it["volume_backend_name"] == name);
        // The options may name a backend that the scheduler does not show.
        let hosts = named.map(|(host, _)| host.as_str()).chain([name]);
        let pool_of = |host| match self.classify(host) {
            Storage::Rbd { pool, .. } => Some(pool),
            Storage::Copied | Storage::Unknown => None,
        };
        hosts.filter_map(pool_of).collect()
    }

    /// Adds its location to each volume.
    pub(super) fn locate(&self, source: &Source, volumes: &mut [Document]) -> Result<(), SourceError> {
        let call = Call::volume("attachments/detail").query("all_tenants", 1);
        self.locate_with(&list_if_permitted(source, call, "attachments")?, volumes);
        Ok(())
    }

    /// The attachments are only examples, which show the pool of a backend and the form of its images' names. Their
    /// list may be incomplete, and they may contain Ceph's keys, so no document retains them.
    fn locate_with(&self, attachments: &[Value], volumes: &mut [Document]) {
        let mut templates = BTreeMap::new();
        let mut pools_by_volume = BTreeMap::new();
        for attachment in attachments.iter().filter(|it| it["connection_info"]["driver_volume_type"] == "rbd") {
            let info = &attachment["connection_info"];
            let name = info["name"].as_str().or(info["data"]["name"].as_str());
            let Some((pool, image)) = name.and_then(|name| name.split_once('/')) else { continue };
            let Some(id) = attachment["volume_id"].as_str() else { continue };
            pools_by_volume.insert(id, pool);
            if image.contains(id) {
                templates.insert(pool, image.replace(id, "%s"));
            }
        }
        let example = |volume: &Document| Some((self.host_of(volume), *pools_by_volume.get(volume.id.as_str())?));
        let pools_by_host: BTreeMap<String, &str> = volumes.iter().filter_map(example).collect();
        for volume in volumes {
            let host = self.host_of(volume);
            let storage = match (self.classify(&host), pools_by_host.get(&host)) {
                (Storage::Unknown, Some(pool)) => Storage::Rbd { pool: (*pool).to_owned(), fsid: None },
                (storage, _) => storage,
            };
            match storage {
                Storage::Rbd { pool, fsid } => {
                    // A migrated volume has the image of the temporary volume that received its data.
                    let name_id = volume.body["os-vol-mig-status-attr:name_id"].as_str().unwrap_or(&volume.id);
                    let image =
                        templates.get(pool.as_str()).map_or(NAME_TEMPLATE, String::as_str).replace("%s", name_id);
                    volume.body[RBD] = json!({ "pool": pool, "image": image, "fsid": fsid });
                }
                Storage::Unknown => volume.body[UNKNOWN_BACKEND] = json!(backend_of(&host)),
                Storage::Copied => {}
            }
        }
    }

    /// The scheduler lists an active-active backend under the name of its cluster, which volumes show since 3.61.
    fn host_of(&self, volume: &Document) -> String {
        let host = volume.body["os-vol-host-attr:host"].as_str().unwrap_or_default();
        let cluster = volume.body["cluster_name"].as_str().filter(|name| self.capabilities.contains_key(*name));
        cluster.unwrap_or(host).to_owned()
    }

    fn classify(&self, host: &str) -> Storage {
        // An operator knows a backend by its section in cinder.conf, or by its `volume_backend_name`.
        let names = [host, backend_of(host), host.rsplit('#').next().unwrap_or_default()];
        let given = names.into_iter().find_map(|name| self.options.cinder_pools.get(name));
        if self.options.copy_disks || given.is_some_and(|pool| pool == COPY) {
            return Storage::Copied;
        }
        let reported = self.capabilities.get(host).map_or(Storage::Unknown, parse_capabilities);
        match (given, reported) {
            (Some(pool), Storage::Rbd { fsid, .. }) => Storage::Rbd { pool: pool.clone(), fsid },
            (Some(pool), Storage::Copied | Storage::Unknown) => Storage::Rbd { pool: pool.clone(), fsid: None },
            (None, reported) => reported,
        }
    }
}

fn parse_capabilities(capabilities: &Value) -> Storage {
    if !capabilities["storage_protocol"].as_str().is_some_and(|protocol| protocol.eq_ignore_ascii_case("ceph")) {
        return Storage::Copied;
    }
    let fields: Vec<&str> = capabilities["location_info"].as_str().unwrap_or_default().split(':').collect();
    let [_cluster, _conf, .., fsid, _user, pool] = fields[..] else { return Storage::Unknown };
    // Older bindings return bytes, which Cinder formats as `b'FSID'`.
    let fsid = fsid.trim_start_matches("b'").trim_end_matches('\'');
    Storage::Rbd { pool: pool.to_owned(), fsid: Some(fsid.to_owned()) }
}

/// The middle of `HOST@BACKEND#POOL`.
fn backend_of(host: &str) -> &str {
    let without_pool = host.split_once('#').map_or(host, |(rest, _)| rest);
    without_pool.split_once('@').map_or(without_pool, |(_, backend)| backend)
}

/// A list that Cinder's policy may withhold. The affected volumes are then refused, until the operator names their pool.
fn list_if_permitted(source: &Source, call: Call, key: &str) -> Result<Vec<Value>, SourceError> {
    match source.list(call, key) {
        Err(error) if matches!(error.status(), Some(403 | 404)) => Ok(Vec::new()),
        listed => listed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::ItemKind;

    fn volume(id: &str, backend: &str) -> Document {
        let body = json!({ "os-vol-host-attr:host": format!("host@{backend}#name") });
        Document { kind: ItemKind::Volume, id: id.to_owned(), project: None, body }
    }

    #[test]
    fn each_volume_is_located_copied_or_unknown() {
        let ceph = json!({ "storage_protocol": "ceph", "location_info": "ceph:/etc/a:b.conf:b'f1':cinder:fast" });
        let reported = [("ssd", ceph.clone()), ("far", ceph), ("lvm", json!({ "storage_protocol": "iSCSI" }))];
        let given = [("far", COPY), ("given", "slow")].map(|(backend, pool)| (backend.to_owned(), pool.to_owned()));
        let options = Options { cinder_pools: given.into(), ..Options::default() };
        let capabilities = reported.map(|(backend, it)| (format!("host@{backend}#name"), it)).into();
        let attachment =
            json!({ "volume_id": "6", "connection_info": { "driver_volume_type": "rbd", "name": "p/v_6" } });
        let names = ["ssd", "ssd", "far", "lvm", "given", "down", "hidden", "hidden"].into_iter().enumerate();
        let mut volumes: Vec<Document> = names.map(|(id, backend)| volume(&id.to_string(), backend)).collect();
        volumes[1].body["os-vol-mig-status-attr:name_id"] = json!("9");

        Backends { options: &options, capabilities }.locate_with(&[attachment], &mut volumes);

        let found: Value =
            volumes.iter().map(|it| it.body.get(RBD).unwrap_or(&it.body[UNKNOWN_BACKEND]).clone()).collect();
        let expected = json!([
            { "pool": "fast", "image": "volume-0", "fsid": "f1" },
            { "pool": "fast", "image": "volume-9", "fsid": "f1" },
            null,
            null,
            { "pool": "slow", "image": "volume-4", "fsid": null },
            "down",
            { "pool": "p", "image": "v_6", "fsid": null },
            { "pool": "p", "image": "v_7", "fsid": null },
        ]);
        assert_eq!(found, expected);
    }
}
