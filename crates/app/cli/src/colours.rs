//! Terminal colours for states: green, yellow or red. Nothing else is coloured.

use std::io::IsTerminal;

use clap::builder::styling::AnsiColor;

/// Whether states are coloured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    On,
    Off,
}

impl Colours {
    /// On if standard output is a terminal, unless the environment sets `NO_COLOR`.
    pub fn of_stdout() -> Colours {
        let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        if std::io::stdout().is_terminal() && !unwanted { Colours::On } else { Colours::Off }
    }

    /// A state in its colour, if it has one.
    pub fn paint(self, state: &str) -> String {
        match colour_of(state).filter(|_| self == Colours::On) {
            Some(colour) => {
                let style = colour.on_default();
                format!("{style}{state}{style:#}")
            }
            None => state.to_owned(),
        }
    }
}

/// The colour for the state of a process, a node, an operation or a join token.
fn colour_of(state: &str) -> Option<AnsiColor> {
    match state {
        "up" | "alive" | "valid" => Some(AnsiColor::Green),
        "starting" | "not seen yet" | "suspected" | "expired" => Some(AnsiColor::Yellow),
        "no answer" | "no reads" | "up, cannot start guests" | "unreachable" | "dead" => Some(AnsiColor::Red),
        // Multi-word states.
        more if more.starts_with("up, disabled") => Some(AnsiColor::Yellow),
        more if more.contains(", failed ") => Some(AnsiColor::Red),
        more if more.starts_with("waits for ") || more.starts_with("undoing ") => Some(AnsiColor::Yellow),
        _ => None,
    }
}
