//! The list of this crate's workflows.

use coordinator::Workflow;

pub use crate::step::Context;
use crate::{boot, change, delete, port, power, recycle, refusal, restore, volume};

/// All workflows on servers and volumes, except migrations.
pub fn all(context: &Context) -> Vec<Workflow> {
    let single = [
        delete::workflow,
        restore::undelete::workflow,
        recycle::erase::workflow,
        power::workflow,
        power::snapshot::workflow,
        change::workflow,
        change::retaining_workflow,
        change::shelve::workflow,
        change::restore::workflow,
        crate::disk_changes::relocation::workflow,
    ];
    boot::workflows(context)
        .into_iter()
        .chain(single.map(|workflow| workflow(context)))
        .chain(crate::backup::workflows(context))
        .map(|workflow| workflow.with_refusal_handler(refusal::record_failure))
        .chain(volume::workflows(context))
        .chain(volumes::workflow::all(&context.volumes()))
        .chain(port::workflows(context))
        .chain(crate::trunk_changes::workflows())
        .collect()
}
