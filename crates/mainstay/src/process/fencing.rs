//! Fence programs, and the nodes for which they are run without anybody asking.
//!
//! A node's program is described by the file `fence/NODE` in a coordinator's home, so passwords of power switches stay out of the store.
//! Its lines are what the programs of `fence-agents` read, and `agent=` names the program.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use config::{Settings, keys};
use coordinator::record::running;
use names::{Directory, Status};
use pki::Role;
use servers::fence::Fencer;
use servers::operation::{NODE_FENCE, on_node};
use servers::{Fence, Servers};
use telemetry::{Cx, Ring};
use tokio::io::AsyncWriteExt;
use world::{Wall, World};

/// Between two looks while a node is away.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
const PROGRAM_WAIT_MAX: Duration = Duration::from_secs(120);
/// How many servers of a node that was fenced unasked start at a time.
const AT_ONCE: u32 = 8;

/// The fence programs that this coordinator has.
#[derive(Clone)]
pub struct FencePrograms {
    world: World,
    directory: PathBuf,
}

impl FencePrograms {
    /// Those that are described in `directory`.
    pub fn new(world: &World, directory: PathBuf) -> FencePrograms {
        FencePrograms { world: world.clone(), directory }
    }

    /// Where that of `node` is described.
    pub fn file(&self, node: &str) -> PathBuf {
        self.directory.join(node)
    }

    /// Whether it is.
    pub fn has(&self, node: &str) -> bool {
        self.file(node).is_file()
    }

    /// From now on fences the nodes that nobody has reached for `node.fence_seconds`.
    pub fn watch(self, servers: Servers, ring: &Arc<Ring>, directory: &Arc<Directory>, settings: &Arc<Settings>) {
        let (ring, directory, settings) = (Arc::clone(ring), Arc::clone(directory), Arc::clone(settings));
        self.world.clone().spawn("fences", async move {
            loop {
                let seen = directory.changes();
                if !directory.of(Role::Agent).iter().any(|it| matches!(it.status, Status::Unreachable { .. })) {
                    directory.changed(seen).await;
                }
                self.world.sleep(LOOK_PAUSE).await;
                let agents = directory.of(Role::Agent);
                let agents: Vec<_> = agents.iter().map(|it| (it.who.name.as_str(), &it.status)).collect();
                for node in overdue(&agents, self.world.wall(), settings.get(&keys::FENCE_SPAN)) {
                    let is_seen_to = servers.view().peek(|reader| {
                        !matches!(Fence::of(reader, node), Ok(None))
                            || running(reader, &on_node(NODE_FENCE, node)).is_some()
                    });
                    if is_seen_to || !self.has(node) {
                        continue;
                    }
                    tracing::warn!(node, "nobody reaches this node, so it is fenced");
                    let cx = Cx::root(&ring, None, self.world.now() + LOOK_PAUSE);
                    if let Err(error) = servers.fence(&cx, node, None, (false, AT_ONCE)).await {
                        tracing::warn!(node, %error, "the fence is asked for again");
                    }
                }
            }
        });
    }
}

/// The nodes that nobody has reached for `span`. None if most are away: then the network has failed, and there is no room elsewhere.
fn overdue<'a>(agents: &[(&'a str, &Status)], now: Wall, span: Duration) -> Vec<&'a str> {
    let away = agents.iter().filter_map(|(name, status)| {
        if let Status::Unreachable { since, .. } = status { Some((*name, *since)) } else { None }
    });
    let alive = agents.iter().filter(|(_, status)| **status == Status::Alive).count();
    if span.is_zero() || away.clone().count() > alive {
        return Vec::new();
    }
    let is_due = |since: Wall| Duration::from_micros(now.as_micros().saturating_sub(since.as_micros())) >= span;
    away.filter(|(_, since)| is_due(*since)).map(|(name, _)| name).collect()
}

/// The program that a file names, and what it is to read.
fn described(text: &str) -> Result<(&str, String), String> {
    let (mut program, mut input) = (None, String::new());
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).enumerate();
    for (at, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let (name, value) = line.split_once('=').ok_or_else(|| format!("line {} is not NAME=VALUE", at + 1))?;
        match (name.trim().to_ascii_lowercase().as_str(), value.trim()) {
            ("agent", value) => program = Some(value),
            // `status` would succeed and leave the node running.
            ("action" | "option", _) => return Err(format!("line {}: the action is always off, leave it out", at + 1)),
            (name, value) => input.extend([name, "=", value, "\n"]),
        }
    }
    Ok((program.ok_or("no line says agent=PROGRAM")?, input + "action=off\n"))
}

async fn run(program: &str, input: String) -> std::io::Result<std::process::Output> {
    let mut command = tokio::process::Command::new(program);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // One that reads nothing says by its status what came of it.
        let _unread = stdin.write_all(input.as_bytes()).await;
    }
    child.wait_with_output().await
}

#[async_trait::async_trait]
impl Fencer for FencePrograms {
    async fn power_off(&self, node: &str) -> Result<(), String> {
        let file = self.file(node);
        let in_file = |what: String| format!("{}: {what}", file.display());
        let text = std::fs::read_to_string(&file).map_err(|error| in_file(error.to_string()))?;
        let (program, input) = described(&text).map_err(in_file)?;
        let ended = self.world.timeout(PROGRAM_WAIT_MAX, run(program, input)).await;
        let ended =
            ended.map_err(|_| format!("{program} does not end"))?.map_err(|error| format!("{program}: {error}"))?;
        if ended.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(if ended.stderr.is_empty() { &ended.stdout } else { &ended.stderr });
        let last = said.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        Err(format!("{program} has failed ({}): {last:.200}", ended.status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_is_read_leniently_and_only_switches_off() {
        let text = "\u{feff}# rack 4\r\nAgent = fence_ipmilan\r\n\r\nip=10.0.0.4\r\npassword=a=b\r\n";
        assert_eq!(described(text), Ok(("fence_ipmilan", "ip=10.0.0.4\npassword=a=b\naction=off\n".to_owned())));
        assert_eq!(
            described("agent=x\naction=status"),
            Err("line 2: the action is always off, leave it out".to_owned())
        );
        assert_eq!(described("fence_ipmilan"), Err("line 1 is not NAME=VALUE".to_owned()));
        assert_eq!(described("ip=10.0.0.4"), Err("no line says agent=PROGRAM".to_owned()));
    }

    #[test]
    fn node_is_fenced_when_it_is_long_away_and_most_are_not() {
        let at = |seconds: u64| Wall::from_micros(seconds * 1_000_000);
        let away = |since| Status::Unreachable { since: at(since), by: <_>::default() };
        let (long, short, left, minute) = (away(10), away(50), Status::Left { since: at(0) }, Duration::from_secs(60));
        let agents = [("a", &long), ("b", &short), ("c", &left), ("d", &Status::Alive), ("e", &Status::Alive)];
        assert_eq!(overdue(&agents, at(70), minute), ["a"]);
        assert_eq!(overdue(&agents, at(70), Duration::ZERO), [""; 0]);
        assert_eq!(overdue(&agents[..4], at(70), minute), [""; 0]);
    }
}
