//! Attaching volumes to servers, and detaching them. The subject of each operation is the volume.
//!
//! A server may be deleted meanwhile. Its node then reports that it has no such guest.

pub(crate) mod accept;
mod attach;
pub(crate) mod bus;
pub(crate) mod cdrom;
mod detach;

use coordinator::{StepCx, StepError, Workflow};

use crate::server::ServerId;
use crate::step::Context;

pub(crate) fn workflows(context: &Context) -> [Workflow; 2] {
    [attach::workflow(context), detach::workflow(context)]
}

/// The server that the volume is attached to or detached from.
fn server(cx: &StepCx) -> Result<ServerId, StepError> {
    volumes::workflow::step::server(cx).map(|guest| ServerId::from_uuid(*guest.as_uuid()))
}
