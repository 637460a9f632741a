//! Arguments for explaining reachability between two servers.

use proto::operator::v1 as wire;

use super::ClientArgs;
use crate::request::Request;

#[derive(Debug, clap::Args)]
pub struct Explain {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The name or id of the source server or load balancer, or the address of a host on a provider network.
    pub from: String,
    /// The name or id of the destination server or load balancer, or the address of a host on a provider network.
    pub to: String,
    /// The destination port [default: none, a ping].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Use UDP instead of TCP.
    #[arg(long, requires = "port")]
    pub udp: bool,
}

impl From<Explain> for Request {
    fn from(args: Explain) -> Request {
        Request::Reach(wire::ExplainReachRequest {
            from: args.from,
            to: args.to,
            port: args.port.unwrap_or_default().into(),
            udp: args.udp,
        })
    }
}
