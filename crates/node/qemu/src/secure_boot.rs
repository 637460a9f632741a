//! The template of the UEFI variables of new guests with Secure Boot.

use std::path::{Path, PathBuf};

use crate::firmware::{UefiFirmware, UefiVariant, VARIABLES_BYTES};

/// The operator's template, which takes precedence.
pub const OPERATOR_TEMPLATE: &str = "/etc/mainstay/secure-boot-vars.fd";
/// The common names of the certificates that replace Microsoft's of 2011.
const CURRENT_CERTIFICATES: [&str; 3] =
    ["Microsoft Corporation KEK 2K CA 2023", "Windows UEFI CA 2023", "Microsoft UEFI CA 2023"];

/// The template that this node uses. `None`: it has no firmware for Secure Boot.
pub fn find_template() -> Option<PathBuf> {
    let packaged = UefiFirmware::find(UefiVariant::SecureBoot)?.template;
    Some(if Path::new(OPERATOR_TEMPLATE).exists() { OPERATOR_TEMPLATE.into() } else { packaged })
}

/// Reads it. The firmware's code is mapped directly above the variables, so their size is fixed.
pub fn read_template(template: &Path) -> std::io::Result<Vec<u8>> {
    let content = std::fs::read(template)?;
    if content.len() as u64 != VARIABLES_BYTES {
        return Err(std::io::Error::other(format!(
            "it must have {VARIABLES_BYTES} bytes, like that of the package ovmf"
        )));
    }
    Ok(content)
}

/// Those of Microsoft's current certificates that a template lacks. It stores them as DER, with their names in ASCII.
pub fn missing_certificates(template: &[u8]) -> Vec<&'static str> {
    let text = String::from_utf8_lossy(template);
    CURRENT_CERTIFICATES.into_iter().filter(|name| !text.contains(name)).collect()
}
