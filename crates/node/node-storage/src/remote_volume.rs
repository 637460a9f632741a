//! The attachment details of volumes whose data is not on this node.
//!
//! They are stored next to the volume's limits, so that an agent can plug the volume in again without a new command.

use driver::{Exporter, Volume};
use serde::{Deserialize, Serialize};

/// The attachment of a volume whose data is remote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemoteVolume {
    #[serde(flatten)]
    pub(crate) location: RemoteLocation,
    /// Its attachment epoch.
    #[serde(rename = "turn")] // For compatibility.
    pub(crate) attachment_epoch: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RemoteLocation {
    /// In this pool.
    Pool(String),
    /// On another node, exported over NBD.
    #[serde(rename = "lender")] // For compatibility.
    Export {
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
        let exporter = volume.exporter.clone().map(|Exporter { node, host, port, key }| RemoteLocation::Export {
            node,
            host,
            port,
            key,
        });
        let location = exporter.or_else(|| volume.pool.clone().map(RemoteLocation::Pool))?;
        Some(RemoteVolume { location, attachment_epoch: volume.attachment_epoch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_records_of_earlier_releases_are_readable() {
        let stored: RemoteVolume = serde_json::from_str(r#"{"pool":"fast","turn":7}"#).unwrap();
        assert_eq!(stored, RemoteVolume { location: RemoteLocation::Pool("fast".into()), attachment_epoch: 7 });
        let exporter = RemoteLocation::Export { node: "n1".into(), host: "::1".into(), port: 9, key: "ab".into() };
        let exported = RemoteVolume { location: exporter, attachment_epoch: 8 };
        let text = r#"{"lender":{"node":"n1","host":"::1","port":9,"key":"ab"},"turn":8}"#; // compatibility
        assert_eq!(serde_json::to_string(&exported).unwrap(), text);
        assert_eq!(serde_json::from_str::<RemoteVolume>(text).unwrap(), exported);
    }
}
