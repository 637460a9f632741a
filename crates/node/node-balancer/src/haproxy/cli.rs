//! A connection to HAProxy's admin socket. The responses are untrusted, and limited in size.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use node_spec::balancer::{ListenerId, ListenerStats, MemberId};

use crate::health::{CheckState, CheckStates};

/// It includes the start of a process with the largest configuration.
const TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const PROMPT: &str = "\n> ";
/// The commands that are sent before their responses are read.
const BATCH: usize = 64;
/// A command and its payload must fit into one of HAProxy's buffers.
const PAYLOAD_BYTES_MAX: usize = 15_000;

pub(super) struct Cli(UnixStream);

impl Cli {
    /// Waits until the process behind `stream` responds.
    pub(super) fn new(stream: UnixStream) -> io::Result<Cli> {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let mut cli = Cli(stream);
        cli.run("prompt")?;
        Ok(cli)
    }

    /// Runs a command for each line of `lines`, and returns their output.
    fn run(&mut self, lines: &str) -> io::Result<String> {
        self.exchange(lines, lines.lines().count())
    }

    /// Sends `lines`, and returns the output of the commands in them.
    fn exchange(&mut self, lines: &str, commands: usize) -> io::Result<String> {
        self.0.write_all(format!("{lines}\n").as_bytes())?;
        let (mut response, mut buffer) = (String::new(), vec![0; 1 << 16]);
        while !response.ends_with(PROMPT) || response.matches(PROMPT).count() < commands {
            match self.0.read(&mut buffer) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(length) => response.push_str(&String::from_utf8_lossy(&buffer[..length])),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            if response.len() > RESPONSE_BYTES_MAX {
                return Err(io::Error::other("the response is too long"));
            }
        }
        Ok(response)
    }

    /// Checks that the connection is still open.
    pub(super) fn ping(&mut self) -> io::Result<()> {
        self.run("show cli level").map(drop)
    }

    /// Runs commands whose output does not matter.
    pub(super) fn run_all(&mut self, commands: &[String]) -> io::Result<()> {
        commands.chunks(BATCH).try_for_each(|batch| self.run(&batch.join("\n")).map(drop))
    }

    /// Replaces the certificate and the key that the process has loaded from `path`. Open connections are unaffected.
    pub(super) fn replace_certificate(&mut self, path: &str, pem: &str) -> io::Result<()> {
        // An empty line ends the payload, and the rest would run as commands.
        let lines: Vec<&str> = pem.split(char::is_control).map(str::trim).filter(|line| !line.is_empty()).collect();
        let payload = lines.join("\n");
        if !(1..=PAYLOAD_BYTES_MAX).contains(&payload.len()) {
            return Err(io::Error::other("the certificate does not fit into a command"));
        }
        let response = self.exchange(&format!("set ssl cert {path} <<\n{payload}\n"), 1)?;
        // Any other transaction is that of an agent that has crashed.
        if response.contains("Transaction created")
            && self.run(&format!("commit ssl cert {path}"))?.contains("Success!")
        {
            return Ok(());
        }
        // An open transaction would block the next one.
        self.run(&format!("abort ssl cert {path}"))?;
        // The responses are not quoted, since they could repeat the key.
        Err(io::Error::other("the certificate was rejected"))
    }

    /// The counters of each listener, and whether any listener still accepts connections.
    pub(super) fn counters(&mut self) -> io::Result<(BTreeMap<ListenerId, ListenerStats>, bool)> {
        let table = self.run("show stat -1 1 -1")?;
        let (mut counters, mut is_accepting) = (BTreeMap::new(), false);
        for row in rows(&table, ',') {
            let Some(listener) = row.get("pxname").and_then(|name| name.parse::<ListenerId>().ok()) else { continue };
            let number = |column: &str| row.get(column).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
            let stats = ListenerStats {
                active_connections: number("scur"),
                total_connections: number("stot"),
                bytes_in: number("bin"),
                bytes_out: number("bout"),
                request_errors: number("ereq"),
            };
            counters.insert(listener, stats);
            is_accepting |= row.get("status") != Some(&"STOP");
        }
        Ok((counters, is_accepting))
    }

    /// The states of a backend's servers; none if the process lacks the backend.
    pub(super) fn check_states(&mut self, backend: &str) -> io::Result<CheckStates> {
        let table = self.run(&format!("show servers state {backend}"))?;
        let states = rows(&table, ' ').filter_map(|row| {
            let member = row.get("srv_name")?.parse::<MemberId>().ok()?;
            let score = row.get("srv_check_health")?.parse().ok()?;
            Some((member, CheckState { is_failed: *row.get("srv_op_state")? == "0", score }))
        });
        Ok(states.collect())
    }

    /// Copies the entries of a stick table to another process. Its keys are addresses or hexadecimal digests.
    ///
    /// HAProxy's own transfer between peers skips the tables of a process that has run for less than ten seconds.
    pub(super) fn copy_table(&mut self, table: &str, to: &mut Cli) -> io::Result<()> {
        let entries = self.run(&format!("show table {table}"))?;
        let commands = entries.lines().filter_map(|line| {
            let field = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name));
            let key = field("key=").filter(|key| key.chars().all(|c| c.is_ascii_hexdigit() || ".:".contains(c)))?;
            let server = field("server_id=")?.parse::<u32>().ok()?;
            Some(format!("set table {table} key {key} data.server_id {server}"))
        });
        to.run_all(&commands.collect::<Vec<_>>())
    }
}

/// The rows of a table whose header starts with `# `, each by column name.
fn rows(table: &str, separator: char) -> impl Iterator<Item = BTreeMap<&str, &str>> {
    let mut lines = table.lines();
    let header = lines.find_map(|line| line.strip_prefix("# ")).unwrap_or_default();
    lines.map(move |line| header.split(separator).zip(line.split(separator)).collect())
}
