//! Tests against the real HAProxy and kernel. They need root and the Debian packages curl, haproxy, iproute2, nftables
//! and openssl. `MAINSTAY_HAPROXY` names another HAProxy.

mod http;
mod l7;
mod lab;
mod lifecycle;
mod monitors;
mod tls;
mod tls_lab;
mod udp;
