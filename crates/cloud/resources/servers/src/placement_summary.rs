//! The fields of a stored server that schedulers follow. Decoding them skips the rest of the record.

use prost::Message;
use store::{Entry, Record};

use crate::server::Server;

/// A server that is on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementSummary {
    /// The node.
    pub node: String,
    /// Its project.
    pub project: String,
    /// The SHA-256 of its image, in hexadecimal.
    pub image: String,
}

/// A subset of `mainstay.compute.state.v1.Server`.
#[derive(Message)]
struct ServerFields {
    #[prost(string, tag = "2")]
    project: String,
    #[prost(message, optional, tag = "10")]
    content: Option<ContentFields>,
    #[prost(string, tag = "17")]
    node: String,
}

/// A subset of `mainstay.compute.state.v1.Content`.
#[derive(Message)]
struct ContentFields {
    #[prost(string, tag = "1")]
    sha256: String,
}

impl PlacementSummary {
    /// The summary of a server's entry; `None` if the server has no node, or these fields cannot be read.
    pub fn of(entry: &Entry) -> Option<PlacementSummary> {
        PlacementSummary::decode(entry.record()?)
    }

    fn decode(record: &[u8]) -> Option<PlacementSummary> {
        let (_, message) = record.split_first().filter(|(version, _)| **version <= Server::VERSION)?;
        let ServerFields { project, content, node } = ServerFields::decode(message).ok()?;
        let image = content.unwrap_or_default().sha256;
        (!node.is_empty()).then_some(PlacementSummary { node, project, image })
    }
}

#[cfg(test)]
mod tests {
    use proto::compute::state::v1 as stored;

    use super::*;

    #[test]
    fn summary_agrees_with_the_whole_record() {
        let mut stored = stored::Server { id: vec![1; 16].into(), ..stored::Server::default() };
        (stored.project, stored.user) = ("p".into(), "u".into());
        stored.set_state(stored::VmState::Active);
        let mut server = Server::from_stored(stored).unwrap();
        assert_eq!(PlacementSummary::decode(&server.encode()), None);
        (server.node, server.content.sha256) = (Some("n1".into()), "ab".into());
        let mut record = server.encode().to_vec();
        let expected = PlacementSummary { node: "n1".into(), project: "p".into(), image: "ab".into() };
        assert_eq!(PlacementSummary::decode(&record), Some(expected));
        record[0] = Server::VERSION + 1;
        assert_eq!(PlacementSummary::decode(&record), None);
    }
}
