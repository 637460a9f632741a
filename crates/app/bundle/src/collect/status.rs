//! The cell's status, nodes and operations, as one coordinator reports them.

use std::collections::BTreeSet;
use std::io::{self, Write};

use diagnostics::one_line;
use futures_util::future::join3;
use pki::Role;
use prost::{Message, Name};
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use rpc::{Channel, Target};

use super::TEXT_BYTES_MAX;
use super::calls::{Caller, Failure};
use super::discover::safe_name;
use crate::manifest::{Outcome, ProcessEntry};
use crate::writer::Writer;

/// The limit on each response, and on its JSON form.
const BYTES_MAX: usize = 12 << 20;

pub(super) struct CellStatus {
    status: Result<wire::GetStatusResponse, Failure>,
    nodes: Result<wire::ListNodesResponse, Failure>,
    operations: Result<wire::ListWorkResponse, Failure>,
}

fn client(channel: Channel) -> OperatorServiceClient<Channel> {
    OperatorServiceClient::new(channel).max_decoding_message_size(BYTES_MAX)
}

pub(super) async fn fetch(caller: &Caller<'_>, coordinator: Option<&Target>) -> CellStatus {
    let Some(target) = coordinator else {
        let none = Failure::no_answer("no coordinator answered");
        return CellStatus { status: Err(none.clone()), nodes: Err(none.clone()), operations: Err(none) };
    };
    let (status, nodes, operations) = join3(
        caller
            .call(target, |channel| async move { client(channel).get_status(wire::GetStatusRequest::default()).await }),
        caller
            .call(target, |channel| async move { client(channel).list_nodes(wire::ListNodesRequest::default()).await }),
        caller.call(target, |channel| async move { client(channel).list_work(wire::ListWorkRequest::default()).await }),
    )
    .await;
    CellStatus { status, nodes, operations }
}

impl CellStatus {
    /// Adds the files, and lists the processes that the store knows but liveness has forgotten.
    pub(super) fn write(&self, writer: &mut Writer<impl Write>) -> io::Result<()> {
        write_json(writer, "cell/status.json", &self.status)?;
        write_json(writer, "cell/nodes.json", &self.nodes)?;
        write_json(writer, "cell/progress.json", &self.operations)?;
        let nodes = self
            .nodes
            .iter()
            .flat_map(|all| &all.nodes)
            .map(|node| (safe_name(Role::Agent, &node.name), &node.release));
        let others = self.status.iter().flat_map(|status| &status.processes).filter_map(|process| {
            let (role, name) = process.identity.split_once('/')?;
            Some((safe_name(role.parse().ok()?, name), &process.release))
        });
        let mut known: BTreeSet<String> = writer.manifest.processes.iter().map(|entry| entry.process.clone()).collect();
        for (process, release) in nodes.chain(others).filter(|(process, _)| known.insert(process.clone())) {
            writer.manifest.processes.push(ProcessEntry {
                process,
                release: one_line(release, TEXT_BYTES_MAX),
                outcome: Outcome::NoAnswer,
                error: "it is not connected to the cell".to_owned(),
                from_home: false,
                omissions: Vec::new(),
            });
        }
        Ok(())
    }
}

fn write_json<M: Message + Name>(
    writer: &mut Writer<impl Write>,
    path: &str,
    answer: &Result<M, Failure>,
) -> io::Result<()> {
    let reason = match answer.as_ref().map(|message| format!("{:#}\n", crate::STATUS_REDACTOR.json(message))) {
        Ok(text) if text.len() <= BYTES_MAX => return writer.add(path.to_owned(), text.as_bytes()),
        Ok(_) => "it exceeds the size limit".to_owned(),
        Err(failure) => one_line(&failure.reason, TEXT_BYTES_MAX),
    };
    writer.manifest.omissions.push(format!("{path} is missing: {reason}"));
    Ok(())
}
