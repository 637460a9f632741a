//! What operators ask of whole nodes: that they are drained, or fenced.

use coordinator::record::running;
use coordinator::{Work, WorkId};
use placement::Node;
use prost::Message;
use proto::compute::state::v1::NodeWork;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use super::{AcceptError, Servers};
use crate::operation::{NODE_DRAIN, NODE_FENCE, VERSION, on_node};

/// Why a drained node gets no new servers.
pub const DRAINED: &str = "drained";

impl Servers {
    /// Accepts that the servers of a node shall move to others, so many at a time, and that no new ones come. If that is under way,
    /// nothing changes.
    pub async fn drain(&self, cx: &Cx, node: &str, at_once: u32) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut found, revision) = required(reader, node)?;
            if found.disabled.is_none() {
                found.disabled = Some(DRAINED.to_owned());
                txn.replace(found.key(), revision, found.encode());
            }
            self.on_node(
                cx,
                reader,
                txn,
                NODE_DRAIN,
                NodeWork { node: node.to_owned(), at_once, ..NodeWork::default() },
            )
        })
        .await
    }

    /// Ends a drain: no further server leaves, and new ones may come. `back`: so many at a time of those that have left come back.
    pub async fn undrain(&self, cx: &Cx, node: &str, back: Option<u32>) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut found, revision) = required(reader, node)?;
            if found.disabled.take_if(|why| why == DRAINED).is_some() {
                txn.replace(found.key(), revision, found.encode());
            }
            if let Some(at_once) = back {
                let input = NodeWork { node: node.to_owned(), at_once, back: true, ..NodeWork::default() };
                return self.on_node(cx, reader, txn, NODE_DRAIN, input);
            }
            if let Some((work, revision)) = running(reader, &on_node(NODE_DRAIN, node)) {
                let ended = Work { abort: Some("the drain was ended".to_owned()), ..work };
                txn.replace(ended.key(), revision, ended.encode());
            }
            Ok(())
        })
        .await
    }

    /// Accepts that a node shall be fenced, and its servers start elsewhere. `by`: who says that it is off; nothing: its fence program sees
    /// to that. `anew`: also servers whose disk is lost with it.
    pub async fn fence(
        &self,
        cx: &Cx,
        node: &str,
        by: Option<&str>,
        (anew, at_once): (bool, u32),
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (found, revision) = required(reader, node)?;
            txn.unchanged(found.key(), revision);
            let (node, by) = (found.name, by.unwrap_or_default().to_owned());
            self.on_node(
                cx,
                reader,
                txn,
                NODE_FENCE,
                NodeWork { node, by, anew, at_once, life: found.life, ..NodeWork::default() },
            )
        })
        .await
    }

    /// Begins an operation about a node, in place of one of this kind that was asked for otherwise.
    fn on_node(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        txn: &mut Txn,
        kind: &'static str,
        input: NodeWork,
    ) -> Result<(), AcceptError> {
        let (id, subject) = (WorkId::random(cx.world()), on_node(kind, &input.node));
        let under_way = running(reader, &subject);
        let is_it = |work: &Work| {
            work.abort.is_none()
                && NodeWork::decode(work.input.clone()).is_ok_and(|it| NodeWork { since: 0, ..it } == input)
        };
        if under_way.as_ref().is_some_and(|(work, _)| is_it(work)) {
            return Ok(());
        }
        let input = NodeWork { since: reader.revision().as_u64(), ..input };
        let owner = self.owner_of(reader, id, kind, VERSION)?;
        let accept = super::accept_for(reader, (id, owner), (kind, subject), &input.encode_to_vec());
        match under_way {
            Some(running) => accept.supersede(cx, &running, "something else was asked for", txn),
            None => accept.begin(cx, txn),
        }
        Ok(())
    }
}

fn required(reader: &Reader<'_>, node: &str) -> Result<(Node, Revision), AcceptError> {
    reader.get::<Node>(&node)?.ok_or_else(|| AcceptError::NotFound { kind: "Node", id: node.to_owned() })
}
