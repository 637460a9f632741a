//! Measures throughput and round-trip time between two endpoints.
//!
//! Sockets belong to the namespace in which they were opened, so threads of this process can send and receive all
//! traffic.

use std::io::{Read, Write};
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use node_net::lab::Guest;
use node_net::lab::hosts::Hosts;

/// Duration of each measurement, after the warm-up.
const SPAN: Duration = Duration::from_secs(1);
const WARM_UP: Duration = Duration::from_millis(100);
/// Bytes in one call.
const CHUNK: usize = 128 << 10;
/// The payload size of a small packet.
const SMALL: usize = 64;
/// Receive timeout after which the UDP receiver checks whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Two endpoints and the hosts between them, which are removed on drop.
pub struct TrafficPath {
    /// The client.
    pub from: Guest,
    /// The server.
    pub to: Guest,
    /// The server's address.
    pub at: IpAddr,
    /// The hosts in between.
    pub _hosts: Hosts,
}

/// Connections that are shut down on drop, which unblocks the threads that use them.
struct OpenConnections(Vec<TcpStream>);

impl Drop for OpenConnections {
    fn drop(&mut self) {
        for stream in &self.0 {
            let _ended = stream.shutdown(Shutdown::Both);
        }
    }
}

impl TrafficPath {
    /// Throughput of this many connections, in Gbit/s.
    pub fn stream(&self, connections: usize) -> anyhow::Result<f64> {
        let listener = self.to.run(|| TcpListener::bind("0.0.0.0:0"))?;
        let carried = AtomicU64::new(0);
        std::thread::scope(|scope| {
            let mut open = OpenConnections(Vec::new());
            for _ in 0..connections {
                let (mut source, mut sink) = self.connection(&listener)?;
                open.0.push(source.try_clone()?);
                scope.spawn(move || while source.write_all(&[0; CHUNK]).is_ok() {});
                let carried = &carried;
                scope.spawn(move || {
                    let mut buffer = vec![0; CHUNK];
                    while let Ok(length @ 1..) = sink.read(&mut buffer) {
                        carried.fetch_add(length as u64, Ordering::Relaxed);
                    }
                });
            }
            Ok(rate(&carried) * 8.0 / 1e9)
        })
    }

    /// Small packets received per second from one sender at full speed.
    pub fn packets(&self) -> anyhow::Result<f64> {
        let receiver = self.to.run(|| UdpSocket::bind("0.0.0.0:0"))?;
        receiver.set_read_timeout(Some(POLL_INTERVAL))?;
        let to = (self.at, receiver.local_addr()?.port());
        let sender =
            self.from.run(|| UdpSocket::bind("0.0.0.0:0").and_then(|sender| sender.connect(to).map(|()| sender)))?;
        let (received, done) = (AtomicU64::new(0), AtomicBool::new(false));
        let rate = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    // Drops from full queues are expected.
                    let _lost = sender.send(&[0; SMALL]);
                }
            });
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    received.fetch_add(u64::from(receiver.recv(&mut [0; SMALL]).is_ok()), Ordering::Relaxed);
                }
            });
            let rate = rate(&received);
            done.store(true, Ordering::Relaxed);
            rate
        });
        Ok(rate)
    }

    /// Round-trip times of single bytes on one connection, in microseconds.
    pub fn round_trips(&self) -> anyhow::Result<Vec<f64>> {
        let listener = self.to.run(|| TcpListener::bind("0.0.0.0:0"))?;
        let (mut near, mut far) = self.connection(&listener)?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        std::thread::scope(|scope| {
            let _open = OpenConnections(vec![near.try_clone()?]);
            scope.spawn(move || {
                let mut byte = [0];
                while far.read_exact(&mut byte).is_ok() && far.write_all(&byte).is_ok() {}
            });
            let (begun, mut took) = (Instant::now(), Vec::new());
            while begun.elapsed() < SPAN {
                let sent = Instant::now();
                near.write_all(&[1])?;
                near.read_exact(&mut [0])?;
                took.push(sent.elapsed().as_secs_f64() * 1e6);
            }
            Ok(took)
        })
    }

    /// Both ends of a new connection.
    fn connection(&self, listener: &TcpListener) -> anyhow::Result<(TcpStream, TcpStream)> {
        let near = self.from.connect(self.at, listener.local_addr()?.port())?;
        Ok((near, listener.accept()?.0))
    }
}

/// The growth of a counter per second, after the warm-up.
fn rate(number: &AtomicU64) -> f64 {
    std::thread::sleep(WARM_UP);
    let (begun, before) = (Instant::now(), number.load(Ordering::Relaxed));
    std::thread::sleep(SPAN);
    (number.load(Ordering::Relaxed) - before) as f64 / begun.elapsed().as_secs_f64()
}
