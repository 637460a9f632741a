//! A stack that the previous release creates and deletes, and that is restored after the upgrade.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Stack, Tenant};
use crate::SeededRng;
use crate::upgrade::TENANTS;
use crate::upgrade::deployment::Deployment;
use crate::upgrade::inventory::ResourceKind;
use crate::upgrade::workload::{Stop, Workload};

/// The stack, with a tenant of its own.
pub(in crate::upgrade) struct OldStack<'a> {
    tenant: Tenant<'a>,
    stack: Stack,
}

/// The state of a stack before its deletion.
pub(in crate::upgrade) struct DeletedStack {
    /// The expected attributes, by kind and id.
    resources: BTreeMap<(ResourceKind, String), Value>,
    addresses: Value,
}

impl<'a> OldStack<'a> {
    /// The cell must be running the previous release.
    pub(in crate::upgrade) fn create(workload: &'a Workload) -> Result<OldStack<'a>, Stop> {
        // The workload's tenants have the lower numbers.
        let mut tenant = Tenant { workload, number: TENANTS, names: 0, rng: SeededRng::new(TENANTS) };
        let stack = tenant.create_stack()?;
        Ok(OldStack { tenant, stack })
    }

    /// Deletes its server, volume, backups and floating IP.
    pub(in crate::upgrade) fn delete_into_bin(&self) -> Result<DeletedStack, Stop> {
        let OldStack { tenant, stack } = self;
        let workload = tenant.workload;
        let mut resources = vec![(ResourceKind::FloatingIp, &stack.floating_ip), (ResourceKind::Server, &stack.server)];
        resources.extend(stack.backups.iter().rev().map(|backup| (ResourceKind::Backup, backup)));
        resources.push((ResourceKind::Volume, &stack.volume));
        let server_path = format!("{}/{}", ResourceKind::Server.path(), stack.server);
        let addresses = workload.request("GET", &server_path, &Value::Null)?["server"]["addresses"].take();
        let mut before = workload.inventory().resources.clone();
        before.retain(|(kind, id), _| resources.contains(&(*kind, id)));

        workload.release_guest(&stack.server);
        for (kind, id) in &resources {
            tenant.delete(*kind, id)?;
        }
        Ok(DeletedStack { resources: before, addresses })
    }

    /// Checks that one undo restores them as they were.
    pub(in crate::upgrade) fn undo(&self, deployment: &Deployment, deleted: DeletedStack) -> Result<(), Stop> {
        let OldStack { tenant, stack } = self;
        let DeletedStack { resources, addresses } = deleted;
        let mut undo = vec!["undo", "--yes"];
        undo.extend(resources.keys().flat_map(|(_, id)| ["--resource", id.as_str()]));
        deployment.command(&undo).unwrap_or_else(|output| panic!("the undo has failed: {output}"));

        for ((kind, id), attributes) in resources {
            tenant.expect(kind, &id, attributes)?;
        }
        tenant.workload.expect_guest(&stack.server);
        tenant.expect(ResourceKind::Server, &stack.server, json!({ "addresses": addresses }))
    }

    /// Deletes all of it, after a restore of its last backup.
    pub(in crate::upgrade) fn delete(mut self) -> Result<(), Stop> {
        self.tenant.delete_stack(self.stack)
    }
}
