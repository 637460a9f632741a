//! Arguments for reserving capacity for future servers.

use clap::Subcommand;
use daemon::flag_values::parse_lifetime;
use proto::reservation::v1 as wire;

use super::ClientArgs;
use crate::request::{Request, ReservationsRequest};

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
        #[arg(long = "for", value_parser = parse_lifetime)]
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
        #[arg(long = "for", value_parser = parse_lifetime)]
        span: u64,
    },
    /// Release a reservation's unused capacity.
    Release {
        /// The reservation's name or id.
        reservation: String,
    },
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
