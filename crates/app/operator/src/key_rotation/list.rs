//! The keys that the store describes, for operators.

use identity::record::TokenKey;
use placement::Node;
use proto::keys::v1 as wire;
use secrets::SecretsKeys;
use store::{DecodeError, Reader, Record};

use crate::key_rotation::keyring::count_secrets;
use crate::key_rotation::wireguard::KEY_FACT;

/// The keys of one state.
pub(crate) fn list(reader: &Reader<'_>) -> Result<wire::ListKeysResponse, DecodeError> {
    let active = |name: &str| wire::Key { r#type: name.to_owned(), is_active: true, ..wire::Key::default() };
    let (mut keys, mut nodes) = (Vec::new(), Vec::new());
    for found in reader.all::<TokenKey>() {
        let (key, _) = found?;
        let (id, is_active, created_us) = (Record::id(&key), key.retired.is_none(), key.created.as_micros());
        keys.push(wire::Key { id, holder: key.owner, is_active, created_us, ..active("token") });
    }
    let began = coordinator::period::began(reader);
    keys.push(wire::Key { created_us: began.unwrap_or_default().as_micros(), ..active("signing") });
    let known = SecretsKeys::read(reader)?;
    keys.extend(known.required().map(|key| wire::Key {
        id: key.id.clone(),
        is_active: *key == known.active,
        created_us: key.activated.as_micros(),
        secrets: count_secrets(reader, &key.id) as u64,
        ..active("secrets")
    }));
    for found in reader.all::<Node>() {
        let (node, _) = found?;
        if !node.is_retired() {
            let key = |id: &String| wire::Key { id: id.clone(), holder: node.name.clone(), ..active("wireguard") };
            keys.extend(node.facts.get(KEY_FACT).map(key));
            nodes.push(node.name);
        }
    }
    Ok(wire::ListKeysResponse { format: store_format::mark::level(reader).0.number(), keys, nodes })
}
