//! A server in each lasting state. The previous release creates them, and the current one returns them to service.

use serde_json::{Value, json};

use super::{Tenant, idle};
use crate::SeededRng;
use crate::upgrade::TENANTS;
use crate::upgrade::deployment::Deployment;
use crate::upgrade::inventory::ResourceKind;
use crate::upgrade::workload::{Stop, Workload};

/// A state, with the actions that enter and leave it.
struct Case {
    status: &'static str,
    enter: Value,
    leave: Value,
    /// Whether the guest runs in this state.
    runs: bool,
}

fn list_cases() -> Vec<Case> {
    let case = |status, enter, leave, runs| Case { status, enter, leave, runs };
    vec![
        case("SHUTOFF", json!({ "os-stop": null }), json!({ "os-start": null }), false),
        case("PAUSED", json!({ "pause": null }), json!({ "unpause": null }), false),
        case("SUSPENDED", json!({ "suspend": null }), json!({ "resume": null }), false),
        case("SHELVED_OFFLOADED", json!({ "shelve": null }), json!({ "unshelve": null }), false),
        case("RESCUE", json!({ "rescue": {} }), json!({ "unrescue": null }), true),
        case("VERIFY_RESIZE", json!({ "resize": { "flavorRef": "2" } }), json!({ "revertResize": null }), true),
        case("VERIFY_RESIZE", json!({ "migrate": null }), json!({ "confirmResize": null }), true),
    ]
}

/// The servers, with a tenant of their own.
pub(in crate::upgrade) struct ServersInStates<'a> {
    tenant: Tenant<'a>,
    placed: Vec<(String, Case)>,
    /// Its build has found no host.
    unplaced: String,
}

/// The servers in the states that last for only one flip: the audit reports the lost one, and the failure ends when its agent reconnects.
pub(in crate::upgrade) struct BrokenServers {
    lost: String,
    failed: String,
}

impl<'a> ServersInStates<'a> {
    /// The cell must be running the previous release.
    pub(in crate::upgrade) fn create(workload: &'a Workload) -> Result<ServersInStates<'a>, Stop> {
        // The workload's tenants and the old stack have the lower numbers.
        let mut tenant = Tenant { workload, number: TENANTS + 1, names: 0, rng: SeededRng::new(TENANTS) };
        let mut placed = Vec::new();
        for case in list_cases() {
            let server = tenant.create(ResourceKind::Server, workload.server.clone(), idle("ACTIVE"))?;
            tenant.action(&server, &case.enter)?;
            tenant.expect(ResourceKind::Server, &server, idle(case.status))?;
            if case.runs {
                workload.expect_guest(&server);
            }
            placed.push((server, case));
        }
        let flavor = json!({ "id": "oversized", "name": "oversized", "vcpus": 1, "ram": 64, "disk": 10_000_000 });
        workload.request("POST", "/compute/v2.1/flavors", &json!({ "flavor": flavor }))?;
        let mut oversized = workload.server.clone();
        oversized["flavorRef"] = json!("oversized");
        let unplaced = tenant.create(ResourceKind::Server, oversized, idle("ERROR"))?;
        Ok(ServersInStates { tenant, placed, unplaced })
    }

    /// Removes the guest of one new server, and resets another to `ERROR`. The cell must be running the previous release.
    pub(in crate::upgrade) fn break_servers(&mut self, deployment: &mut Deployment) -> Result<BrokenServers, Stop> {
        let workload = self.tenant.workload;
        let _suspended = workload.suspend();
        let lost = self.tenant.create(ResourceKind::Server, workload.server.clone(), idle("ACTIVE"))?;
        // A fake node would start a running guest again, even without its disks.
        self.tenant.action(&lost, &json!({ "os-stop": null }))?;
        self.tenant.expect(ResourceKind::Server, &lost, idle("SHUTOFF"))?;
        let shown = workload.request("GET", &format!("{}/{lost}", ResourceKind::Server.path()), &Value::Null)?;
        deployment.lose_guest(&crate::upgrade::text(&shown["server"]["OS-EXT-SRV-ATTR:host"]), &lost);
        self.tenant.expect(ResourceKind::Server, &lost, idle("ERROR"))?;

        let failed = self.tenant.create(ResourceKind::Server, workload.server.clone(), idle("ACTIVE"))?;
        workload.expect_guest(&failed);
        self.tenant.action(&failed, &json!({ "os-resetState": { "state": "error" } }))?;
        self.tenant.expect(ResourceKind::Server, &failed, idle("ERROR"))?;
        Ok(BrokenServers { lost, failed })
    }

    /// Returns both servers to service, and deletes them.
    pub(in crate::upgrade) fn repair(&self, deployment: &mut Deployment, broken: BrokenServers) -> Result<(), Stop> {
        let tenant = &self.tenant;
        let BrokenServers { lost, failed } = broken;
        tenant.expect(ResourceKind::Server, &failed, idle("ACTIVE"))?;
        tenant.workload.release_guest(&failed);
        tenant.delete(ResourceKind::Server, &failed)?;

        tenant.expect(ResourceKind::Server, &lost, idle("ERROR"))?;
        tenant.action(&lost, &json!({ "rebuild": { "imageRef": tenant.workload.server["imageRef"] } }))?;
        tenant.expect(ResourceKind::Server, &lost, idle("ACTIVE"))?;
        deployment.lost_guest = None;
        tenant.delete(ResourceKind::Server, &lost)
    }

    /// Makes each server active, and deletes it.
    pub(in crate::upgrade) fn activate_and_delete(self) -> Result<(), Stop> {
        let ServersInStates { tenant, placed, unplaced } = self;
        for (server, case) in placed {
            tenant.workload.release_guest(&server);
            tenant.action(&server, &case.leave)?;
            tenant.expect(ResourceKind::Server, &server, idle("ACTIVE"))?;
            tenant.workload.expect_guest(&server);
            tenant.workload.release_guest(&server);
            tenant.delete(ResourceKind::Server, &server)?;
        }
        tenant.delete(ResourceKind::Server, &unplaced)
    }
}
