//! The node's services for one port, as functions from a guest's bytes to the response. No socket is opened.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::NetworkState;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::plan::{PORTS, Plan, number_ports};
use crate::service::{CurrentAnswers, http};
use crate::{advert, dhcp, node, rules};

/// The services, as the first port of a network sees them.
pub struct PortServices {
    current: Arc<CurrentAnswers>,
    mark: u32,
}

impl PortServices {
    /// The services of `network`, which must be valid and have a port.
    pub fn new(network: &NetworkState) -> PortServices {
        let mut next = PORTS;
        let indices = number_ports(&BTreeMap::new(), &mut next, &network.ports);
        let answers = node::answers(&Plan::of(network, &indices).unwrap());
        let mark = rules::mark_of(indices[&network.ports[0].id]);
        PortServices { current: CurrentAnswers::new(answers, Arc::default()), mark }
    }

    /// The response to a DHCP message.
    pub fn dhcp(&self, request: &[u8]) -> Option<Vec<u8>> {
        let port = self.current.port(self.mark)?;
        Some(dhcp::answer(port.lease.as_ref()?, request)?.bytes)
    }

    /// The response to a DHCPv6 message.
    pub fn dhcpv6(&self, request: &[u8]) -> Option<Vec<u8>> {
        let (answers, port) = (self.current.get(), self.current.port(self.mark)?);
        answers.settings.as_ref()?.answer(&port.leased, &port.dhcpv6_options, request)
    }

    /// The Ethernet frames that an ICMPv6 message solicits.
    pub fn advertisements(&self, message: &[u8]) -> Vec<Vec<u8>> {
        let answers = self.current.get();
        answers.adverts.iter().filter(|_| advert::is_solicitation(message)).map(advert::Advert::frame).collect()
    }

    /// The response to a DNS query; `None`: it would be forwarded.
    pub fn dns(&self, query: &[u8]) -> Option<Vec<u8>> {
        self.current.name(self.mark, query)
    }

    /// Serves one connection to the metadata service. Needs a tokio runtime with timers.
    pub async fn metadata(&self, connection: impl AsyncRead + AsyncWrite + Unpin) {
        http::serve(connection, self.mark, Arc::clone(&self.current)).await;
    }
}
