//! A server's optional devices, boot menu and video memory, and the limits of its flavor: their validation, and the values
//! sent to its node.
//!
//! The server's hardware properties hold only its image's request. The flavor's is read from the extra specs at each use, so
//! a resize replaces it, and a revert restores it.

use node_spec::hardware::devices::{
    BOOT_MENU, PMU, PropertyError, RNG_ALLOWED, SOUND_MODEL, USB_MODEL, VIDEO_RAM, VIOMMU_MODEL, WATCHDOG_ACTION,
    parse_amount,
};
use node_spec::hardware::{DeviceRequest, FlavorLimits, Properties};

use super::property::{Answer, Source};
use super::table;

/// The most video memory without `hw_video:ram_max_mb`. No quota counts it.
const DEFAULT_VIDEO_MIB_MAX: u64 = 64;

/// Validates the properties and extra specs, and adds the image's request to `hardware`.
pub(crate) fn add(image: &Properties, extra_specs: &Properties, hardware: &mut Properties) -> Result<(), String> {
    let request = parse_image(image)?;
    combine(request, extra_specs)?;
    hardware.extend(request.properties());
    Ok(())
}

/// Replaces the image's request in `hardware` with the one that the server's node receives.
pub(crate) fn describe(extra_specs: &Properties, hardware: &mut Properties) {
    if hardware.is_empty() && extra_specs.is_empty() {
        return;
    }
    // They were validated when the flavor was accepted for this server.
    if let Ok(combined) = parse_image(hardware).and_then(|request| combine(request, extra_specs)) {
        hardware.retain(|key, _| !DeviceRequest::PROPERTIES.contains(&key.as_str()));
        hardware.extend(combined);
    }
}

fn parse_image(image: &Properties) -> Result<DeviceRequest, String> {
    let mut request = DeviceRequest::default();
    apply_each(image, Source::Image, |key, value| match key {
        WATCHDOG_ACTION | BOOT_MENU | VIDEO_RAM | SOUND_MODEL | USB_MODEL | VIOMMU_MODEL | PMU => {
            request.set(key, value)
        }
        _ => Ok(()),
    })?;
    Ok(request)
}

/// The properties for a node, without defaults. As in Nova, the flavor decides on devices, and the image on the menu.
fn combine(mut request: DeviceRequest, extra_specs: &Properties) -> Result<Properties, String> {
    let mut limits = FlavorLimits::default();
    let mut video_mib_max = DEFAULT_VIDEO_MIB_MAX;
    apply_each(extra_specs, Source::Flavor, |key, value| match key {
        "hw:watchdog_action" => request.set(WATCHDOG_ACTION, value),
        "hw:sound_model" => request.set(SOUND_MODEL, value),
        "hw:usb_model" => request.set(USB_MODEL, value),
        "hw:viommu_model" => request.set(VIOMMU_MODEL, value),
        "hw:pmu" => request.set(PMU, value),
        "hw:boot_menu" if request.boot_menu.is_none() => request.set(BOOT_MENU, value),
        "hw_video:ram_max_mb" if request.video_mib > 0 => parse_amount(value).map(|mib| video_mib_max = mib),
        RNG_ALLOWED => request.set(key, value),
        _ if FlavorLimits::PROPERTIES.contains(&key) => limits.set(key, value),
        _ => Ok(()),
    })?;
    // The bound is rounded down to a power of two, because a node rounds up.
    request.video_mib = request.video_mib.min(video_mib_max.checked_ilog2().map_or(0, |bits| 1 << bits));
    request.boot_menu = request.boot_menu.filter(|is_on| *is_on);
    Ok(request.properties().chain(limits.properties()).collect())
}

/// Calls `apply` with each key and its translated value. It skips empty values, which templates leave in unused keys.
fn apply_each(
    all: &Properties,
    source: Source,
    mut apply: impl FnMut(&str, &str) -> Result<(), PropertyError>,
) -> Result<(), String> {
    for (key, value) in all.iter().filter(|(_, value)| !value.trim().is_empty()) {
        let translated = match table::find_answer(source, key, value) {
            Some(Answer::Translated(equivalent)) => equivalent,
            Some(Answer::Applied | Answer::Ignored | Answer::Refused) | None => value.trim(),
        };
        apply(key, translated).map_err(|why| format!("The {} {key}={value} cannot be met: {why}.", source.noun()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use node_spec::Hardware;

    use super::*;

    fn parse(text: &str) -> Properties {
        text.split(',').filter_map(|pair| pair.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect()
    }

    #[test]
    fn image_and_flavor_combine_as_in_nova() {
        for (image, flavor, expected) in [
            ("hw_watchdog_action= Reset ", "", "hw_watchdog_action=reset"),
            ("hw_watchdog_action=reset", "hw:watchdog_action=pause", "hw_watchdog_action=pause"),
            ("hw_watchdog_action=reset", "hw:watchdog_action=disabled", ""),
            ("hw_boot_menu=False", "hw:boot_menu=True", ""),
            ("hw_boot_menu=", "hw:boot_menu=yes", "hw_boot_menu=true"),
            ("hw_sound_model=USB", "hw:viommu_model=auto", "hw_sound_model=ich9,hw_viommu_model=intel"),
            ("hw_pmu=yes,hw_usb_model=nec-xhci", "hw:usb_model=none", "hw_pmu=true"),
            ("hw_video_ram=200", "", "hw_video_ram=64"),
            ("hw_video_ram=200", "hw_video:ram_max_mb=200", "hw_video_ram=128"),
            ("hw_video_ram=200", "hw_video:ram_max_mb=0", ""),
            ("quota:cpu_shares=9000", "hw_rng:allowed=True,quota:cpu_quota=-1,quota:cpu_limit=5", ""),
            ("", "hw_rng:allowed=False,quota:cpu_shares= 512", "hw_rng:allowed=false,quota:cpu_shares=512"),
        ] {
            let mut hardware = Properties::new();
            add(&parse(image), &parse(flavor), &mut hardware).unwrap();
            assert!(hardware.keys().all(|key| image.contains(key.as_str())), "the flavor's share is not stored");
            describe(&parse(flavor), &mut hardware);
            assert_eq!(hardware, parse(expected), "{image} with {flavor}");
            assert_eq!(Hardware::from_properties(&hardware).unwrap().properties(), hardware);
        }
    }

    #[test]
    fn malformed_value_is_refused_by_name() {
        for text in ["hw_watchdog_action=boom", "hw_video_ram=1G", "quota:vif_inbound_peak=-1", "quota:cpu_quota=-"] {
            assert!(add(&parse(text), &parse(text), &mut Properties::new()).unwrap_err().contains(text));
        }
    }
}
