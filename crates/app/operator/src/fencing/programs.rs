//! Checks and runs the programs of the fence files in a directory.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use config::Settings;
use config::restored::check_confirmed;
use futures_util::future::join_all;
use migration::Fencer;
use tokio::io::AsyncWriteExt;
use world::World;

use super::file::{Device, FenceFile};

const PROGRAM_WAIT_MAX: Duration = Duration::from_secs(120);
const FILE_BYTES_MAX: u64 = 64 << 10;
/// The number of problems that are listed.
const PROBLEMS_MAX: usize = 20;
/// The endings of copies that editors and package managers leave.
const COPY_SUFFIXES: [&str; 6] = ["~", ".bak", ".old", ".orig", ".save", ".disabled"];

/// The fence programs that this coordinator has.
#[derive(Clone)]
pub struct FencePrograms {
    pub(super) world: World,
    settings: Arc<Settings>,
    directory: PathBuf,
}

impl FencePrograms {
    /// The programs configured in `directory`.
    pub fn new(world: &World, settings: &Arc<Settings>, directory: PathBuf) -> FencePrograms {
        FencePrograms { world: world.clone(), settings: Arc::clone(settings), directory }
    }

    /// The file that configures the programs of `node`.
    pub fn file(&self, node: &str) -> PathBuf {
        self.directory.join(node)
    }

    /// Whether `node` has a fence file.
    pub fn has(&self, node: &str) -> bool {
        self.file(node).is_file()
    }

    /// Whether `node` is isolated instead of powered off: it has a lease, and no fence file.
    pub(crate) fn isolates(&self, reader: &store::Reader<'_>, node: &str) -> bool {
        let found = reader.get::<placement::Node>(node).ok().flatten();
        let is_original = check_confirmed(&self.settings).is_ok();
        found.is_some_and(|(it, _)| migration::isolation::is_possible(reader, &it)) && is_original && !self.has(node)
    }

    /// The problems of all fence files. The files are read on each call, so an edit shows at once.
    pub(super) fn problems(&self, is_node: impl Fn(&str) -> bool) -> Vec<String> {
        let entries = match std::fs::read_dir(&self.directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Vec::new(),
            Err(error) => return vec![format!("cannot read {}: {error}", self.directory.display())],
        };
        let mut names: Vec<String> =
            entries.flatten().map(|entry| entry.file_name().to_string_lossy().into()).collect();
        names.retain(|name| {
            is_node(name) || !(name.starts_with(['.', '#']) || COPY_SUFFIXES.iter().any(|end| name.ends_with(end)))
        });
        names.sort_unstable();
        let of_file = |name: &String| match is_node(name) {
            true => self.check(name).1,
            false => vec![self.in_file(name, "no node has this name; rename the file to its node, or remove it")],
        };
        names.iter().flat_map(of_file).take(PROBLEMS_MAX).collect()
    }

    /// The devices of each level of `node`, and the problems of its file.
    pub(crate) fn check(&self, node: &str) -> (Vec<String>, Vec<String>) {
        let file = match self.load(node) {
            Ok(file) => file,
            Err(problem) => return (Vec::new(), vec![problem]),
        };
        let missing = file.levels.iter().flatten().filter(|device| !is_installed(&device.program));
        let missing = missing.map(|device| format!("{device} is not an executable program; install fence-agents"));
        let problems = missing.chain(file.warnings).map(|problem| self.in_file(node, &problem)).collect();
        let describe = |level: &Vec<Device>| level.iter().map(Device::to_string).collect::<Vec<_>>().join(" and ");
        (file.levels.iter().map(describe).collect(), problems)
    }

    /// Fails unless the programs of some level of `node` can be run.
    pub(crate) fn ensure_usable(&self, node: &str) -> Result<(), String> {
        check_confirmed(&self.settings).map_err(|error| error.to_string())?;
        let levels = self.load(node)?.levels;
        match levels.iter().any(|level| level.iter().all(|device| is_installed(&device.program))) {
            true => Ok(()),
            false => Err(self.check(node).1.join("; ")),
        }
    }

    fn in_file(&self, node: &str, problem: &str) -> String {
        format!("the fence file {}: {problem}", self.file(node).display())
    }

    fn load(&self, node: &str) -> Result<FenceFile, String> {
        let read = || {
            let path = self.file(node);
            let metadata = path.metadata().map_err(|error| error.to_string())?;
            if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
                return Err(format!("it is not a regular file of at most {} KiB", FILE_BYTES_MAX >> 10));
            }
            let bytes =
                std::fs::read(path).map_err(|error| format!("{error}; make it readable for Mainstay's user"))?;
            FenceFile::parse(&config::text_file::decode(&bytes).map_err(|error| error.to_string())?)
        };
        read().map_err(|problem| self.in_file(node, &problem))
    }

    async fn switch_off(&self, device: &Device) -> Result<(), String> {
        let ended = self.world.timeout(PROGRAM_WAIT_MAX, run(device)).await;
        let ended = ended.map_err(|_| format!("{device} timed out"))?.map_err(|error| format!("{device}: {error}"))?;
        if ended.status.success() {
            return Ok(());
        }
        let output = String::from_utf8_lossy(if ended.stderr.is_empty() { &ended.stdout } else { &ended.stderr });
        let last = device.mask(output.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default());
        Err(format!("{device} has failed ({}): {last:.200}", ended.status))
    }
}

#[async_trait::async_trait]
impl Fencer for FencePrograms {
    async fn power_off(&self, node: &str) -> Result<(), String> {
        // The backup may contain a fence that the original has accepted.
        check_confirmed(&self.settings).map_err(|error| error.to_string())?;
        let mut failures = Vec::new();
        for level in self.load(node)?.levels {
            let earlier = failures.len();
            let results = join_all(level.iter().map(|device| self.switch_off(device))).await;
            failures.extend(results.into_iter().filter_map(Result::err));
            if failures.len() == earlier {
                return Ok(());
            }
        }
        Err(failures.join("; "))
    }
}

fn is_installed(program: &str) -> bool {
    let is_executable =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    if program.contains('/') {
        return is_executable(Path::new(program));
    }
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| is_executable(&dir.join(program)))
}

async fn run(device: &Device) -> std::io::Result<std::process::Output> {
    let mut command = tokio::process::Command::new(&device.program);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program that ignores its input still reports the result in its exit status.
        let _unread = stdin.write_all(device.input.as_bytes()).await;
    }
    child.wait_with_output().await
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;

    /// Runs `test` on a directory with the given fence files.
    fn with_files(files: &[(&str, &str)], test: impl AsyncFnOnce(FencePrograms)) {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let world = OsHost::world(runtime.handle().clone(), dir.path());
        runtime.block_on(test(FencePrograms::new(&world, &Settings::defaults(), dir.path().to_owned())));
    }

    #[test]
    fn node_is_off_when_all_devices_of_one_level_succeed() {
        let second_level = "[bmc]\nagent=false\n[a]\nagent=true\nlevel=2\n[b]\nagent=true\nlevel=2";
        let one_supply_on = "[bmc]\nagent=false\n[a]\nagent=true\nlevel=2\n[b]\nagent=false\nlevel=2";
        with_files(&[("n1", second_level), ("n2", one_supply_on)], async |programs| {
            assert_eq!(programs.power_off("n1").await, Ok(()));
            let error = programs.power_off("n2").await.unwrap_err();
            assert!(error.contains("false [bmc] has failed") && error.contains("false [b] has failed"), "{error}");
            assert_eq!(programs.check("n1").0, ["false [bmc]", "true [a] and true [b]"]);
        });
    }

    #[test]
    fn restored_copy_runs_no_fence_program() {
        with_files(&[("n1", "agent=true")], async |programs| {
            for (revision, is_confirmed) in [(1, false), (2, true)] {
                let slot = config::Slot { key: "cell.replaces_original".into(), scope: config::Scope::Cell };
                let values = [(slot, config::StoredValue { schema: 1, text: is_confirmed.to_string() })].into();
                programs.settings.take(config::Document { revision, values, ..config::Document::default() });
                assert_eq!(programs.ensure_usable("n1").is_ok(), is_confirmed);
                assert_eq!(programs.power_off("n1").await.is_ok(), is_confirmed);
            }
        });
    }

    #[test]
    fn problems_are_reported_before_a_fence() {
        let files = [
            ("n1", "\u{feff}agent=true\r\n"),
            ("n1~", ""),
            ("n1.txt", "agent=true"),
            ("n2", "agnet=true"),
            ("n3", "agent=/nowhere"),
        ];
        with_files(&files, async |programs| {
            let problems = programs.problems(|name| ["n1", "n2", "n3"].contains(&name));
            let expected = ["n1.txt: no node has", "n2: no line says agent=", "n3: /nowhere is not an executable"];
            assert_eq!(problems.len(), expected.len(), "{problems:?}");
            assert!(problems.iter().zip(expected).all(|(problem, part)| problem.contains(part)), "{problems:?}");
            assert_eq!(["n1", "n2", "n3"].map(|node| programs.ensure_usable(node).is_ok()), [true, false, false]);
        });
    }
}
