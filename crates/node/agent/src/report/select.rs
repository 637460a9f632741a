//! Selects and orders a node's evidence for a request.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use agent_core::recording::{self, Recording, redacted_record};
use agent_core::{Entry, OperationId, SubjectId};
use diagnostics::Request;
use driver::{GuestStart, NetworkId};
use node_spec::message::id;
use proto::agent::recording::v1::{self as wire, LogRecord, NodeReport};
use proto::agent::state::v1::Record;

use crate::log_history::TimedRecord;

/// The evidence of one or more nodes.
pub(super) struct Evidence {
    /// The entries of a compacted log, each with its node.
    pub(super) state: Vec<(String, Entry)>,
    pub(super) log: Vec<TimedRecord>,
    pub(super) recordings: Vec<Recording>,
    pub(super) starts: Vec<GuestStart>,
}

impl Evidence {
    /// The redacted evidence that `request` asks for. Recordings and starts are ordered by importance: the request's
    /// subjects, then failures, then the newest.
    pub(super) fn select(self, request: &Request) -> NodeReport {
        let Evidence { state, log, mut recordings, mut starts } = self;
        let log = log.into_iter().filter_map(|timed| {
            let (node, entry) = agent_core::decode(timed.record).ok()?;
            Some((if timed.is_restored { 0 } else { timed.time.as_micros() }, node, entry))
        });
        let log: Vec<_> = log.collect();
        let subjects = request.subjects.iter().filter_map(|subject| subject.parse().ok()).collect();
        let mut scope = Scope { subjects, ..Scope::default() };
        state.iter().map(|(_, entry)| entry).chain(log.iter().map(|(.., entry)| entry)).for_each(|it| scope.extend(it));
        recordings.iter().for_each(|recording| scope.extend_by_recording(recording));

        // The failure of a named server may be older than the period.
        let since = if request.only_subjects { 0 } else { request.since.as_micros() };
        recordings.retain(|it| it.time_us >= since && (!request.only_subjects || scope.has_recording(it)));
        recordings.sort_by_key(|it| (!scope.has_recording(it), it.error.is_empty(), Reverse(it.time_us)));
        let has_guest = |start: &GuestStart| scope.subjects.contains(&SubjectId::from(start.guest));
        // The latest start of a guest describes its present process, however old that is.
        starts.retain(|it| (it.error.is_none() || it.time_us >= since) && (!request.only_subjects || has_guest(it)));
        starts.sort_by_key(|it| (!has_guest(it), it.error.is_none(), Reverse(it.time_us)));
        let record = |node: String, entry: &Entry| {
            let selected = Some(entry).filter(|entry| !request.only_subjects || scope.has_entry(entry));
            Some(Record { node, ..redacted_record(selected?)? })
        };
        let log = log.into_iter().filter_map(|(written_us, node, entry)| {
            Some(LogRecord { written_us, record: Some(record(node, &entry)?) })
        });
        NodeReport {
            state: state.into_iter().filter_map(|(node, entry)| record(node, &entry)).collect(),
            log: log.collect(),
            recordings,
            starts: starts.into_iter().map(encode_start).collect(),
            ..NodeReport::default()
        }
    }
}

fn encode_start(start: GuestStart) -> wire::GuestStart {
    let GuestStart { guest, time_us, version, command_line, output, error } = start;
    let (guest, error) = (guest.to_string(), error.unwrap_or_default());
    wire::GuestStart { guest, time_us, version, command_line, output, error }
}

/// The subjects of a request, with their operations and networks.
#[derive(Default)]
struct Scope {
    subjects: BTreeSet<SubjectId>,
    operations: BTreeSet<OperationId>,
    networks: BTreeSet<NetworkId>,
}

impl Scope {
    fn extend(&mut self, entry: &Entry) {
        if !self.has_entry(entry) {
            return;
        }
        if let Entry::Begun(begun) = entry {
            self.operations.insert(begun.operation);
            self.networks.extend(begun.ports.iter().map(|port| port.value.network));
        } else if let Entry::Port(port) = entry {
            self.networks.insert(port.value.network);
        } else if let Entry::Guest { spec, .. } = entry {
            self.networks.extend(spec.nics.iter().map(|nic| nic.network));
        } else if let Entry::Balancer(balancer) = entry {
            self.networks.extend(balancer.nics.iter().map(|nic| nic.network));
        }
    }

    fn extend_by_recording(&mut self, recording: &Recording) {
        if self.has_recording(recording) {
            let operations = recording::commands(recording).filter_map(|command| id(&command.operation).ok());
            self.operations.extend(operations.map(OperationId::from_uuid));
        }
    }

    fn has_recording(&self, recording: &Recording) -> bool {
        id(&recording.subject).is_ok_and(|subject| self.subjects.contains(&SubjectId::from_uuid(subject)))
    }

    fn has_entry(&self, entry: &Entry) -> bool {
        let subject = match entry {
            Entry::Begun(begun) => begun.subject.id(),
            Entry::Undoing { subject, .. } | Entry::Ended { subject, .. } => *subject,
            Entry::RunRaised { guest, .. } | Entry::RunEnded { guest, .. } | Entry::Reported { guest, .. } => {
                (*guest).into()
            }
            Entry::Guest { spec, .. } => spec.id.into(),
            Entry::Balancer(balancer) => balancer.id.into(),
            Entry::BalancerConfirmed { balancer, .. } | Entry::BalancerRemoved(balancer, _) => (*balancer).into(),
            Entry::Port(port) => port.value.guest.into(),
            Entry::Network(network) => return self.networks.contains(&network.value.id),
            Entry::Router(router) => return router.value.networks.iter().any(|it| self.networks.contains(it)),
            Entry::Seen { operation, .. } | Entry::Operation { operation, .. } => {
                return self.operations.contains(operation);
            }
            Entry::Boot(_) | Entry::Counters { .. } | Entry::Format(_) => return true,
            Entry::Group(_)
            | Entry::GroupChange(_)
            | Entry::GroupGone(_)
            | Entry::SignedCommand(_)
            | Entry::SigningKey(_) => return false,
        };
        self.subjects.contains(&subject)
    }
}
