//! Adds a node's report to a part of a bundle, the most important files first.

use diagnostics::{Part, one_line};
use prost::{Message, Name};
use proto::agent::recording::v1::{GuestStart, NodeReport};

/// The most of QEMU's output in one file.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;
/// Rendering a record as JSON is slow, and blocks the task.
const LINES_MAX: usize = 2000;
const VERSION_BYTES_MAX: usize = 400;
/// The most that the encoding of an element of a list adds to its size.
const ELEMENT_BYTES: usize = 6;

pub(super) fn add(report: NodeReport, part: &mut Part) {
    let NodeReport { node, versions, state, log, recordings, starts, .. } = report;
    if !versions.is_empty() {
        part.add_json("versions.json", &serde_json::json!(versions));
    }
    let (failed, running): (Vec<_>, Vec<_>) = starts.into_iter().partition(|start| !start.error.is_empty());
    let total = recordings.len() + failed.len();
    let (recordings, starts) = (within(recordings, part.bytes_left() / 2), within(failed, part.bytes_left() / 4));
    let omitted = (total - recordings.len() - starts.len()) as u64;
    if omitted > 0 {
        part.omit(format!("{omitted} recordings and failed starts were left out because of the size limit"));
    }
    let replayable =
        crate::REDACTOR.typed(&NodeReport { node, versions, recordings, starts, omitted, ..NodeReport::default() });
    part.add("recording.pb", replayable.encode_to_vec());
    for start in &replayable.starts {
        add_start("failed-starts", start, part);
    }

    let mut lines = json_lines(log.iter().rev(), part.bytes_left() / 3);
    lines.reverse();
    add_lines("agent-log.jsonl", &lines, log.len(), part);
    add_lines("agent-state.jsonl", &json_lines(state.iter(), part.bytes_left() / 2), state.len(), part);

    let total = running.len();
    let running = within(running, part.bytes_left() / 2);
    if running.len() < total {
        part.omit(format!(
            "the QEMU files of {} guests were left out because of the size limit",
            total - running.len()
        ));
    }
    for start in &running {
        add_start("guests", &crate::REDACTOR.typed(start), part);
    }
}

/// As many of `messages` as fit into `bytes_max`, preferring the first.
fn within<M: Message>(mut messages: Vec<M>, bytes_max: usize) -> Vec<M> {
    let mut left = bytes_max;
    messages.retain(|message| {
        let rest = left.checked_sub(message.encoded_len() + ELEMENT_BYTES);
        left = rest.unwrap_or(left);
        rest.is_some()
    });
    messages
}

/// The first of `messages` that fit into `bytes_max`, as redacted JSON.
fn json_lines<'a, M: Message + Name + Default + 'a>(
    messages: impl Iterator<Item = &'a M>,
    bytes_max: usize,
) -> Vec<String> {
    let mut bytes = 0;
    let lines = messages.take(LINES_MAX).map(|message| format!("{}\n", crate::REDACTOR.json(message)));
    let fits = |line: &String| {
        bytes += line.len();
        bytes <= bytes_max
    };
    lines.take_while(fits).collect()
}

fn add_lines(name: &str, lines: &[String], total: usize, part: &mut Part) {
    if lines.len() < total {
        part.omit(format!("{name} has {} of {total} records because of the size limit", lines.len()));
    }
    if !lines.is_empty() {
        part.add(name, lines.concat());
    }
}

fn add_start(folder: &str, start: &GuestStart, part: &mut Part) {
    let GuestStart { guest, version, command_line, output, error, .. } = start;
    let version = one_line(version, VERSION_BYTES_MAX);
    let command_line = format!("# QEMU version: {version}\n{}\n", driver::shell_command(command_line));
    part.add(&format!("{folder}/{guest}/command-line.txt"), command_line);
    let error = if error.is_empty() { String::new() } else { format!("# {error}\n") };
    if !output.is_empty() || !error.is_empty() {
        part.add_tail(&format!("{folder}/{guest}/output.txt"), &format!("{output}{error}"), OUTPUT_BYTES_MAX);
    }
}
