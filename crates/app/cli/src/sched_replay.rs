//! `mainstay sched replay` and `record`: file I/O and timing around the policy simulator.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use proto::operator::v1::placements_service_client::PlacementsServiceClient;
use proto::operator::v1::{PlacedServer, WatchPlacementsRequest};
use scheduler::Adviser;
use scheduler_core::replay::report::{self, PolicyRun};
use scheduler_core::replay::run::Choose;
use scheduler_core::replay::trace::Size;
use scheduler_core::replay::{Arrival, Trace, TraceSpec};
use scheduler_core::{HostNo, Hosts, Policy, Request, decide};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use world::World;
use world::os::OsHost;

use super::args::{ClientArgs, Output, Replay};
use super::client::Cell;
use super::stdout;

/// Timeout for one decision of a policy program. It is generous because only the replay waits.
const DECISION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the start of the response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// Replays a trace under each policy, one per CPU in parallel, and prints the results.
pub fn replay(args: &Replay, output: Output) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), Path::new("/nonexistent"));
    let mut players = Vec::new();
    for text in &args.policies {
        players.push((text.clone(), Player::new(text, args.sample.into(), &world, runtime.handle())?));
    }
    let trace = trace(args)?;
    if let Some(file) = &args.write_trace {
        fs::write(file, trace.write()).with_context(|| format!("cannot write {}", file.display()))?;
    }
    let hosts = args.cell.count();
    let days = trace.span_ms() as f64 / 86_400_000.0;
    stdout::progress(output, &format!("{} servers in {days:.1} days on {hosts} hosts\n\n", trace.arrivals.len()))?;
    let results = play(&trace, args, &world, players)?;
    let policies: Vec<Value> = results.iter().map(to_json).collect();
    let value = json!({ "servers": trace.arrivals.len(), "days": days, "hosts": hosts, "policies": policies });
    stdout::print(output, &format!("{}\n{}", report::table(&results), report::times(&results)), &value)?;
    if let Some(dir) = &args.out {
        let write = |name: &str, text: &str| fs::write(dir.join(name), text);
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        write("series.csv", &report::series(&results)).context("cannot write the series")?;
        for (name, svg) in report::plots(&results) {
            write(name, &svg).with_context(|| format!("cannot write {name}"))?;
        }
        stdout::progress(output, &format!("\nplots and series are in {}\n", dir.display()))?;
    }
    Ok(())
}

/// The results of one policy. Shares are means over the trace, from 0 to 1.
fn to_json((policy, outcome): &PolicyRun) -> Value {
    json!({
        "policy": policy, "arrived": outcome.arrived, "refused": outcome.refused,
        "vcpus_requested": outcome.vcpus.0, "vcpus_refused": outcome.vcpus.1,
        "vcpus_used": outcome.mean(|sample| sample.vcpus), "memory_used": outcome.mean(|sample| sample.memory),
        "hosts_used": outcome.mean(|sample| sample.hosts), "fragments": outcome.mean(|sample| sample.fragmented),
        "large_free": outcome.mean(|sample| sample.large as f64),
        "decision_ns": { "p50": outcome.latency_ns(500), "p99": outcome.latency_ns(990), "p999": outcome.latency_ns(999) },
    })
}

fn trace(args: &Replay) -> anyhow::Result<Trace> {
    let Some(file) = &args.trace else {
        let Replay { seed, arrivals, days, load, .. } = *args;
        if !(1..=200).contains(&load) || !(1..=3660).contains(&days) || !(1..=100_000_000).contains(&arrivals) {
            bail!("a trace has 1 to 100000000 arrivals in 1 to 3660 days, and a load of 1 to 200 per cent");
        }
        return Ok(scheduler_core::replay::generate(&TraceSpec { seed, arrivals, days, load }, &args.cell));
    };
    let unreadable = || format!("cannot read {}", file.display());
    let text =
        config::text_file::decode_or_latin1(&fs::read(file).with_context(unreadable)?).with_context(unreadable)?;
    Trace::parse(&text).with_context(|| format!("{} is not a valid trace", file.display()))
}

fn play(trace: &Trace, args: &Replay, world: &World, players: Vec<(String, Player)>) -> anyhow::Result<Vec<PolicyRun>> {
    let mut results = Vec::new();
    let mut rest = players.into_iter().peekable();
    while rest.peek().is_some() {
        let together: Vec<_> =
            rest.by_ref().take(std::thread::available_parallelism().map_or(1, usize::from)).collect();
        let outcomes = std::thread::scope(|scope| {
            let begun = together.into_iter().map(|(name, mut player)| {
                let outcome = scope.spawn(move || {
                    scheduler_core::replay::run(trace, &args.cell, &mut player, &|| world.now().as_nanos())
                });
                (name, outcome)
            });
            let begun: Vec<_> = begun.collect();
            let ended = |(name, outcome): (String, std::thread::ScopedJoinHandle<'_, _>)| match outcome.join() {
                Ok(outcome) => Ok((name, outcome)),
                Err(_) => bail!("the replay of {name:?} has failed: see above"),
            };
            begun.into_iter().map(ended).collect::<anyhow::Result<Vec<PolicyRun>>>()
        });
        results.extend(outcomes?);
    }
    Ok(results)
}

/// The policy or policy program that chooses hosts in a replay.
enum Player {
    Policy(Policy),
    Program { adviser: Adviser, otherwise: Policy, runtime: tokio::runtime::Handle },
}

impl Player {
    fn new(text: &str, sample: usize, world: &World, runtime: &tokio::runtime::Handle) -> anyhow::Result<Player> {
        match scheduler::policy_of(text) {
            Ok(policy) => Ok(Player::Policy(Policy { sample, ..policy })),
            Err(error) if text.contains('=') => bail!("{text:?} is not a valid policy: it takes {error}"),
            Err(_) => {
                let reach: scheduler::ProgramConnector = {
                    let world = world.clone();
                    Arc::new(move |address| Arc::new(rpc::Plain::new(&world, address)))
                };
                let adviser = Adviser::new(world, &reach, text, DECISION_TIMEOUT);
                let otherwise = Policy { sample, ..Policy::default() };
                Ok(Player::Program { adviser, otherwise, runtime: runtime.clone() })
            }
        }
    }
}

impl Choose for Player {
    fn choose(&mut self, hosts: &Hosts, request: &Request) -> Option<HostNo> {
        match self {
            Player::Policy(policy) => policy.choose(hosts, request),
            Player::Program { adviser, otherwise, runtime } => {
                let advice = runtime.block_on(adviser.choose(hosts, otherwise, request));
                advice.or_else(|| decide(hosts, otherwise, request).choices.first().map(|choice| choice.number))
            }
        }
    }

    fn needs_servers(&self) -> bool {
        match self {
            Player::Policy(policy) => policy.needs_servers(),
            Player::Program { .. } => true,
        }
    }
}

/// Records server arrivals and departures to `file` until interrupted.
pub fn record(ask: &ClientArgs, file: &Path) -> anyhow::Result<()> {
    let cell = Cell::select(ask)?;
    // Fail early if the file is not writable, rather than after hours of recording.
    let mut written = File::create(file).with_context(|| format!("cannot write {}", file.display()))?;
    let mut recorder = TraceRecorder::default();
    let ended = cell.run(async |connection| {
        let coordinator = connection.coordinator().await?;
        let client = PlacementsServiceClient::new(coordinator.channel(ANSWER_WAIT_MAX));
        let mut client = client.max_decoding_message_size(64 << 20);
        let stream = client.watch_placements(WatchPlacementsRequest {}).await;
        let mut stream = coordinator.reply(stream)?;
        stdout::progress(ask.output, &format!("recording to {} until interrupted\n", file.display()))?;
        let mut terminated = signal(SignalKind::terminate())?;
        loop {
            tokio::select! {
                _ = tokio::signal::ctrl_c() => return Ok(()),
                _ = terminated.recv() => return Ok(()),
                change = stream.message() => match change.map_err(rpc::Error::from)? {
                    Some(change) => recorder.note(change.at_us, change.came, &change.went),
                    None => bail!("{} has stopped; the trace so far is saved", coordinator.target),
                },
            }
        }
    });
    let trace = recorder.trace();
    written.write_all(trace.write().as_bytes()).with_context(|| format!("cannot write {}", file.display()))?;
    let (servers, file) = (trace.arrivals.len(), file.display().to_string());
    let value = json!({ "servers": servers, "file": file });
    stdout::print(ask.output, &format!("recorded {servers} servers in {file}\n"), &value)?;
    ended
}

/// A trace that is being recorded.
#[derive(Default)]
struct TraceRecorder {
    begun_us: Option<u64>,
    arrivals: Vec<Arrival>,
    /// The index into `arrivals` of each server that still exists.
    live: BTreeMap<String, usize>,
    names: BTreeMap<String, u32>,
}

impl TraceRecorder {
    fn note(&mut self, at_us: u64, added: Vec<PlacedServer>, removed: &[String]) {
        let begun = *self.begun_us.get_or_insert(at_us);
        let at_ms = at_us.saturating_sub(begun) / 1000;
        for server in added {
            // A claim is reported again when its holder changes.
            if self.live.contains_key(&server.id) {
                continue;
            }
            let amount = |class: &str| server.resources.get(class).copied().unwrap_or_default();
            let (vcpus, memory_mib, disk_gib) = (amount("VCPU"), amount("MEMORY_MB"), amount("DISK_GB"));
            let size = Size { vcpus, memory_mib, disk_gib };
            let (project, image) = (self.name(server.project), self.name(server.image_sha256));
            self.live.insert(server.id, self.arrivals.len());
            self.arrivals.push(Arrival { at_ms, lifetime_ms: None, size, project, image });
        }
        for id in removed {
            if let Some(arrival) = self.live.remove(id).and_then(|at| self.arrivals.get_mut(at)) {
                arrival.lifetime_ms = Some(at_ms.saturating_sub(arrival.at_ms));
            }
        }
    }

    fn name(&mut self, name: String) -> u32 {
        let next = u32::try_from(self.names.len()).expect("there are fewer names than a u32 can count");
        *self.names.entry(name).or_insert(next)
    }

    fn trace(self) -> Trace {
        let mut names: Vec<(String, u32)> = self.names.into_iter().collect();
        names.sort_unstable_by_key(|(_, number)| *number);
        Trace { arrivals: self.arrivals, names: names.into_iter().map(|(name, _)| name).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrivals_and_departures_form_a_trace() {
        let server = |id: &str, vcpus| PlacedServer {
            id: id.into(),
            resources: [("VCPU".to_owned(), vcpus)].into(),
            project: "p".into(),
            ..PlacedServer::default()
        };
        let mut recorder = TraceRecorder::default();
        recorder.note(5_000_000, vec![server("a", 1)], &[]);
        recorder.note(6_500_000, vec![server("b", 2), server("a", 1)], &[]);
        recorder.note(9_000_000, Vec::new(), &["a".to_owned(), "unknown".to_owned()]);
        let trace = recorder.trace();
        let actual: Vec<_> = trace.arrivals.iter().map(|one| (one.at_ms, one.lifetime_ms, one.size.vcpus)).collect();
        assert_eq!(actual, [(0, Some(4000), 1), (1500, None, 2)]);
        assert_eq!(Trace::parse(&trace.write()).unwrap().arrivals.len(), 2);
    }
}
