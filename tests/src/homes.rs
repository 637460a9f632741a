//! A cell that moves from home to home while its agents run on: one control process at a time, always at the same places.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::process::{Process, free_port};
use crate::wait::once_reached;
use crate::{Cell, binary};

/// The processes of a cell that was made by `mainstay dev`, and stopped. Its agents keep the home in which it was made.
pub struct Homes {
    first: PathBuf,
    listen: String,
    /// Where the control process answers its agents, whichever it is.
    bootstrap: String,
    control: Option<Process>,
    agents: Process,
}

impl Homes {
    /// Starts the agents of `cell`, which does not run and had so many nodes, and its control process.
    pub fn start(cell: &Cell, nodes: usize) -> Homes {
        let bootstrap = format!("127.0.0.1:{}", free_port());
        let listen = cell.url().replace("https://", "");
        let home = cell.home().display().to_string();
        let control = Homes::serve(&cell.home(), &listen, &bootstrap);
        let named = (1..=nodes).flat_map(|number| ["--node".to_owned(), format!("node-{number}")]);
        let words = ["agent", "--driver", "fake", "--home", &home, "--bootstrap", &bootstrap].map(str::to_owned);
        let words: Vec<String> = words.into_iter().chain(named).collect();
        let mut agents = Process::start(&words, &cell.log("agents"));
        agents.ready();
        Homes { first: cell.home(), listen, bootstrap, control: Some(control), agents }
    }

    fn serve(home: &Path, listen: &str, at: &str) -> Process {
        let home_text = home.display().to_string();
        let words = ["serve", "--home", &home_text, "--listen", listen, "--rpc-listen", at].map(str::to_owned);
        let mut control = Process::start(&words, &home.with_extension("control.log"));
        control.ready();
        control
    }

    /// The process of the agents.
    pub fn agents_pid(&self) -> u32 {
        self.agents.id()
    }

    /// Starts the control process of the cell in `home`.
    ///
    /// # Panics
    /// If another one runs, or it does not get ready.
    pub fn run(&mut self, home: &Path) {
        assert!(self.control.is_none(), "one control process at a time");
        self.control = Some(Homes::serve(home, &self.listen, &self.bootstrap));
    }

    /// `kill -9` of the control process. The agents run on.
    pub fn kill(&mut self) {
        if let Some(mut control) = self.control.take() {
            control.kill();
        }
    }

    /// A home beside the first.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.first.with_file_name(name)
    }

    /// Whether the agents have ended by themselves.
    pub fn agents_have_ended(&mut self) -> bool {
        self.agents.has_ended()
    }
}

/// What the program says to these words, with its errors: whether it succeeded, and what it wrote.
pub fn program(words: &[&str]) -> (bool, String) {
    let output = Command::new(binary::path()).args(words).output().expect("the program can be started");
    let said = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    (output.status.success(), said.concat())
}

/// An operator's command to the cell in `home`, as JSON.
pub fn operator(home: &Path, words: &[&str]) -> Result<Value, String> {
    once_reached(|| {
        let mut command = Command::new(binary::path());
        let output = command.args(words).args(["--output", "json", "--home"]).arg(home).output();
        let output = output.map_err(|error| error.to_string())?;
        let (said, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        serde_json::from_str(&said).map_err(|error| format!("{error}: {said}{errors}"))
    })
}
