//! The optional devices, the boot menu and the video memory that a guest's image or flavor requests.

use std::num::IntErrorKind;

use super::{Choice, IommuModel, SoundModel, UsbModel, is_true};

/// The property of [`DeviceRequest::watchdog`].
pub const WATCHDOG_ACTION: &str = "hw_watchdog_action";
/// The property of [`DeviceRequest::boot_menu`].
pub const BOOT_MENU: &str = "hw_boot_menu";
/// The property of [`DeviceRequest::video_mib`].
pub const VIDEO_RAM: &str = "hw_video_ram";
/// The property of [`DeviceRequest::omits_rng`].
pub const RNG_ALLOWED: &str = "hw_rng:allowed";
/// The property of [`DeviceRequest::sound`].
pub const SOUND_MODEL: &str = "hw_sound_model";
/// The property of [`DeviceRequest::usb`].
pub const USB_MODEL: &str = "hw_usb_model";
/// The property of [`DeviceRequest::iommu`].
pub const VIOMMU_MODEL: &str = "hw_viommu_model";
/// The property of [`DeviceRequest::has_pmu`].
pub const PMU: &str = "hw_pmu";
/// The most video memory that QEMU's VGA, VMware and Bochs models all support.
pub const VIDEO_MIB_MAX: u64 = 256;

/// A malformed property of a device or a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertyError {
    /// It is not a watchdog action.
    #[error("it is one of none, pause, poweroff, reset, disabled")]
    Action,
    /// It is not a model of the device.
    #[error("the model is unknown")]
    Model,
    /// It is not a number, or is negative.
    #[error("it is a whole number from 0 on, without a unit")]
    Number,
    /// It belongs to other hardware.
    #[error("the property is unknown")]
    Unknown,
}

/// The effect of an expired watchdog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchdogAction {
    /// The guest continues.
    None,
    /// Its vCPUs stop.
    Pause,
    /// It is powered off without a shutdown.
    PowerOff,
    /// It is reset.
    Reset,
}

impl WatchdogAction {
    /// Its property value.
    pub const fn word(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Pause => "pause",
            Self::PowerOff => "poweroff",
            Self::Reset => "reset",
        }
    }

    fn parse(value: &str) -> Result<Self, PropertyError> {
        let all = [Self::None, Self::Pause, Self::PowerOff, Self::Reset];
        all.into_iter().find(|action| action.word().eq_ignore_ascii_case(value)).ok_or(PropertyError::Action)
    }
}

/// The requested devices.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceRequest {
    /// `None`: the guest has no watchdog.
    pub watchdog: Option<WatchdogAction>,
    /// Whether the firmware offers its boot menu; `None`: unspecified.
    pub boot_menu: Option<bool>,
    /// The video memory in MiB, a power of two; 0: the model's default.
    pub video_mib: u64,
    /// Whether the guest has no RNG.
    pub omits_rng: bool,
    /// The sound device.
    pub sound: SoundModel,
    /// The additional USB controller.
    pub usb: UsbModel,
    /// The virtual IOMMU.
    pub iommu: IommuModel,
    /// Whether the vCPUs have performance counters regardless of their model.
    pub has_pmu: bool,
}

impl DeviceRequest {
    /// Its properties' names.
    pub const PROPERTIES: [&str; 8] =
        [WATCHDOG_ACTION, BOOT_MENU, VIDEO_RAM, RNG_ALLOWED, SOUND_MODEL, USB_MODEL, VIOMMU_MODEL, PMU];

    /// Applies one of its properties.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), PropertyError> {
        match key {
            WATCHDOG_ACTION if value.eq_ignore_ascii_case("disabled") => self.watchdog = None,
            WATCHDOG_ACTION => self.watchdog = Some(WatchdogAction::parse(value)?),
            BOOT_MENU => self.boot_menu = Some(is_true(value)),
            VIDEO_RAM => {
                let mib = parse_amount(value)?.min(VIDEO_MIB_MAX);
                // The memory is a PCI BAR, which has no other sizes.
                self.video_mib = if mib == 0 { 0 } else { mib.next_power_of_two() };
            }
            RNG_ALLOWED => self.omits_rng = !is_true(value),
            SOUND_MODEL => self.sound = parse_model(value)?,
            USB_MODEL => self.usb = parse_model(value)?,
            VIOMMU_MODEL => self.iommu = parse_model(value)?,
            PMU => self.has_pmu = is_true(value),
            _ => return Err(PropertyError::Unknown),
        }
        Ok(())
    }

    /// Its properties, without default values.
    pub fn properties(self) -> impl Iterator<Item = (String, String)> {
        let all = [
            (WATCHDOG_ACTION, self.watchdog.map(|action| action.word().to_owned())),
            (BOOT_MENU, self.boot_menu.map(|is_on| is_on.to_string())),
            (VIDEO_RAM, (self.video_mib > 0).then(|| self.video_mib.to_string())),
            (RNG_ALLOWED, self.omits_rng.then(|| "false".to_owned())),
            (SOUND_MODEL, (self.sound != SoundModel::Speaker).then(|| self.sound.word().to_owned())),
            (USB_MODEL, (self.usb != UsbModel::None).then(|| self.usb.word().to_owned())),
            (VIOMMU_MODEL, (self.iommu != IommuModel::None).then(|| self.iommu.word().to_owned())),
            (PMU, self.has_pmu.then(|| "true".to_owned())),
        ];
        all.into_iter().filter_map(|(key, value)| value.map(|value| (key.to_owned(), value)))
    }
}

fn parse_model<T: Choice>(value: &str) -> Result<T, PropertyError> {
    T::all().find(|(_, word)| word.eq_ignore_ascii_case(value)).map(|(model, _)| model).ok_or(PropertyError::Model)
}

/// Parses a size or a rate. It saturates, because Nova's numbers have no upper bound.
pub fn parse_amount(value: &str) -> Result<u64, PropertyError> {
    match value.parse::<u64>() {
        Ok(amount) => Ok(amount),
        Err(error) if *error.kind() == IntErrorKind::PosOverflow => Ok(u64::MAX),
        Err(_) => Err(PropertyError::Number),
    }
}
