//! Admits a new disk's TPM and Secure Boot, as far as that depends on the cell.

use node_spec::security::{SECURE_BOOT_TRAIT, Security};
use placement::Node;
use proto::release::Format;
use store::Reader;

use crate::accept::error::AcceptError;
use crate::hardware::security::{Sources, with_optional_secure_boot};
use crate::server::Content;
use crate::{hardware, needs};

/// Completes the content of a new disk: decides an optional Secure Boot for the disk's lifetime, and adds the traits.
pub(super) fn admit(reader: &Reader<'_>, sources: Sources<'_>, mut content: Content) -> Result<Content, AcceptError> {
    let is_enabled = || store_format::mark::has_format(reader, Format::V3);
    if let Some(hardware) = with_optional_secure_boot(sources, &content.hardware)
        && is_enabled()
        && any_node_has(reader, SECURE_BOOT_TRAIT)?
    {
        content.hardware = hardware;
    }
    if !Security::of(&content.hardware).has_state() {
        return Ok(content);
    }
    if !is_enabled() {
        let text = "TPMs and Secure Boot are available after `mainstay upgrade finish`.";
        return Err(AcceptError::Invalid(text.to_owned()));
    }
    content.traits.extend(hardware::traits(&content.hardware));
    content.traits.sort();
    content.traits.dedup();
    Ok(content)
}

fn any_node_has(reader: &Reader<'_>, name: &str) -> Result<bool, AcceptError> {
    for found in reader.all::<Node>() {
        let (node, _) = found?;
        if needs::traits_of(reader, &node.name)?.iter().any(|own| own == name) {
            return Ok(true);
        }
    }
    Ok(false)
}
