//! The arguments of `mainstay clock`.

use super::output::ClientArgs;

/// `mainstay clock`. It uses only the home, since a wrong clock can prevent connections.
#[derive(clap::Subcommand, Debug)]
pub enum ClockCommand {
    /// Compare the clock with the last confirmed time.
    Show(ClientArgs),
    /// Declare that the clock is right. Data that has expired by this time is then deleted.
    Confirm(ClientArgs),
}
