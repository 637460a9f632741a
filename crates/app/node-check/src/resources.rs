//! The flavor, network and servers of a check.
//!
//! Their names follow from the node's, and they carry a marker. So no file records them, and the next run finds those of a
//! run that was killed.

use std::time::Duration;

use anyhow::Context;
use base64::Engine as _;
use serde_json::json;

use crate::cloud::{Cloud, Service, items, text};

/// The description of each resource. One without it is never deleted.
pub(crate) const MARKER: &str = "temporary: created by mainstay node check";
const IMAGE: &str = "tiny";
const MEMORY_MIB: u32 = 512;
/// The network has no router, so its range cannot conflict with another.
const RANGE: &str = "192.168.254.0/24";
const DELETE_WITHIN: Duration = Duration::from_secs(90);

/// The resources of the check of one node.
pub(crate) struct Resources<'a> {
    cloud: &'a dyn Cloud,
    node: &'a str,
    name: String,
}

/// The ids from which servers are created.
pub(crate) struct Template {
    image: String,
    network: String,
}

impl<'a> Resources<'a> {
    pub(crate) fn new(cloud: &'a dyn Cloud, node: &'a str) -> Resources<'a> {
        Resources { cloud, node, name: format!("node-check-{node}") }
    }

    /// Creates the flavor and the network.
    pub(crate) fn prepare(&self, vcpus: u64) -> anyhow::Result<Template> {
        let (cloud, name) = (self.cloud, &self.name);
        let images = cloud.get(Service::Image, &format!("/images?name={IMAGE}&status=active"))?;
        // Another tenant's image of that name may be visible too.
        let image = items(&images["images"]).find(|it| it["visibility"] == "public" || it["owner"] == cloud.project());
        let image = image.with_context(|| format!("the cell has no image {IMAGE}: upload the package's tiny.qcow2"))?;
        let flavor = json!({ "flavor": {
            "id": name, "name": name, "description": MARKER, "vcpus": vcpus, "ram": MEMORY_MIB, "disk": 1,
            "os-flavor-access:is_public": false,
        }});
        cloud.post(Service::Compute, "/flavors", &flavor)?;
        let network = json!({ "network": { "name": name, "description": MARKER } });
        let network = text(&cloud.post(Service::Network, "/networks", &network)?["network"]["id"]).to_owned();
        let subnet = json!({ "subnet": { "network_id": network, "ip_version": 4, "cidr": RANGE } });
        cloud.post(Service::Network, "/subnets", &subnet)?;
        Ok(Template { image: text(&image["id"]).to_owned(), network })
    }

    /// Creates a server on the node that runs `script`, and returns its id.
    pub(crate) fn create_server(&self, template: &Template, script: &str) -> anyhow::Result<String> {
        let server = json!({ "server": {
            "name": self.name, "description": MARKER, "host": self.node, "flavorRef": self.name,
            "imageRef": template.image, "networks": [{ "uuid": template.network }], "config_drive": true,
            "user_data": base64::engine::general_purpose::STANDARD.encode(script),
        }});
        Ok(text(&self.cloud.post(Service::Compute, "/servers", &server)?["server"]["id"]).to_owned())
    }

    /// The ids of this check's resources in a list.
    fn find(&self, service: Service, path: &str, collection: &str) -> anyhow::Result<Vec<String>> {
        let list = self.cloud.get(service, path)?;
        let own = items(&list[collection]).filter(|it| it["name"] == *self.name && it["description"] == MARKER);
        Ok(own.map(|it| text(&it["id"]).to_owned()).collect())
    }

    /// Deletes all of them, whichever run has created them.
    pub(crate) fn delete(&self) -> anyhow::Result<()> {
        let (cloud, name) = (self.cloud, &self.name);
        steps::wait_for("the deletion of the check's servers", DELETE_WITHIN, || {
            let servers = self.find(Service::Compute, &format!("/servers/detail?name={name}"), "servers")?;
            // A server that is migrating may refuse its deletion for a while.
            let deleted = servers.iter().try_for_each(|id| cloud.delete(Service::Compute, &format!("/servers/{id}")));
            Ok(match deleted {
                Ok(()) if servers.is_empty() => Ok(()),
                Ok(()) => Err(format!("{} remain", servers.join(", "))),
                Err(error) => Err(format!("{error:#}")),
            })
        })?;
        let networks = format!("/networks?name={name}&project_id={}", cloud.project());
        for id in self.find(Service::Network, &networks, "networks")? {
            cloud.delete(Service::Network, &format!("/networks/{id}"))?;
        }
        for id in self.find(Service::Compute, "/flavors/detail?is_public=false", "flavors")? {
            cloud.delete(Service::Compute, &format!("/flavors/{id}"))?;
        }
        Ok(())
    }
}
