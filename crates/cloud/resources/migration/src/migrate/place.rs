//! Starts the unshelve of a server whose disks were reset to a backup.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use proto::compute::state::v1::MigrateOperationState;
use servers::migration::MigrationType;
use servers::operation::PLACE;
use servers::{Server, ServerId, Task};
use store::Txn;
use store::fields::uuid;

use super::accept::{MigrationRequest, NewMigration, begin};

pub(crate) fn workflow() -> Workflow {
    Workflow::builder(PLACE, VERSION).no_return().step(StartUnshelve).build(NoConclusion)
}

struct StartUnshelve;

#[async_trait]
impl Step<MigrateOperationState> for StartUnshelve {
    const NAME: &'static str = "start unshelve";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let input = super::input(cx)?;
        let id = ServerId::from_uuid(uuid(&input.server).map_err(StepError::fatal)?);
        let new = NewMigration {
            stays_off: input.stays_off,
            planned: input.planned,
            admin_password: input.admin_password,
            ..NewMigration::of_type(MigrationType::Unshelve)
        };
        let started = cx.view.read(|reader| {
            let mut txn = Txn::new();
            // Otherwise it is being deleted.
            if let Some(server) = reader.get::<Server>(&id)?.filter(|(server, _)| server.task == Some(Task::Rebuilding))
            {
                let request = MigrationRequest { new: &new, flavor: None, user: String::new() };
                let unshelve = begin(&cx.cx, reader, &mut txn, server, request);
                let unshelve = unshelve.map_err(|error| StepError::retry(error.to_string()))?;
                unshelve.follow_up(cx, reader)?.begin(&cx.cx, &mut txn);
            }
            Ok(Advance::Done(txn))
        });
        started.await?
    }
}
