//! Finds UEFI firmware through QEMU's descriptor files, as `docs/interop/firmware.json` in QEMU's sources defines them.
//!
//! A guest retains its variables for life, also on other nodes, and they work only with code of the same flash layout. So only
//! raw builds of OVMF with 4 MiB are considered, whichever others a distribution prefers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

/// The size of the variables in that layout.
pub const VARIABLES_BYTES: u64 = 528 << 10;
const CODE_BYTES: u64 = (4 << 20) - VARIABLES_BYTES;
/// The distribution's descriptors, and the operator's.
const DESCRIPTOR_DIRS: [&str; 2] = ["usr/share/qemu/firmware", "etc/qemu/firmware"];

/// The builds that guests use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UefiVariant {
    /// Boots any loader, on either machine type.
    Plain,
    /// Has enrolled certificates, and protects its variables with SMM.
    SecureBoot,
}

/// The files of one build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UefiFirmware {
    /// Its code.
    pub code: PathBuf,
    /// The variables of a new guest.
    pub template: PathBuf,
}

impl UefiFirmware {
    /// This node's preferred build of a variant.
    pub fn find(variant: UefiVariant) -> Option<UefiFirmware> {
        find_below(Path::new("/"), variant)
    }

    fn has_common_layout(&self) -> bool {
        let has_size = |file: &Path, bytes: u64| file.metadata().is_ok_and(|metadata| metadata.len() == bytes);
        has_size(&self.code, CODE_BYTES) && has_size(&self.template, VARIABLES_BYTES)
    }
}

fn find_below(root: &Path, variant: UefiVariant) -> Option<UefiFirmware> {
    // Names give the order. An operator's file replaces the distribution's of the same name, and an empty one hides it.
    let mut by_name = BTreeMap::new();
    for dir in DESCRIPTOR_DIRS {
        for entry in std::fs::read_dir(root.join(dir)).into_iter().flatten().flatten() {
            by_name.insert(entry.file_name(), entry.path());
        }
    }
    let files = by_name.values().filter(|file| file.extension().is_some_and(|extension| extension == "json"));
    let descriptors = files.filter_map(|file| serde_json::from_slice::<Value>(&std::fs::read(file).ok()?).ok());
    let described = descriptors.filter_map(|descriptor| match_descriptor(&descriptor, variant));
    // Guests must still start on a node whose descriptors were hidden for another hypervisor.
    let [code, template] = match variant {
        UefiVariant::Plain => ["OVMF_CODE_4M.fd", "OVMF_VARS_4M.fd"],
        UefiVariant::SecureBoot => ["OVMF_CODE_4M.secboot.fd", "OVMF_VARS_4M.ms.fd"],
    };
    let dir = root.join("usr/share/OVMF");
    let conventional = UefiFirmware { code: dir.join(code), template: dir.join(template) };
    described.chain([conventional]).find(UefiFirmware::has_common_layout)
}

/// The files of a descriptor, if it describes this variant.
fn match_descriptor(descriptor: &Value, variant: UefiVariant) -> Option<UefiFirmware> {
    let contains = |list: &Value, word: &str| list.as_array().is_some_and(|list| list.iter().any(|item| item == word));
    let has = |feature: &str| contains(&descriptor["features"], feature);
    let targets = descriptor["targets"].as_array()?;
    let supports = |machines: &str| {
        targets.iter().any(|target| target["architecture"] == "x86_64" && contains(&target["machines"], machines))
    };
    let is_variant = match variant {
        UefiVariant::Plain => !has("requires-smm") && !has("enrolled-keys") && supports("pc-i440fx-*"),
        UefiVariant::SecureBoot => has("secure-boot") && has("enrolled-keys") && has("requires-smm"),
    };
    if !(is_variant && supports("pc-q35-*") && contains(&descriptor["interface-types"], "uefi")) {
        return None;
    }
    // Only split flash has both files; the builds for confidential guests are stateless.
    let read_path = |part: &str| {
        let file = &descriptor["mapping"][part];
        file["filename"].as_str().filter(|_| file["format"] == "raw").map(PathBuf::from)
    };
    Some(UefiFirmware { code: read_path("executable")?, template: read_path("nvram-template")? })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    /// Installs a build with the descriptor `NAME.json`.
    fn install(root: &Path, name: &str, features: &[&str], variables_bytes: u64) -> UefiFirmware {
        let firmware =
            UefiFirmware { code: root.join(format!("{name}.code")), template: root.join(format!("{name}.vars")) };
        fs::File::create(&firmware.code).unwrap().set_len(CODE_BYTES).unwrap();
        fs::File::create(&firmware.template).unwrap().set_len(variables_bytes).unwrap();
        let descriptor = json!({
            "interface-types": ["uefi"],
            "mapping": {
                "device": "flash",
                "executable": { "filename": firmware.code, "format": "raw" },
                "nvram-template": { "filename": firmware.template, "format": "raw" },
            },
            "targets": [{ "architecture": "x86_64", "machines": ["pc-i440fx-*", "pc-q35-*"] }],
            "features": features,
        });
        fs::write(root.join(DESCRIPTOR_DIRS[0]).join(format!("{name}.json")), descriptor.to_string()).unwrap();
        firmware
    }

    #[test]
    fn first_descriptor_that_fits_existing_guests_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        for descriptors in DESCRIPTOR_DIRS {
            fs::create_dir_all(root.join(descriptors)).unwrap();
        }
        install(root, "10-small", &[], 128 << 10);
        install(root, "20-no-keys", &["secure-boot", "requires-smm"], VARIABLES_BYTES);
        fs::remove_file(install(root, "30-uninstalled", &[], VARIABLES_BYTES).code).unwrap();
        assert_eq!(find_below(root, UefiVariant::Plain), None);

        let secure = install(root, "40-secure", &["secure-boot", "requires-smm", "enrolled-keys"], VARIABLES_BYTES);
        let first = install(root, "60-first", &[], VARIABLES_BYTES);
        let second = install(root, "70-second", &[], VARIABLES_BYTES);
        assert_eq!(find_below(root, UefiVariant::SecureBoot), Some(secure));
        assert_eq!(find_below(root, UefiVariant::Plain), Some(first));
        fs::write(root.join(DESCRIPTOR_DIRS[1]).join("60-first.json"), "").unwrap();
        assert_eq!(find_below(root, UefiVariant::Plain), Some(second));
    }
}
