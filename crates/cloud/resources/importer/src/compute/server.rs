//! Takes a server through the transitions of [`servers::import`], and waits for their operations.
//!
//! A call may be cancelled at any point. The next one continues from the server's stage.

use coordinator::Operation;
use coordinator::record::busy_key;
use placement::Claim;
use servers::import::{self, ImportLifecycle, ImportedPower, ImportedServer, PowerStep};
use servers::server::ImportStage;
use servers::{Fence, Server, VmState};
use store::{Reader, Record};
use telemetry::Cx;

use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::services::Services;

pub(super) fn check(reader: &Reader<'_>, imported: &ImportedServer) -> Result<Presence, ImportError> {
    let new = &imported.new;
    let Some((server, _)) = reader.get::<Server>(&imported.id)? else {
        let zone = new.zone.as_ref().filter(|zone| !placement::node::has_zone(reader, zone));
        let zone = zone.map(|zone| {
            format!("the cell has no node in its availability zone {zone:?}. Add nodes to an aggregate with that zone")
        });
        return Ok(import::find_remnant(reader, imported.id)?.or(zone).map_or(Presence::Absent, Presence::Conflict));
    };
    if !imported.is_stored_as(&server) {
        return Ok(Presence::Conflict(format!("a server of the project {} has its id", server.project)));
    }
    // Its record must not assure a commit that the cell has its disk.
    if server.is_lost() && !server.is_in_handover() {
        return Ok(Presence::Conflict("its node has lost its guest or its root disk".to_owned()));
    }
    let was_running = imported.power == ImportedPower::Running;
    let attributes = [
        ("name", server.name != new.name),
        ("description", server.description != new.description),
        ("host name", new.host_name.as_ref().is_some_and(|name| *name != server.host_name)),
        ("metadata", server.metadata != new.metadata),
        ("tags", server.tags != new.tags),
        ("access addresses", server.access != new.access),
        ("lock", server.locked != imported.locked),
        ("power state", !server.is_in_handover() && server.should_run() != was_running),
    ];
    let changed: Vec<String> =
        attributes.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name.to_owned()).collect();
    Ok(if changed.is_empty() { Presence::Present } else { Presence::Changed(changed) })
}

pub(super) async fn apply(
    services: &Services,
    cx: &Cx,
    action: Action,
    imported: &ImportedServer,
) -> Result<(), ImportError> {
    let server = ServerImport { services, cx, imported };
    match action {
        Action::Create => Ok(import::stage(&services.servers, cx, imported).await?),
        Action::Verify => Ok(import::reserve(&services.servers, cx, imported).await?),
        Action::Adopt => Ok(()),
        Action::Activate => Box::pin(server.activate()).await,
        // Its volumes follow it, and rely on its guest being off.
        Action::Deactivate | Action::ReturnDisks => Box::pin(server.deactivate()).await,
        Action::Withdraw => Box::pin(server.withdraw()).await,
        Action::Commit => server.commit().await,
    }
}

struct ServerImport<'a> {
    services: &'a Services,
    cx: &'a Cx,
    imported: &'a ImportedServer,
}

impl ServerImport<'_> {
    async fn activate(&self) -> Result<(), ImportError> {
        let server =
            self.read().await?.ok_or_else(|| ImportError::Failed("it is not staged. Repeat the cutover".to_owned()))?;
        match server.import {
            None | Some(ImportStage::Reversible) => return Ok(()),
            // A start would end its running guest without a shutdown.
            Some(ImportStage::Deactivating) => Box::pin(self.deactivate()).await?,
            // The failure of an operation that outlasts a call must be reported, or it would be repeated forever.
            Some(ImportStage::Activating) if server.task.is_some() => self.await_success("activated").await?,
            Some(ImportStage::Activating | ImportStage::Staged) => {}
        }
        Box::pin(import::reserve(&self.services.servers, self.cx, self.imported)).await?;
        self.lifecycle().begin_activation().await?;
        if self.read().await?.is_some_and(|server| server.is_in_handover() && server.node.is_none()) {
            migration::import::place(&self.services.migrations, self.cx, self.imported.id).await?;
            self.await_success("placed").await?;
        }
        let power = if self.imported.power == ImportedPower::Running { PowerStep::Start } else { PowerStep::Prepare };
        self.lifecycle().request_power(power).await?;
        self.await_stage(ImportStage::Reversible, "started").await
    }

    async fn deactivate(&self) -> Result<(), ImportError> {
        self.lifecycle().begin_deactivation().await?;
        if self.read().await?.is_none_or(|server| server.import != Some(ImportStage::Deactivating)) {
            return Ok(());
        }
        if self.await_idle().await?.is_some_and(|server| server.state.kind() == VmState::Paused) {
            // If this fails, the stop still ends the guest.
            self.lifecycle().request_power(PowerStep::Unpause).await?;
            self.await_idle().await?;
        }
        self.lifecycle().request_power(PowerStep::Stop).await?;
        self.await_stage(ImportStage::Staged, "stopped").await
    }

    async fn withdraw(&self) -> Result<(), ImportError> {
        Box::pin(self.deactivate()).await?;
        self.lifecycle().begin_withdrawal().await?;
        // The deletion outlasts the record until the node has confirmed it.
        self.services.view.read(|reader| self.refuse_fenced_node(reader)).await??;
        match self.await_idle().await? {
            None => Ok(()),
            Some(server) if server.import.is_none() => Err(ImportError::Refused("its import is committed".to_owned())),
            Some(_) => Err(ImportError::Failed("its deletion has failed. See `mainstay status`".to_owned())),
        }
    }

    /// Fails if the deletion waits for a node that is known to be off.
    fn refuse_fenced_node(&self, reader: &Reader<'_>) -> Result<(), ImportError> {
        let id = self.imported.id;
        let is_deleting = reader.entry(&busy_key(&id.to_string())).is_some();
        if is_deleting
            && let Some((claim, _)) = reader.get::<Claim>(&id.consumer())?
            && let Some(node) = claim.node(reader)?.filter(|node| !node.is_retired())
            && Fence::of(reader, &node.name)?.is_some()
        {
            return Err(ImportError::Failed(format!(
                "its deletion here waits for the fenced node {}. Start or remove that node, and repeat the command",
                node.name
            )));
        }
        Ok(())
    }

    async fn commit(&self) -> Result<(), ImportError> {
        self.lifecycle().commit().await?;
        match self.read().await?.and_then(|server| server.import) {
            Some(_) => Err(ImportError::Failed("it is not activated. Complete the cutover first".to_owned())),
            None => Ok(()),
        }
    }

    fn lifecycle(&self) -> ImportLifecycle<'_> {
        ImportLifecycle { servers: &self.services.servers, cx: self.cx, imported: self.imported }
    }

    /// A foreign server with the same id counts as absent.
    fn find(&self, reader: &Reader<'_>) -> Result<Option<Server>, ImportError> {
        let server = reader.get::<Server>(&self.imported.id)?.map(|(server, _)| server);
        Ok(server.filter(|server| self.imported.is_stored_as(server)))
    }

    async fn read(&self) -> Result<Option<Server>, ImportError> {
        self.services.view.read(|reader| self.find(reader)).await?
    }

    /// Waits until the server has no operation, and returns it.
    async fn await_idle(&self) -> Result<Option<Server>, ImportError> {
        let busy = busy_key(&self.imported.id.to_string());
        let probe = |reader: &Reader<'_>| reader.entry(&busy).is_none().then(|| self.find(reader)).transpose();
        self.services.wait_for(&[Operation::TABLE], probe).await
    }

    async fn await_success(&self, goal: &str) -> Result<(), ImportError> {
        self.await_idle().await?;
        match self.services.view.read(|reader| import::find_last_failure(reader, self.imported.id)).await? {
            Some(cause) => Err(ImportError::Failed(format!("it could not be {goal}: {cause}"))),
            None => Ok(()),
        }
    }

    async fn await_stage(&self, stage: ImportStage, goal: &str) -> Result<(), ImportError> {
        if self.await_idle().await?.is_some_and(|server| server.import == Some(stage)) {
            return Ok(());
        }
        self.await_success(goal).await?;
        Err(ImportError::Failed(format!("it could not be {goal}: its operation was refused. See `mainstay status`")))
    }
}
