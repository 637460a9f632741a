//! Tests against the real HAProxy and kernel. They need root and the Debian packages haproxy, iproute2 and nftables.

mod http;
mod l7;
mod lab;
mod lifecycle;
mod monitors;
mod udp;
