//! Admits a new disk's TPM and Secure Boot, as far as that depends on the cell.

use node_spec::hardware::SHUTDOWN_TIMEOUT;
use node_spec::security::{SECURE_BOOT_TRAIT, Security, VARIABLES};
use placement::Node;
use proto::release::Format;
use store::Reader;
use store_format::mark::has_format;

use crate::accept::error::AcceptError;
use crate::hardware::security::{Sources, with_optional_secure_boot};
use crate::server::Content;
use crate::{hardware, needs};

/// Completes the content of a new disk: decides an optional Secure Boot for the disk's lifetime, and adds the traits.
/// `node` is the server's node, if it has one.
pub(super) fn admit(
    reader: &Reader<'_>,
    sources: Sources<'_>,
    node: Option<&str>,
    mut content: Content,
) -> Result<Content, AcceptError> {
    if let Some(hardware) = with_optional_secure_boot(sources, &content.hardware)
        && offers_secure_boot(reader, node)?
    {
        content.hardware = hardware;
    }
    content.hardware.remove(VARIABLES);
    // Earlier hosts refuse it.
    if content.hardware.contains_key(SHUTDOWN_TIMEOUT) && !has_format(reader, Format::V5) {
        content.hardware.remove(SHUTDOWN_TIMEOUT);
    }
    if !Security::of(&content.hardware).has_state() {
        // Only stored variables can be backed up.
        let is_uefi = content.hardware.get("hw_firmware_type").is_some_and(|firmware| firmware == "uefi");
        if is_uefi {
            content.hardware.insert(VARIABLES.to_owned(), "stored".to_owned());
        }
        return Ok(content);
    }
    content.traits.extend(hardware::traits(&content.hardware));
    content.traits.sort();
    content.traits.dedup();
    Ok(content)
}

/// Whether `node` supports Secure Boot; without one, whether any node does.
fn offers_secure_boot(reader: &Reader<'_>, node: Option<&str>) -> Result<bool, AcceptError> {
    if let Some(node) = node {
        return Ok(needs::traits_of(reader, node)?.contains(SECURE_BOOT_TRAIT));
    }
    for found in reader.all::<Node>() {
        let (node, _) = found?;
        if needs::traits_of(reader, &node.name)?.contains(SECURE_BOOT_TRAIT) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use placement::{Provider, ProviderId};
    use store::{Record, Txn, View};

    use super::*;

    #[test]
    fn placed_server_depends_on_its_own_node() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), placement::indexes()).await.unwrap();
            let mut txn = Txn::new();
            for (name, traits) in [("plain", Vec::new()), ("secure", vec![SECURE_BOOT_TRAIT.to_owned()])] {
                let provider = Provider { traits, ..Provider::new(ProviderId::random(&world), name) };
                let node = Node::new(name, provider.id);
                txn.create(provider.key(), provider.encode());
                txn.create(node.key(), node.encode());
            }
            view.store().commit(txn).await.unwrap();
            for (node, expected) in [(None, true), (Some("secure"), true), (Some("plain"), false)] {
                let offers = view.read(|reader| offers_secure_boot(reader, node).ok()).await.unwrap();
                assert_eq!(offers, Some(expected), "{node:?}");
            }
        });
    }
}
