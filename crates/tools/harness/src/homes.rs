//! A cell whose control plane switches between homes while its agents keep running: one control process at a time,
//! always on the same addresses.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::{Cell, Process, binary, free_port, output, retry_connect};

/// The processes of a cell that `mainstay dev` created before it was stopped. Its agents keep using the original home.
pub struct Homes {
    first: PathBuf,
    listen: String,
    /// The RPC address on which every control process serves the agents.
    bootstrap: String,
    control: Option<Process>,
    agents: Process,
}

impl Homes {
    /// Starts the control process and the agents of the stopped `cell`, with `nodes` nodes.
    pub fn start(cell: &Cell, nodes: usize) -> Homes {
        let bootstrap = format!("127.0.0.1:{}", free_port());
        let listen = cell.url().replace("https://", "");
        let home = cell.home().display().to_string();
        let control = Homes::serve(&cell.home(), &listen, &bootstrap);
        let named = (1..=nodes).flat_map(|number| ["--node".to_owned(), format!("node-{number}")]);
        let args = ["agent", "--driver", "fake", "--home", &home, "--bootstrap", &bootstrap].map(str::to_owned);
        let args: Vec<String> = args.into_iter().chain(named).collect();
        let mut agents = Process::start(&args, &cell.log("agents"));
        agents.ready();
        Homes { first: cell.home(), listen, bootstrap, control: Some(control), agents }
    }

    fn serve(home: &Path, listen: &str, at: &str) -> Process {
        let home_text = home.display().to_string();
        let args = ["serve", "--home", &home_text, "--listen", listen, "--rpc-listen", at].map(str::to_owned);
        let mut control = Process::start(&args, &home.with_extension("control.log"));
        control.ready();
        control
    }

    /// The PID of the agents.
    pub fn agents_pid(&self) -> u32 {
        self.agents.id()
    }

    /// Starts the control process of the cell in `home`.
    ///
    /// # Panics
    /// If another one is running, or it does not become ready.
    pub fn run(&mut self, home: &Path) {
        assert!(self.control.is_none(), "one control process at a time");
        self.control = Some(Homes::serve(home, &self.listen, &self.bootstrap));
    }

    /// `kill -9` of the control process. The agents keep running.
    pub fn kill(&mut self) {
        if let Some(mut control) = self.control.take() {
            control.kill();
        }
    }

    /// A home beside the first.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.first.with_file_name(name)
    }

    /// Whether the agents have exited by themselves.
    pub fn agents_have_ended(&mut self) -> bool {
        self.agents.has_ended()
    }
}

/// Runs the binary with these arguments. Returns whether it succeeded, and its stdout and stderr.
pub fn program(args: &[&str]) -> (bool, String) {
    output::read_text(binary::command().args(args))
}

/// Runs an operator command on the cell in `home`, with JSON output.
pub fn operator(home: &Path, args: &[&str]) -> Result<Value, String> {
    retry_connect(|| {
        let mut command = Command::new(binary::path());
        let output = command.args(args).args(["--output", "json", "--home"]).arg(home).output();
        let output = output.map_err(|error| error.to_string())?;
        let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        serde_json::from_str(&text).map_err(|error| format!("{error}: {text}{errors}"))
    })
}
