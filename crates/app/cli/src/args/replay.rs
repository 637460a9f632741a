//! `mainstay replay`.

use std::path::PathBuf;

use super::OutputArgs;

#[derive(Debug, clap::Args)]
pub struct ReplayArgs {
    /// A file that `mainstay bundle` wrote.
    pub bundle: PathBuf,
    /// Replay only this operation: its id, a request id, or the name or id of a server or the id of a volume [default: all].
    #[arg(long, alias = "server", value_name = "ID")]
    pub operation: Option<String>,
    /// Also show the records and messages of each step.
    #[arg(long, short)]
    pub verbose: bool,
    /// Continue after a divergence, and mark the later ones too.
    #[arg(long)]
    pub keep_going: bool,
    /// Save the operation that is shown as a regression test with this name. The test expects this build's decisions.
    #[arg(long, value_name = "NAME", value_parser = test_name)]
    pub save_test: Option<String>,
    /// The folder for the test [default: the source tree's folder of such tests, or else the working directory].
    #[arg(long, value_name = "DIR", requires = "save_test")]
    pub test_dir: Option<PathBuf>,
    #[command(flatten)]
    pub output: OutputArgs,
}

fn test_name(text: &str) -> Result<String, String> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || matches!(character, '-' | '_');
    if (1..=60).contains(&text.len()) && text.chars().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err("the name of a test has 1 to 60 letters, digits, hyphens and underscores".to_owned())
}
