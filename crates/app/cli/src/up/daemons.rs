//! Starts the cell's daemons in the background, finds them and stops them.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use daemon::process::tiny_image;
use rustix::process::{Pid, Signal, kill_process};
use steps::wait_for;

use super::cell_dir::CellDir;
use crate::this_program;

/// A cell is ready within seconds, whether it is new or large and reopened.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of the log is shown when the daemon does not come up.
const LOG_SHOWN_LINES: usize = 30;
/// The file with the options of the last start, in the form of `/proc/PID/cmdline`.
const OPTIONS_FILE: &str = "options";

/// How `mainstay dev` was started.
#[derive(Default)]
pub struct Invocation {
    command: Vec<u8>,
    environment: Vec<u8>,
    working_dir: PathBuf,
}

impl Invocation {
    /// Empty for a process that has exited.
    fn read(process: &Path) -> Invocation {
        Invocation {
            command: fs::read(process.join("cmdline")).unwrap_or_default(),
            environment: fs::read(process.join("environ")).unwrap_or_default(),
            working_dir: fs::read_link(process.join("cwd")).unwrap_or_default(),
        }
    }

    pub fn find_option(&self, name: &str) -> Option<&str> {
        let separate = words(&self.command).skip_while(|word| *word != name).nth(1);
        separate.and_then(OsStr::to_str).or_else(|| find_assignment(&self.command, name))
    }

    /// The value of an option, as an absolute path.
    pub fn find_path(&self, name: &str) -> Option<PathBuf> {
        self.find_option(name).map(|path| self.working_dir.join(path))
    }

    pub fn find_variable(&self, name: &str) -> Option<&str> {
        find_assignment(&self.environment, name)
    }
}

fn find_assignment<'a>(list: &'a [u8], name: &str) -> Option<&'a str> {
    words(list).find_map(|word| word.to_str()?.strip_prefix(name)?.strip_prefix('='))
}

/// How the cell's running daemon was started, or else the last one that `up` has recorded.
pub fn read_invocation(cell: &CellDir) -> anyhow::Result<Invocation> {
    Ok(match processes(cell, is_dev)?.first() {
        Some(pid) => Invocation::read(Path::new(&format!("/proc/{}", pid.as_raw_nonzero()))),
        None => {
            Invocation { command: fs::read(cell.up().join(OPTIONS_FILE)).unwrap_or_default(), ..Invocation::default() }
        }
    })
}

/// The homes of all cells that `up` runs on this machine.
pub fn list_running_homes() -> anyhow::Result<Vec<PathBuf>> {
    let all = fs::read_dir("/proc").context("cannot list processes")?.flatten().map(|entry| entry.path());
    let daemons = all.filter(|process| fs::read(process.join("cmdline")).is_ok_and(|command| is_dev(&command)));
    let homes = daemons.filter_map(|process| Invocation::read(&process).find_path("--home"));
    Ok(homes.filter(|home| home.join("up").exists()).collect())
}

/// Starts the cell in the background unless it is running, and waits for its `ready` line. `image` is the image for its
/// first guests, and `options` are further options of `mainstay dev`, each followed by its value.
pub fn start(cell: &CellDir, image: &Path, options: &[OsString]) -> anyhow::Result<()> {
    let running = daemons(cell)?;
    if let Some(pid) = running.first() {
        let command = |pid: &Pid| fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).unwrap_or_default();
        if !running.iter().any(|pid| has_options(&command(pid), options)) {
            bail!(
                "the cell in {} is running with another URL or certificate: stop it with `mainstay down`, and repeat this command",
                cell.dir().display()
            );
        }
        println!("the cell in {} is running, process {}", cell.dir().display(), pid.as_raw_nonzero());
        return Ok(());
    }
    cell.create()?;
    let log_path = cell.up().join("log");
    let mut log = fs::File::options().create(true).append(true).read(true).open(&log_path)?;
    let before = log.metadata()?.len();
    // A session of its own: the cell outlives this terminal, and signals typed here do not reach it.
    let mut daemon = Command::new("setsid");
    daemon.arg(this_program::path()?);
    daemon.args(["dev", "--home"]).arg(cell.dir()).args(options).env(tiny_image::VARIABLE, image);
    daemon.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
    let mut child = daemon.spawn().context("cannot start the cell")?;
    println!("process {}, log in {}", child.id(), log_path.display());
    match wait_for("the cell's `ready` line", READY_TIMEOUT, || ready_line(&mut log, before, &mut child)) {
        Ok(line) => println!("{line}"),
        Err(error) => {
            print_log_tail(&log_path);
            return Err(error);
        }
    }
    daemon::home::write_private(&cell.up().join(OPTIONS_FILE), options.join(OsStr::new("\0")).as_bytes())
}

fn has_options(command: &[u8], options: &[OsString]) -> bool {
    let words: Vec<OsString> = words(command).map(OsStr::to_owned).collect();
    options.chunks(2).all(|option| words.windows(2).any(|pair| pair == option))
}

fn print_log_tail(log: &Path) {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    for line in &lines[lines.len().saturating_sub(LOG_SHOWN_LINES)..] {
        println!("    {line}");
    }
}

fn ready_line(log: &mut fs::File, from: u64, child: &mut Child) -> anyhow::Result<Result<String, String>> {
    let ended = child.try_wait()?;
    log.seek(SeekFrom::Start(from))?;
    let mut bytes = Vec::new();
    log.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    if let Some(line) = text.lines().find(|line| line.starts_with("ready")) {
        return Ok(Ok(line.to_owned()));
    }
    if let Some(status) = ended {
        bail!("the cell exited with {status} before it was ready");
    }
    Ok(Err(text.lines().last().unwrap_or("nothing yet").to_owned()))
}

/// Sends SIGTERM to the daemons, and SIGKILL after a timeout. The cell survives that as it survives a power cut.
pub fn stop(cell: &CellDir, report: fn(&str)) -> anyhow::Result<()> {
    let running = daemons(cell)?;
    if running.is_empty() {
        report("no process of the cell is running");
        return Ok(());
    }
    report("stopping:");
    signal(&running, Signal::TERM, report);
    let gone = || Ok(if daemons(cell)?.is_empty() { Ok(()) } else { Err("not all of them have exited".to_owned()) });
    if wait_for("the daemons' graceful shutdown", STOP_TIMEOUT, gone).is_err() {
        report(&format!("some still run after {} s: killing them", STOP_TIMEOUT.as_secs()));
        signal(&daemons(cell)?, Signal::KILL, report);
        wait_for("the daemons to exit", STOP_TIMEOUT, gone)?;
    }
    Ok(())
}

fn signal(processes: &[Pid], signal: Signal, report: fn(&str)) {
    for pid in processes {
        report(&format!("process {}", pid.as_raw_nonzero()));
        // A process may have exited meanwhile; the caller checks afterwards whether any is left.
        let _ended = kill_process(*pid, signal);
    }
}

/// Stops the agents, which the cell restarts, so that they rescan this machine. Guests keep running.
pub fn restart_agents(cell: &CellDir) -> anyhow::Result<()> {
    println!("restarting agents:");
    let old = processes(cell, is_dev_agent)?;
    signal(&old, Signal::TERM, |line| println!("{line}"));
    wait_for("the agents' graceful shutdown", STOP_TIMEOUT, || {
        let still = processes(cell, is_dev_agent)?.iter().any(|pid| old.contains(pid));
        Ok(if still { Err("not all of them have exited".to_owned()) } else { Ok(()) })
    })
}

/// The daemons of this cell, whatever the binary's file name. Guests are not among them.
fn daemons(cell: &CellDir) -> anyhow::Result<Vec<Pid>> {
    processes(cell, |_| true)
}

/// The daemons of this cell whose command line `matches` accepts.
fn processes(cell: &CellDir, matches: fn(&[u8]) -> bool) -> anyhow::Result<Vec<Pid>> {
    let Ok(home) = cell.dir().canonicalize() else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").context("cannot list processes")? {
        let entry = entry?;
        let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
        let Some(pid) = number.and_then(Pid::from_raw) else { continue };
        // A process that has just exited has no command line.
        let command = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        if is_daemon(&command) && matches(&command) && (names_home(&command, &home) || locks_home(&entry.path(), &home))
        {
            found.push(pid);
        }
    }
    Ok(found)
}

fn words(command: &[u8]) -> impl Iterator<Item = &OsStr> {
    command.split(|byte| *byte == 0).map(OsStr::from_bytes)
}

fn is_daemon(command: &[u8]) -> bool {
    words(command).nth(1).is_some_and(|verb| ["dev", "serve", "agent"].iter().any(|name| verb == *name))
}

fn is_dev(command: &[u8]) -> bool {
    words(command).nth(1).is_some_and(|verb| verb == "dev")
}

/// Whether this is an agent started by `mainstay dev`; only those are restarted.
fn is_dev_agent(command: &[u8]) -> bool {
    words(command).any(|word| word == "--until-input-ends")
}

/// Whether the command line names `home`. This also finds daemons that hold no lock: some roles, and all while starting.
fn names_home(command: &[u8], home: &Path) -> bool {
    let words: Vec<&Path> = words(command).map(Path::new).collect();
    let is_named = words.first().and_then(|program| program.file_name()) == Some(OsStr::new("mainstay"));
    let is_joined_option =
        |word: &&Path| word.to_str().and_then(|word| word.strip_prefix("--home=")).map(Path::new) == Some(home);
    // Another program could have the same verb and directory, but hardly this option too.
    words.windows(2).any(|pair| pair == [Path::new("--home"), home])
        || words.iter().any(is_joined_option)
        || (is_named && words.contains(&home))
}

/// Whether the process with this directory in `/proc` has a lock file in `home` open. This finds daemons that got their
/// home as a relative path, through a link, or from the environment.
fn locks_home(process: &Path, home: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    fs::read_dir(process.join("fd")).into_iter().flatten().flatten().any(|descriptor| {
        let file = fs::read_link(descriptor.path()).unwrap_or_default();
        let is_lock = file.starts_with(home) && file.as_os_str().as_bytes().ends_with(b".lock");
        // In another mount namespace, the same path may name another file.
        is_lock && identity(&file).is_some_and(|here| identity(&descriptor.path()) == Some(here))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_cell_must_have_the_requested_options() {
        let command = b"mainstay\0dev\0--home\0/cell\0--tls-cert\0/a.pem\0";
        assert!(has_options(command, &[]) && has_options(command, &["--tls-cert".into(), "/a.pem".into()]));
        assert!(!has_options(command, &["--tls-cert".into(), "/b.pem".into()]));
    }

    #[test]
    fn only_daemons_of_this_home_are_found() {
        let check = |command: &str, expected: bool| {
            let line = command.replace(' ', "\0").into_bytes();
            assert_eq!(is_daemon(&line) && names_home(&line, Path::new("/var/cell")), expected, "{command}");
        };
        check("target/release/mainstay dev --home /var/cell", true);
        check("/opt/mainstay agent --home /var/cell/ --driver qemu", true);
        check("/opt/mainstay-0.2.0-amd64 dev --home /var/cell", true);
        check("/opt/mainstay-0.2.0-amd64 serve --home=/var/cell/", true);
        check("hugo serve /var/cell", false);
        check("mainstay dev --home /var/cell2", false);
        check("mainstay status --home /var/cell", false);
        check("qemu-system-x86_64 -D /var/cell", false);
        check("vi /var/cell", false);
    }

    #[test]
    fn options_are_read_in_both_forms() {
        let command = b"mainstay\0dev\0--tls-cert\0/my cert.pem\0--tls-key=key.pem\0".to_vec();
        let daemon = Invocation { command, working_dir: "/srv".into(), ..Invocation::default() };
        assert_eq!(daemon.find_path("--tls-cert"), Some("/my cert.pem".into()));
        assert_eq!(daemon.find_path("--tls-key"), Some("/srv/key.pem".into()));
        assert_eq!(daemon.find_option("--tls"), None);
    }
}
