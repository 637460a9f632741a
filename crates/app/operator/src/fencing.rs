//! Fence programs, and automatic fencing of unreachable nodes.
//!
//! A node's program is configured in the file `fence/NODE` in a coordinator's home, so the passwords of power switches
//! stay out of the store. Its lines are the input of a `fence-agents` program, and `agent=` names the program.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use config::{Settings, keys};
use coordinator::record::running;
use migration::{Fencer, Migrations, NODE_FENCE, on_node};
use names::{Directory, Status};
use pki::Role;
use servers::Fence;
use telemetry::{Cx, Ring};
use tokio::io::AsyncWriteExt;
use world::{Wall, World};

/// Polling interval while a node is unreachable.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const PROGRAM_WAIT_MAX: Duration = Duration::from_secs(120);
/// How many servers of an automatically fenced node are evacuated concurrently.
const CONCURRENT_EVACUATIONS: u32 = 8;

/// The fence programs that this coordinator has.
#[derive(Clone)]
pub struct FencePrograms {
    world: World,
    directory: PathBuf,
}

impl FencePrograms {
    /// The programs configured in `directory`.
    pub fn new(world: &World, directory: PathBuf) -> FencePrograms {
        FencePrograms { world: world.clone(), directory }
    }

    /// The file that configures the program of `node`.
    pub fn file(&self, node: &str) -> PathBuf {
        self.directory.join(node)
    }

    /// Whether `node` has a fence program.
    pub fn has(&self, node: &str) -> bool {
        self.file(node).is_file()
    }

    /// Starts fencing nodes that have been unreachable for `node.fence_seconds`.
    pub fn watch(self, migrations: Migrations, ring: &Arc<Ring>, directory: &Arc<Directory>, settings: &Arc<Settings>) {
        let (ring, directory, settings) = (Arc::clone(ring), Arc::clone(directory), Arc::clone(settings));
        self.world.clone().spawn("fences", async move {
            loop {
                let seen = directory.changes();
                if !directory.of(Role::Agent).iter().any(|it| matches!(it.status, Status::Unreachable { .. })) {
                    directory.changed(seen).await;
                }
                self.world.sleep(POLL_INTERVAL).await;
                let agents = directory.of(Role::Agent);
                let agents: Vec<_> = agents.iter().map(|it| (it.identity.name.as_str(), &it.status)).collect();
                for node in overdue(&agents, self.world.wall(), settings.get(&keys::FENCE_SPAN)) {
                    let is_handled = migrations.view().peek(|reader| {
                        !matches!(Fence::of(reader, node), Ok(None))
                            || running(reader, &on_node(NODE_FENCE, node)).is_some()
                    });
                    if is_handled || !self.has(node) {
                        continue;
                    }
                    tracing::warn!(node, "fencing an unreachable node");
                    let cx = Cx::root(&ring, None, self.world.now() + POLL_INTERVAL);
                    let origin = origin::Origin::background("fence", format!("the node {node} is unreachable"));
                    let fence = migrations.fence(&cx, node, None, (false, CONCURRENT_EVACUATIONS));
                    if let Err(error) = origin::scope(origin, fence).await {
                        tracing::warn!(node, %error, "the fence request failed; retrying");
                    }
                }
            }
        });
    }
}

/// The nodes that have been unreachable for `span`. Empty if most nodes are unreachable: then the network has failed,
/// and there is no capacity elsewhere.
fn overdue<'a>(agents: &[(&'a str, &Status)], now: Wall, span: Duration) -> Vec<&'a str> {
    let unreachable = agents.iter().filter_map(|(name, status)| {
        if let Status::Unreachable { since, .. } = status { Some((*name, *since)) } else { None }
    });
    let alive = agents.iter().filter(|(_, status)| **status == Status::Alive).count();
    if span.is_zero() || unreachable.clone().count() > alive {
        return Vec::new();
    }
    let is_due = |since: Wall| Duration::from_micros(now.as_micros().saturating_sub(since.as_micros())) >= span;
    unreachable.filter(|(_, since)| is_due(*since)).map(|(name, _)| name).collect()
}

/// Parses a fence file into the program's name and its standard input.
fn parse_fence_file(text: &str) -> Result<(&str, String), String> {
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
        // A program that ignores its input still reports the result in its exit status.
        let _unread = stdin.write_all(input.as_bytes()).await;
    }
    child.wait_with_output().await
}

#[async_trait::async_trait]
impl Fencer for FencePrograms {
    async fn power_off(&self, node: &str) -> Result<(), String> {
        let file = self.file(node);
        let in_file = |reason: String| format!("{}: {reason}", file.display());
        let text = std::fs::read_to_string(&file).map_err(|error| in_file(error.to_string()))?;
        let (program, input) = parse_fence_file(&text).map_err(in_file)?;
        let ended = self.world.timeout(PROGRAM_WAIT_MAX, run(program, input)).await;
        let ended =
            ended.map_err(|_| format!("{program} timed out"))?.map_err(|error| format!("{program}: {error}"))?;
        if ended.status.success() {
            return Ok(());
        }
        let output = String::from_utf8_lossy(if ended.stderr.is_empty() { &ended.stdout } else { &ended.stderr });
        let last = output.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        Err(format!("{program} has failed ({}): {last:.200}", ended.status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_file_is_lenient_and_only_powers_off() {
        let text = "\u{feff}# rack 4\r\nAgent = fence_ipmilan\r\n\r\nip=10.0.0.4\r\npassword=a=b\r\n";
        assert_eq!(parse_fence_file(text), Ok(("fence_ipmilan", "ip=10.0.0.4\npassword=a=b\naction=off\n".to_owned())));
        assert_eq!(
            parse_fence_file("agent=x\naction=status"),
            Err("line 2: the action is always off, leave it out".to_owned())
        );
        assert_eq!(parse_fence_file("fence_ipmilan"), Err("line 1 is not NAME=VALUE".to_owned()));
        assert_eq!(parse_fence_file("ip=10.0.0.4"), Err("no line says agent=PROGRAM".to_owned()));
    }

    #[test]
    fn overdue_node_is_fenced_unless_most_are_unreachable() {
        let at = |seconds: u64| Wall::from_micros(seconds * 1_000_000);
        let unreachable = |since| Status::Unreachable { since: at(since), by: <_>::default() };
        let (long, short, left, minute) =
            (unreachable(10), unreachable(50), Status::Left { since: at(0) }, Duration::from_secs(60));
        let agents = [("a", &long), ("b", &short), ("c", &left), ("d", &Status::Alive), ("e", &Status::Alive)];
        assert_eq!(overdue(&agents, at(70), minute), ["a"]);
        assert_eq!(overdue(&agents, at(70), Duration::ZERO), [""; 0]);
        assert_eq!(overdue(&agents[..4], at(70), minute), [""; 0]);
    }
}
