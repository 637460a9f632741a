//! The attachment details of volumes whose data is not on this node.
//!
//! They are stored next to the volume's limits, so that an agent can plug the volume in again without a new command.

use driver::{Exporter, Volume};
use serde::{Deserialize, Serialize};

/// The attachment of a volume whose data is remote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemoteVolume {
    #[serde(flatten)]
    pub(crate) place: RemoteLocation,
    /// Its attachment epoch.
    pub(crate) turn: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RemoteLocation {
    /// In this pool.
    Pool(String),
    /// On another node, exported over NBD.
    Lender {
        /// Its name.
        node: String,
        /// Its address.
        host: String,
        port: u16,
        key: String,
    },
}

impl RemoteVolume {
    pub(crate) fn of(volume: &Volume) -> Option<RemoteVolume> {
        let exporter = volume.exporter.clone().map(|Exporter { node, host, port, key }| RemoteLocation::Lender {
            node,
            host,
            port,
            key,
        });
        let place = exporter.or_else(|| volume.pool.clone().map(RemoteLocation::Pool))?;
        Some(RemoteVolume { place, turn: volume.attachment_epoch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_records_of_earlier_releases_are_readable() {
        let noted: RemoteVolume = serde_json::from_str(r#"{"pool":"fast","turn":7}"#).unwrap();
        assert_eq!(noted, RemoteVolume { place: RemoteLocation::Pool("fast".into()), turn: 7 });
        let exporter = RemoteLocation::Lender { node: "n1".into(), host: "::1".into(), port: 9, key: "ab".into() };
        let exported = RemoteVolume { place: exporter, turn: 8 };
        let text = serde_json::to_string(&exported).unwrap();
        assert_eq!(serde_json::from_str::<RemoteVolume>(&text).unwrap(), exported, "{text}");
    }
}
