//! TPM and Secure Boot: combines the requests of a server's image and flavor.

use std::collections::BTreeMap;

use node_spec::Hardware;
use node_spec::hardware::Properties;
use node_spec::security::{SECURE_BOOT, Security, TPM_MODEL, TPM_VERSION, VARIABLES};

const FIRMWARE: &str = "hw_firmware_type";
const MACHINE: &str = "hw_machine_type";

/// A setting that images and flavors share.
struct Setting {
    property: &'static str,
    extra_spec: &'static str,
    supported: &'static [&'static str],
}

const VERSION: Setting = Setting { property: TPM_VERSION, extra_spec: "hw:tpm_version", supported: &["2.0"] };
const MODEL: Setting = Setting { property: TPM_MODEL, extra_spec: "hw:tpm_model", supported: &["tpm-tis", "tpm-crb"] };
/// With `user`, Nova needs the owner's token to read the key. Here the cell can always start and migrate the server.
const SECRET_SECURITY: Setting = Setting {
    property: "hw_tpm_secret_security",
    extra_spec: "hw:tpm_secret_security",
    supported: &["deployment", "host"],
};
const BOOT: Setting =
    Setting { property: SECURE_BOOT, extra_spec: "os:secure_boot", supported: &["required", "optional", "disabled"] };

/// The image properties and the extra specs of a server.
pub(crate) type Sources<'a> = (&'a BTreeMap<String, String>, &'a BTreeMap<String, String>);

impl Setting {
    /// Its value. As in Nova, image and flavor must not differ, except that `required` satisfies `optional`.
    fn value(&self, (properties, extra_specs): Sources<'_>) -> Result<Option<&'static str>, String> {
        let parse = |source: &str, key: &str, all: &BTreeMap<String, String>| {
            let Some(value) = all.get(key).filter(|value| !value.trim().is_empty()) else { return Ok(None) };
            let known = self.supported.iter().copied().find(|known| known.eq_ignore_ascii_case(value.trim()));
            let refusal = || format!("The {source} {key}={value} cannot be met: use {}.", self.supported.join(" or "));
            known.map(Some).ok_or_else(refusal)
        };
        match (parse("image property", self.property, properties)?, parse("extra spec", self.extra_spec, extra_specs)?)
        {
            (Some("required"), Some("optional")) | (Some("optional"), Some("required")) => Ok(Some("required")),
            (Some(image), Some(flavor)) if image != flavor => Err(format!(
                "The image property {}={image} conflicts with the extra spec {}={flavor}: choose another image or flavor.",
                self.property, self.extra_spec
            )),
            (image, flavor) => Ok(image.or(flavor)),
        }
    }
}

/// Adds the TPM and a required Secure Boot to `hardware`, which has the server's other properties.
pub(super) fn add(sources: Sources<'_>, hardware: &mut Properties) -> Result<(), String> {
    let version = VERSION.value(sources)?;
    // As in Nova, only a version requests a TPM.
    let model = MODEL.value(sources)?.filter(|_| version.is_some());
    SECRET_SECURITY.value(sources)?;
    for (key, value) in [(TPM_VERSION, version), (TPM_MODEL, model)] {
        hardware.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    }
    if BOOT.value(sources)? == Some("required") {
        *hardware = with_secure_boot(hardware)?;
    }
    // A resize retains the mark. For a new disk, the cell decides it again.
    if Security::of(sources.0).stores_variables {
        hardware.insert(VARIABLES.to_owned(), "stored".to_owned());
    }
    Ok(())
}

fn with_secure_boot(hardware: &Properties) -> Result<Properties, String> {
    if hardware.get(FIRMWARE).is_none_or(|firmware| firmware != "uefi") {
        return Err(format!("Secure Boot needs an image that boots with UEFI: set its property {FIRMWARE}=uefi."));
    }
    let mut hardware = hardware.clone();
    hardware.entry(MACHINE.to_owned()).or_insert_with(|| "q35".to_owned());
    hardware.insert(SECURE_BOOT.to_owned(), "required".to_owned());
    let parsed = Hardware::from_properties(&hardware).map_err(|why| format!("Secure Boot needs q35, but {why}."))?;
    match parsed.is_q35() {
        true => Ok(hardware),
        false => Err(format!("Secure Boot is not available with {MACHINE}={}: use q35.", parsed.machine)),
    }
}

/// `hardware` with Secure Boot, if that is optional and the image allows it.
pub(crate) fn with_optional_secure_boot(sources: Sources<'_>, hardware: &Properties) -> Option<Properties> {
    (BOOT.value(sources) == Ok(Some("optional"))).then(|| with_secure_boot(hardware).ok()).flatten()
}

/// Refuses a resize to a flavor with these extra specs, if that would change the server's TPM or Secure Boot.
///
/// # Errors
/// A message with the cause and the fix.
pub fn check_resize(current: &Properties, extra_specs: &BTreeMap<String, String>) -> Result<(), String> {
    let mut next = current.clone();
    add((current, extra_specs), &mut next)?;
    match Security::of(&next) == Security::of(current) {
        true => Ok(()),
        false => Err("A resize cannot add or change a TPM or Secure Boot: create a server from a snapshot.".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use node_spec::security::SECURE_BOOT_TRAIT;

    use super::*;
    use crate::hardware::{of, traits};

    fn parse(text: &str) -> Properties {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn image_and_flavor_are_combined() {
        let image = parse("hw_firmware_type=UEFI,os_secure_boot= Required,hw_tpm_model=TPM-CRB");
        let hardware = of(&image, &parse("hw:tpm_version=2.0,hw:tpm_secret_security=host")).unwrap();
        let expected =
            "hw_firmware_type=uefi,hw_machine_type=q35,hw_tpm_model=tpm-crb,hw_tpm_version=2.0,os_secure_boot=required";
        assert_eq!(hardware, parse(expected));
        for name in ["COMPUTE_SECURITY_TPM_2_0", "COMPUTE_SECURITY_TPM_CRB", SECURE_BOOT_TRAIT] {
            assert!(traits(&hardware).iter().any(|own| own == name), "{name}");
        }
        assert_eq!(check_resize(&hardware, &parse("os:secure_boot=optional")), Ok(()));
        assert_eq!(Security::of(&of(&hardware, &parse("")).unwrap()), Security::of(&hardware));
    }

    #[test]
    fn resize_keeps_the_firmware() {
        let plain = parse("hw_firmware_type=uefi");
        assert_eq!(of(&plain, &parse("os:secure_boot=optional")).as_ref(), Ok(&plain));
        assert!(check_resize(&plain, &parse("hw:tpm_version=2.0")).unwrap_err().contains("cannot add"));
    }

    #[test]
    fn conflicts_and_unsupported_values_are_named() {
        for (image, flavor, expected) in [
            ("hw_tpm_version=1.2", "", "hw_tpm_version=1.2 cannot be met: use 2.0"),
            ("hw_tpm_model=tpm-tis", "hw:tpm_version=2.0,hw:tpm_model=tpm-crb", "conflicts with"),
            ("", "hw:tpm_version=2.0,hw:tpm_secret_security=user", "use deployment or host"),
            ("os_secure_boot=required", "os:secure_boot=disabled", "conflicts with"),
            ("", "os:secure_boot=required", "hw_firmware_type=uefi"),
            ("hw_firmware_type=uefi,hw_machine_type=pc", "os:secure_boot=required", "use q35"),
            ("hw_firmware_type=uefi,hw_disk_bus=ide", "os:secure_boot=required", "use 'sata'"),
        ] {
            let error = of(&parse(image), &parse(flavor)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
