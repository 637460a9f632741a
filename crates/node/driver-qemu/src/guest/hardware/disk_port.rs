//! The recorded position of a volume on an emulated controller.

use driver::hardware::Bus;
use serde::{Deserialize, Serialize};

/// A model of disk controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Controller {
    Ide,
    Sata,
    Usb,
    Lsi,
    Pvscsi,
}

impl Controller {
    pub(crate) fn bus(self) -> Bus {
        match self {
            Controller::Ide => Bus::Ide,
            Controller::Sata => Bus::Sata,
            Controller::Usb => Bus::Usb,
            Controller::Lsi | Controller::Pvscsi => Bus::Scsi,
        }
    }
}

/// A port or SCSI target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskPort {
    pub(crate) controller: Controller,
    /// Counted across all controllers of that model.
    pub(crate) number: u8,
}
