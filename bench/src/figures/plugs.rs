//! The cost of one more port on a full node, and of one more node in a router, with the real network code.
//!
//! The nodes are measured alternately, so that noise affects all. Each port is removed again.

use std::time::{Duration, Instant};

use node_net::lab::hosts::Hosts;
use node_net::lab::physical::Physical;
use node_net::lab::populated::{PopulatedNetwork, Size};

use crate::stats::{median, ratio};
use crate::table::{Aim, Row};

const ROUNDS: usize = 31;
const FULL: Size = Size { local_ports: 500, remote_ports: 9500, peers: 100 };
/// Lets the kernel finish its deferred work on the previous change.
const PAUSE: Duration = Duration::from_millis(50);

struct Node {
    network: PopulatedNetwork,
    hosts: Hosts,
    /// The milliseconds until each port's description was applied.
    described: Vec<f64>,
    /// The same until its tap was connected too.
    plugged: Vec<f64>,
}

fn milliseconds_since(start: Instant) -> f64 {
    start.elapsed().as_secs_f64() * 1000.0
}

impl Node {
    fn new(tag: &'static str, size: Size) -> Node {
        let hosts = Hosts::new(tag, &[]);
        Physical::new(&hosts, &[0]);
        Node { network: PopulatedNetwork::new(&hosts, size), hosts, described: Vec::new(), plugged: Vec::new() }
    }

    fn measure_port(&mut self) {
        self.hosts.on(0, |lab| {
            let start = Instant::now();
            self.network.add_port(&lab.net);
            self.described.push(milliseconds_since(start));
            self.network.plug_port(&lab.net);
            self.plugged.push(milliseconds_since(start));
            self.network.remove_port(&lab.net);
        });
    }

    fn measure_join(&mut self, host: usize) -> f64 {
        self.hosts.on(0, |lab| {
            self.network.toggle_node(&lab.net, host);
            let start = Instant::now();
            self.network.toggle_node(&lab.net, host);
            milliseconds_since(start)
        })
    }

    fn report(&self, label: &str) -> Row {
        let row = Row::new(format!("a new port: {label}"), median(&self.plugged), "ms");
        row.against(format!("{:.2} ms before its tap is created", median(&self.described)))
    }
}

pub async fn measure() -> anyhow::Result<Vec<Row>> {
    let mut empty = Node::new("bpe", Size { local_ports: 0, remote_ports: 0, peers: 1 });
    // Unlike the empty node, it has the security group's chains already.
    let mut single = Node::new("bps", Size { local_ports: 1, remote_ports: 0, peers: 1 });
    let mut full = Node::new("bpf", FULL);
    for _ in 0..ROUNDS {
        for node in [&mut empty, &mut single, &mut full] {
            tokio::time::sleep(PAUSE).await;
            node.measure_port();
        }
    }
    let mut rows = vec![
        empty.report("an empty node"),
        single.report("a node with one port"),
        full.report("a node with 500 of 10,000 ports"),
    ];
    for (label, node) in [("an empty one", &empty), ("one with one port", &single)] {
        let what = format!("a new port: the full node relative to {label}");
        rows.push(Row::new(what, ratio(&full.plugged, &node.plugged), "times").aim(Aim::AtMost(2.0)));
    }
    for (label, host) in [("with", 10), ("without", FULL.peers)] {
        let joins: Vec<f64> = (0..ROUNDS).map(|_| full.measure_join(host)).collect();
        rows.push(Row::new(format!("a node {label} SNAT ports joins a router of 10,000 ports"), median(&joins), "ms"));
    }
    Ok(rows)
}
