//! The encrypted secrets in the recycle bin's copies of records. Their keys must not be dropped.

use balancers::tls_file::TlsFile;
use recycle_bin::{BinEntry, SavedRecord};
use servers::firmware_state::FirmwareStateRecord;
use store::{Index, Record};
use volumes::VolumeRecord;

/// The index of bin entries by the ids of the keys that encrypt their secrets.
pub const BY_SECRETS_KEY: &str = "bin entries by secrets key";

pub(crate) fn index() -> Index {
    Index::of::<BinEntry>(BY_SECRETS_KEY, |entry, terms| terms.extend(entry.records.iter().filter_map(find_key_id)))
}

/// The id of the key that encrypts the secret in `saved`, if it has one.
pub fn find_key_id(saved: &SavedRecord) -> Option<String> {
    let encrypted = decode::<VolumeRecord>(saved)
        .and_then(|volume| Some(volume.encryption?.key))
        .or_else(|| Some(decode::<FirmwareStateRecord>(saved)?.key))
        .or_else(|| decode::<TlsFile>(saved)?.encrypted_key)?;
    Some(secrets::key_id(&encrypted).to_owned())
}

fn decode<R: Record>(saved: &SavedRecord) -> Option<R> {
    if saved.key.as_bytes().starts_with(R::TABLE.as_bytes()) { R::decode(&saved.value).ok() } else { None }
}
