//! The NIC queues and the pointing device that a guest's image or flavor requests.

use super::is_true;

pub(super) const MULTIQUEUE: &str = "hw_vif_multiqueue_enabled";
pub(super) const POINTER_MODEL: &str = "hw_pointer_model";
pub(super) const INPUT_BUS: &str = "hw_input_bus";

/// A guest's pointing device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pointer {
    /// Only the machine's PS/2 mouse.
    Ps2Mouse,
    /// A tablet on a USB 3 controller.
    UsbTablet,
    /// A paravirtual tablet.
    VirtioTablet,
}

/// The requested I/O options. `None` leaves the choice to the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoRequest {
    /// Whether virtio NICs have several queues.
    pub multiqueue: Option<bool>,
    /// The pointing device.
    pub pointer: Option<Pointer>,
}

impl IoRequest {
    /// The allowed values of one of its properties.
    pub(super) fn choices(property: &str) -> Vec<&'static str> {
        match property {
            POINTER_MODEL => vec!["usbtablet", "ps2mouse"],
            INPUT_BUS => vec!["usb", "virtio"],
            _ => vec!["true", "false"],
        }
    }

    /// Applies one of its properties. Properties are applied in alphabetical order, and the input bus takes precedence over
    /// the bus that `usbtablet` implies.
    pub(super) fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match (key, value, self.pointer) {
            (MULTIQUEUE, ..) => self.multiqueue = Some(is_true(value)),
            (INPUT_BUS, "usb", _) | (POINTER_MODEL, "usbtablet", None) => self.pointer = Some(Pointer::UsbTablet),
            (INPUT_BUS, "virtio", _) => self.pointer = Some(Pointer::VirtioTablet),
            (POINTER_MODEL, "usbtablet", Some(_)) => {}
            (POINTER_MODEL, "ps2mouse", None) => self.pointer = Some(Pointer::Ps2Mouse),
            (POINTER_MODEL, "ps2mouse", Some(_)) => {
                return Err(format!(
                    "{key} cannot be 'ps2mouse' with {INPUT_BUS}, which requests a tablet: remove one"
                ));
            }
            _ => return Err(format!("{key} cannot be '{value}': it is one of {}", IoRequest::choices(key).join(", "))),
        }
        Ok(())
    }

    /// Its properties.
    pub(super) fn properties(self) -> impl Iterator<Item = (String, String)> {
        let multiqueue = self.multiqueue.map(|is_enabled| (MULTIQUEUE, if is_enabled { "true" } else { "false" }));
        let pointer = self.pointer.map(|pointer| match pointer {
            Pointer::Ps2Mouse => (POINTER_MODEL, "ps2mouse"),
            Pointer::UsbTablet => (POINTER_MODEL, "usbtablet"),
            Pointer::VirtioTablet => (INPUT_BUS, "virtio"),
        });
        multiqueue.into_iter().chain(pointer).map(|(key, value)| (key.to_owned(), value.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hardware::Hardware;

    fn parse(all: &[(&str, &str)]) -> Result<Hardware, String> {
        Hardware::from_properties(&all.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn pointer_follows_model_and_bus() {
        for (given, pointer) in [
            (&[(POINTER_MODEL, " USBTablet")][..], Pointer::UsbTablet),
            (&[(POINTER_MODEL, "ps2mouse")][..], Pointer::Ps2Mouse),
            (&[(INPUT_BUS, "usb")][..], Pointer::UsbTablet),
            (&[(INPUT_BUS, "virtio"), (POINTER_MODEL, "usbtablet")][..], Pointer::VirtioTablet),
        ] {
            let hardware = parse(given).unwrap();
            assert_eq!(hardware.io.pointer, Some(pointer));
            assert_eq!(Hardware::from_properties(&hardware.properties()), Ok(hardware));
        }
    }

    #[test]
    fn contradictory_io_requests_are_rejected_by_name() {
        assert!(parse(&[(INPUT_BUS, "usb"), (POINTER_MODEL, "ps2mouse")]).unwrap_err().contains(INPUT_BUS));
        assert!(parse(&[(INPUT_BUS, "ps2")]).unwrap_err().ends_with("usb, virtio"));
        assert!(parse(&[(MULTIQUEUE, "True"), ("hw_vif_model", "e1000")]).unwrap_err().starts_with(MULTIQUEUE));
    }
}
