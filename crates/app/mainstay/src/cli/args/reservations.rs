//! Arguments for reserving capacity for future servers.

use clap::Subcommand;
use proto::reservation::v1 as wire;

use super::ClientArgs;
use crate::cli::request::{Request, ReservationsRequest};

#[derive(Debug, clap::Args)]
pub struct Reservations {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: ReservationsCommand,
}

#[derive(Debug, Subcommand)]
pub enum ReservationsCommand {
    /// Reserve capacity for a number of servers, or fail if not all fit. `openstack server create --hint reservation=ID` uses
    /// it.
    Create {
        /// The flavor's name or id.
        #[arg(long)]
        flavor: String,
        /// The number of servers, at most 2048.
        #[arg(long, default_value = "1")]
        count: u32,
        /// How long to reserve, such as 90s, 30m, 12h or 7d.
        #[arg(long = "for", value_parser = seconds)]
        span: u64,
        /// The name or id of the project that may use it.
        #[arg(long, default_value = "admin")]
        project: String,
        /// A name for the reservation.
        #[arg(long, default_value = "")]
        name: String,
        /// Only in this availability zone.
        #[arg(long, default_value = "")]
        zone: String,
        /// Only on this host.
        #[arg(long, default_value = "")]
        host: String,
    },
    /// List reservations.
    List,
    /// Change when a reservation ends.
    Extend {
        /// The reservation's name or id.
        reservation: String,
        /// How long from now, such as 90s, 30m, 12h or 7d.
        #[arg(long = "for", value_parser = seconds)]
        span: u64,
    },
    /// Release a reservation's unused capacity.
    Release {
        /// The reservation's name or id.
        reservation: String,
    },
}

/// Parses a duration with a unit into seconds.
fn seconds(text: &str) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not a duration: use a number followed by s, m, h or d");
    let (number, unit) = text.split_at(text.len().saturating_sub(text.chars().next_back().map_or(0, char::len_utf8)));
    let each = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 86_400,
        _ => return Err(wrong()),
    };
    number.parse::<u64>().ok().and_then(|number| number.checked_mul(each)).ok_or_else(wrong)
}

impl From<ReservationsCommand> for Request {
    fn from(command: ReservationsCommand) -> Request {
        Request::Reservations(match command {
            ReservationsCommand::Create { flavor, count, span, project, name, zone, host } => {
                ReservationsRequest::Create(wire::CreateRequest {
                    project,
                    name,
                    flavor,
                    count,
                    seconds: span,
                    availability_zone: zone,
                    host,
                })
            }
            ReservationsCommand::List => ReservationsRequest::List,
            ReservationsCommand::Extend { reservation, span } => {
                ReservationsRequest::Extend(wire::ExtendRequest { id: reservation, seconds: span })
            }
            ReservationsCommand::Release { reservation } => ReservationsRequest::Release(reservation),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_requires_a_unit() {
        assert_eq!((seconds("90s"), seconds("2h"), seconds("7d")), (Ok(90), Ok(7200), Ok(604_800)));
        for bad in ["", "s", "90", "-1h", "1.5h", "5é", "99999999999999999999d", "9999999999999999999d"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
    }
}
