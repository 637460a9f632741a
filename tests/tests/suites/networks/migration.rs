//! Connections of a server while it migrates.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use cell_tests::rig::Host;
use cell_tests::rig::external::ExternalNetwork;
use cell_tests::rig::tenant::{Server, Tenant};
use cell_tests::until;

const PORT: u16 = 7007;
const WITHIN: Duration = Duration::from_secs(90);

/// Starts a `command` that calls `peer` repeatedly, removes the server's floating IP, and accepts the connection.
pub(super) fn accept_through_snat(tenant: &Tenant, server: &Server, command: &str, peer: &str, port: u16) -> TcpStream {
    tenant.ssh_output(server, &format!("({command}) < /dev/null > /dev/null 2>&1 &"));
    tenant.set_floating_ip(server, false);
    until("the floating IP is removed", WITHIN, || {
        tenant.ssh_once(server, "true").err().ok_or("it responds".to_owned())
    });
    let listener = TcpListener::bind((peer, port)).expect("this machine is on the external network");
    listener.set_nonblocking(true).expect("the listener is open");
    let (stream, from) = until("the server connects", WITHIN, || listener.accept().map_err(|it| it.to_string()));
    assert_eq!(from.ip().to_string(), tenant.snat_address());
    stream.set_read_timeout(Some(WITHIN)).expect("the stream is open");
    stream
}

/// The server opens a connection through SNAT and stays silent. After each migration, its peer sends first.
pub(crate) fn snat_connection_survives(outside: &ExternalNetwork, tenant: &Tenant, server: &Server, hosts: &[&Host]) {
    let peer = outside.address(1);
    let echo = format!("for try in $(seq 120); do nc {peer} {PORT} <> /tmp/echo >&0 && break; sleep 1; done");
    let mut stream = accept_through_snat(tenant, server, &format!("mkfifo /tmp/echo; {echo}"), &peer, PORT);
    for host in hosts {
        tenant.migrate(server, &host.name());
        let mut echoed = [0; 5];
        stream.write_all(b"hello").expect("the connection has survived");
        stream.read_exact(&mut echoed).unwrap_or_else(|error| panic!("on {}: {error}", host.name()));
        assert_eq!(&echoed, b"hello");
    }
    println!("a SNAT connection has survived {} live migrations", hosts.len());
    tenant.set_floating_ip(server, true);
    tenant.ssh_output(server, "true");
}
