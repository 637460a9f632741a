//! Uses the workload from the external network, as its tenant would. It knows nothing of the cell.
//!
//! A server's probe logs in, appends a number to a file on each disk, syncs, and reads all earlier numbers back. The load
//! balancer's probe needs a response from every member. The overlay's probe sends UDP packets of the network's MTU from one server
//! to the others, with and without the DF bit.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use harness::Login;

use super::workload::{FILES, Guest, MTU, Workload};

/// A login costs an emulated guest much CPU time, so a server that works is probed less often.
const PAUSE_AFTER_SUCCESS: Duration = Duration::from_secs(4);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);
const SSH_TIMEOUT: Duration = Duration::from_secs(15);
const HTTP_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, PartialEq)]
enum ProbeError {
    Unavailable(String),
    DataLost(String),
}

/// The results of one probe so far.
#[derive(Clone, Default)]
pub(super) struct Results {
    /// The start of the last attempt that has succeeded.
    pub(super) last_success: Option<Instant>,
    /// The start of the first attempt that has failed since.
    pub(super) failing_since: Option<Instant>,
    /// The end of the first success after the last failure.
    pub(super) recovered_at: Option<Instant>,
    pub(super) last_error: String,
    pub(super) data_loss: Option<String>,
}

/// A thread that repeats one probe until this is dropped.
pub(super) struct Probe(Arc<Mutex<Results>>);

impl Probe {
    pub(super) fn start_ssh(login: &Arc<Login>, guest: &Guest) -> Probe {
        let login = Arc::clone(login);
        let address = guest.server.floating.clone();
        let mut acknowledged = BTreeSet::new();
        let mut number = 0;
        Probe::start(move || {
            number += 1;
            // The leading space separates the number from a write that a crash has torn.
            let steps = FILES.map(|file| format!("echo ' {number}' >> {file} && sync {file} && echo $(cat {file})"));
            let output =
                login.run_within(SSH_TIMEOUT, &address, &steps.join(" && ")).map_err(ProbeError::Unavailable)?;
            acknowledged.insert(number);
            verify_files(&output, &acknowledged)
        })
    }

    pub(super) fn start_http(workload: &Workload) -> Probe {
        let address = SocketAddr::new(workload.balancer_address.parse().expect("a floating IP is an address"), 80);
        let members = workload.guests().map(|guest| guest.name);
        Probe::start(move || {
            let mut missing = BTreeSet::from(members);
            for _ in members {
                let body = fetch_page(address).map_err(|error| ProbeError::Unavailable(error.to_string()))?;
                missing.remove(body.as_str());
            }
            if missing.is_empty() {
                Ok(())
            } else {
                Err(ProbeError::Unavailable(format!("no response from {missing:?}")))
            }
        })
    }

    pub(super) fn start_udp(workload: &Workload) -> Probe {
        let login = Arc::clone(&workload.login);
        let [sender, others @ ..] = workload.guests();
        let address = sender.server.floating.clone();
        // The guest sets the DF bit only with `-F`. The receiver answers from a closed port.
        let send = |guest: &Guest| {
            let to = &guest.server.address;
            ["", "-F"].map(|flag| format!("traceroute {flag} -n -m1 -q1 -w3 {to} {MTU} | grep \"^ 1  {to} \""))
        };
        let script = format!("sudo sh -ec '{}'", others.map(send).concat().join("; "));
        Probe::start(move || {
            login.run_within(SSH_TIMEOUT, &address, &script).map(drop).map_err(ProbeError::Unavailable)
        })
    }

    fn start(mut attempt: impl FnMut() -> Result<(), ProbeError> + Send + 'static) -> Probe {
        let results = Arc::new(Mutex::new(Results::default()));
        let shared = Arc::downgrade(&results);
        std::thread::spawn(move || {
            while let Some(results) = shared.upgrade() {
                let started = Instant::now();
                let result = attempt();
                let pause = if result.is_ok() { PAUSE_AFTER_SUCCESS } else { PAUSE_AFTER_FAILURE };
                results.lock().expect("no thread panics with the lock").record(started, result);
                harness::pause(pause);
            }
        });
        Probe(results)
    }

    pub(super) fn read(&self) -> Results {
        self.0.lock().expect("no thread panics with the lock").clone()
    }
}

impl Results {
    fn record(&mut self, started: Instant, result: Result<(), ProbeError>) {
        match result {
            Ok(()) => {
                self.last_success = Some(started);
                if self.failing_since.take().is_some() {
                    self.recovered_at = Some(Instant::now());
                }
            }
            Err(ProbeError::Unavailable(error)) => {
                self.failing_since.get_or_insert(started);
                self.last_error = error;
            }
            Err(ProbeError::DataLost(loss)) => self.data_loss = Some(loss),
        }
    }
}

/// `output` has a line for each file. It may have further numbers, from attempts with an unknown outcome.
fn verify_files(output: &str, acknowledged: &BTreeSet<u64>) -> Result<(), ProbeError> {
    let mut lines = output.lines();
    for file in FILES {
        let words = lines.next().unwrap_or_default().split_whitespace();
        let found: BTreeSet<u64> = words.filter_map(|word| word.parse().ok()).collect();
        let lost = acknowledged - &found;
        if !lost.is_empty() {
            return Err(ProbeError::DataLost(format!("{file} lacks the synced writes {lost:?}")));
        }
    }
    Ok(())
}

fn fetch_page(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, HTTP_TIMEOUT)?;
    stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let status = response.lines().next().unwrap_or("an empty response");
    match response.split_once("\r\n\r\n") {
        Some((_, body)) if status.contains(" 200 ") => Ok(body.trim().to_owned()),
        Some(_) | None => Err(io::Error::other(status.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_acknowledged_write_is_a_loss() {
        let acknowledged = BTreeSet::from([1, 3]);
        assert_eq!(verify_files("1 2 3\n1 3", &acknowledged), Ok(()));
        let loss = ProbeError::DataLost("/data/probes lacks the synced writes {1}".to_owned());
        assert_eq!(verify_files("1 3\n2 3", &acknowledged), Err(loss));
    }
}
