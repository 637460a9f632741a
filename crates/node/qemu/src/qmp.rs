//! Parsing and formatting of QMP lines.
//!
//! One JSON document per line. First comes a greeting; after `qmp_capabilities` each command is answered by a return or
//! an error with the command's id, with events in between. Only the events that need a reaction have a type; other
//! events become [`Event::Other`]. All I/O is in [`crate::monitor`].

use serde::Deserialize;
use serde_json::{Value, json};

use crate::commands::Command;

/// One line from QEMU.
#[derive(Clone, Debug, PartialEq)]
pub enum Line {
    /// The first line of a connection.
    Greeting,
    /// The result of the command with this id.
    Return(u64, Value),
    /// Why the command with this id was refused.
    Error(u64, String),
    /// An asynchronous event.
    Event(Event),
}

/// A QMP event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The guest ends, and QEMU after it.
    Shutdown(Shutdown),
    /// A block job (its id) has ended; the text is why it failed.
    JobEnded(String, Result<(), String>),
    /// The guest's vCPUs stopped or resumed; the reason must be queried.
    Changed,
    /// The device with this id was removed.
    Unplugged(String),
    /// The guest's watchdog has reset it.
    WatchdogReset,
    /// An event that needs no reaction.
    Other(String),
}

/// The cause of a guest's shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// The guest OS shut down.
    Guest,
    /// The guest OS crashed.
    Panic,
    /// Caused on the node: the reason as QEMU names it.
    Host(String),
}

/// A line that is not valid QMP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadLine(pub String);

#[derive(Deserialize)]
struct RawLine {
    #[serde(rename = "QMP")]
    greeting: Option<Value>,
    #[serde(rename = "return")]
    returned: Option<Value>,
    error: Option<RawError>,
    id: Option<u64>,
    event: Option<String>,
    #[serde(default)]
    data: Value,
}

#[derive(Deserialize)]
struct RawError {
    desc: String,
}

/// Parses one line from QEMU.
pub fn parse(line: &[u8]) -> Result<Line, BadLine> {
    let raw: RawLine = serde_json::from_slice(line).map_err(|error| BadLine(error.to_string()))?;
    match (raw.greeting, raw.event, raw.returned, raw.error, raw.id) {
        (Some(_), ..) => Ok(Line::Greeting),
        (None, Some(name), ..) => Ok(Line::Event(event(name, &raw.data))),
        (None, None, Some(value), _, Some(id)) => Ok(Line::Return(id, value)),
        (None, None, None, Some(error), Some(id)) => Ok(Line::Error(id, error.desc)),
        (None, None, ..) => Err(BadLine("neither an event nor the answer to a command".into())),
    }
}

fn event(name: String, data: &Value) -> Event {
    let text = |key: &str| data[key].as_str().unwrap_or_default().to_owned();
    match name.as_str() {
        "SHUTDOWN" => Event::Shutdown(match text("reason").as_str() {
            "guest-shutdown" | "guest-reset" => Shutdown::Guest,
            "guest-panic" => Shutdown::Panic,
            _ if data["guest"].as_bool() == Some(true) => Shutdown::Guest,
            reason => Shutdown::Host(reason.to_owned()),
        }),
        "BLOCK_JOB_COMPLETED" => {
            Event::JobEnded(text("device"), data["error"].as_str().map_or(Ok(()), |error| Err(error.to_owned())))
        }
        "BLOCK_JOB_CANCELLED" => Event::JobEnded(text("device"), Err("it was cancelled".into())),
        "STOP" | "RESUME" => Event::Changed,
        "WATCHDOG" if data["action"] == "reset" => Event::WatchdogReset,
        // The children of a device are deleted before it, without an id.
        "DEVICE_DELETED" if data["device"].is_string() => Event::Unplugged(text("device")),
        _ => Event::Other(name),
    }
}

/// Converts a `-device` value to `device_add` arguments.
pub fn device(option: &str) -> Value {
    let options = option.split(',').map(|option| option.split_once('=').unwrap_or(("driver", option)));
    options.map(|(name, value)| (name.to_owned(), typed(name, value))).collect::<serde_json::Map<_, _>>().into()
}

/// The value of a device property. QEMU 10 rejects a string for a boolean or a number.
fn typed(name: &str, value: &str) -> Value {
    match (name, value) {
        ("id" | "serial" | "addr" | "device_id" | "port" | "disable-legacy", _) => value.into(),
        (_, "on" | "off") => (value == "on").into(),
        _ => value.parse::<u64>().map_or_else(|_| value.into(), Value::from),
    }
}

/// The line of a command.
pub fn command<C: Command>(id: u64, command: &C) -> Vec<u8> {
    line(id, C::NAME, &json!(command))
}

/// The same from a serialized command.
pub fn line(id: u64, name: &str, arguments: &Value) -> Vec<u8> {
    let mut document = json!({"execute": name, "id": id});
    if !arguments.is_null() {
        document["arguments"] = arguments.clone();
    }
    let mut line = document.to_string().into_bytes();
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use crate::commands::{AddFdToSet, BlockJobCancel, ChardevBackend, ChardevChange, Quit, Yank};

    use super::*;

    /// Lines as QEMU 7.2 writes them.
    #[test]
    fn recorded_session_is_parsed() {
        let lines = [
            (
                r#"{"QMP": {"version": {"qemu": {"micro": 22, "minor": 2, "major": 7}, "package": "Debian"}, "capabilities": ["oob"]}}"#,
                Line::Greeting,
            ),
            (r#"{"return": {}, "id": 0}"#, Line::Return(0, json!({}))),
            (
                r#"{"return": {"status": "running", "singlestep": false, "running": true}, "id": 1}"#,
                Line::Return(1, json!({"status": "running", "singlestep": false, "running": true})),
            ),
            (
                r#"{"id": 2, "error": {"class": "CommandNotFound", "desc": "The command nothing has not been found"}}"#,
                Line::Error(2, "The command nothing has not been found".into()),
            ),
            (r#"{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "STOP"}"#, Line::Event(Event::Changed)),
            (
                r#"{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "SHUTDOWN", "data": {"guest": true, "reason": "guest-shutdown"}}"#,
                Line::Event(Event::Shutdown(Shutdown::Guest)),
            ),
            (
                r#"{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "SHUTDOWN", "data": {"guest": false, "reason": "host-signal"}}"#,
                Line::Event(Event::Shutdown(Shutdown::Host("host-signal".into()))),
            ),
            (
                r#"{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "SHUTDOWN", "data": {"guest": true, "reason": "guest-panic"}}"#,
                Line::Event(Event::Shutdown(Shutdown::Panic)),
            ),
            (
                r#"{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "BLOCK_JOB_COMPLETED", "data": {"device": "export", "len": 5, "offset": 3, "speed": 0, "type": "backup", "error": "No space left on device"}}"#,
                Line::Event(Event::JobEnded("export".into(), Err("No space left on device".into()))),
            ),
            (
                r#"{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "DEVICE_DELETED", "data": {"path": "/machine/peripheral/a/virtio-backend"}}"#,
                Line::Event(Event::Other("DEVICE_DELETED".into())),
            ),
            (
                r#"{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "DEVICE_DELETED", "data": {"device": "a", "path": "/machine/peripheral/a"}}"#,
                Line::Event(Event::Unplugged("a".into())),
            ),
        ];
        for (text, meaning) in lines {
            assert_eq!(parse(text.as_bytes()), Ok(meaning), "{text}");
        }
        for bad in ["", "{}", "[]", r#"{"return": {}}"#, r#"{"id": 4}"#] {
            assert!(parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn commands_are_one_line_each() {
        assert_eq!(command(3, &Quit), b"{\"execute\":\"quit\",\"id\":3}\n");
        let line = command(4, &AddFdToSet { fdset_id: 9 });
        assert_eq!(line, b"{\"arguments\":{\"fdset-id\":9},\"execute\":\"add-fd\",\"id\":4}\n");
        let socket = json!({"type": "socket", "data": {"addr": {"type": "fd", "data": {"str": "b"}}, "server": false}});
        assert_eq!(json!(ChardevChange::to_socket("a", "b")), json!({"id": "a", "backend": socket}));
        assert_eq!(json!(ChardevBackend::Null {}), json!({"type": "null", "data": {}}));
        assert_eq!(json!(Yank::block_node("a")), json!({"instances": [{"type": "block-node", "node-name": "a"}]}));
        assert_eq!(json!(BlockJobCancel { device: "a", force: false }), json!({"device": "a"}));
    }
}
