//! The template of the UEFI variables of new guests with Secure Boot.

use std::path::Path;

/// The template of Debian's ovmf package, with Microsoft's and Debian's certificates.
pub const PACKAGED_TEMPLATE: &str = "/usr/share/OVMF/OVMF_VARS_4M.ms.fd";
/// The operator's template, which takes precedence.
pub const OPERATOR_TEMPLATE: &str = "/etc/mainstay/secure-boot-vars.fd";
/// The common names of the certificates that replace Microsoft's of 2011.
const CURRENT_CERTIFICATES: [&str; 3] =
    ["Microsoft Corporation KEK 2K CA 2023", "Windows UEFI CA 2023", "Microsoft UEFI CA 2023"];

/// The template that this node uses.
pub fn template() -> &'static str {
    if Path::new(OPERATOR_TEMPLATE).exists() { OPERATOR_TEMPLATE } else { PACKAGED_TEMPLATE }
}

/// Reads it. The firmware's code is mapped directly above the variables, so their size is fixed.
pub fn read_template() -> std::io::Result<Vec<u8>> {
    let content = std::fs::read(template())?;
    let expected = std::fs::metadata(PACKAGED_TEMPLATE)?.len();
    if content.len() as u64 != expected {
        return Err(std::io::Error::other(format!("it must have {expected} bytes, like {PACKAGED_TEMPLATE}")));
    }
    Ok(content)
}

/// Those of Microsoft's current certificates that a template lacks. It stores them as DER, with their names in ASCII.
pub fn missing_certificates(template: &[u8]) -> Vec<&'static str> {
    let text = String::from_utf8_lossy(template);
    CURRENT_CERTIFICATES.into_iter().filter(|name| !text.contains(name)).collect()
}
