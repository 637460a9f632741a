//! Silent and slow peers on loopback, with a fast clock.

use futures_util::future::join;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use world::os::OsHost;
use world_sim::hurry::FastClock;

use super::*;

/// The pause of a slow peer. Ten of them exceed the limit.
const PAUSE: Duration = Duration::from_secs(4);

struct ConnectedPair {
    clock: FastClock,
    world: World,
    client: OutgoingStream,
    peer: TcpStream,
}

async fn connect_pair() -> ConnectedPair {
    let real = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
    let (clock, world) = FastClock::new(real);
    let socket = TcpSocket::new_v4().unwrap();
    // With a small buffer, the peer's kernel acknowledges little more than the peer has read.
    socket.set_recv_buffer_size(4096).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(1).unwrap();
    let client = connect(&world, &listener.local_addr().unwrap().to_string()).await.unwrap();
    let (peer, _) = listener.accept().await.unwrap();
    peer.set_nodelay(true).unwrap();
    ConnectedPair { clock, world, client, peer }
}

#[tokio::test]
async fn stopped_peer_fails_a_read_and_a_write() {
    let mut pair = connect_pair().await;
    let read = pair.clock.while_waiting(pair.client.read_u8()).await;
    assert_eq!(read.unwrap_err().to_string(), "the peer was silent for 25 s");

    let mut pair = connect_pair().await;
    let written = pair.clock.while_waiting(tokio::io::copy(&mut tokio::io::repeat(0), &mut pair.client)).await;
    assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn slow_download_continues_after_a_long_pause() {
    let ConnectedPair { clock, world, mut client, mut peer } = connect_pair().await;
    clock.while_waiting(world.sleep(2 * SILENCE_MAX)).await;
    let send = async {
        for _ in 0..10 {
            world.sleep(PAUSE).await;
            peer.write_u8(1).await.unwrap();
        }
    };
    let mut received = [0; 10];
    let (read, ()) = clock.while_waiting(join(client.read_exact(&mut received), send)).await;
    assert_eq!(read.unwrap(), 10);
}

#[tokio::test]
async fn reply_is_awaited_while_the_send_buffer_drains() {
    const PART_BYTES: usize = 8192;
    let ConnectedPair { clock, world, mut client, mut peer } = connect_pair().await;
    socket2::SockRef::from(client.socket()).set_send_buffer_size(20 * PART_BYTES).unwrap();
    client.write_all(&vec![0; 10 * PART_BYTES]).await.unwrap();
    let receive = async {
        let mut part = vec![0; PART_BYTES];
        for _ in 0..10 {
            clock.while_waiting(world.sleep(PAUSE)).await;
            peer.read_exact(&mut part).await.unwrap();
        }
        peer.write_u8(7).await.unwrap();
    };
    assert_eq!(join(client.read_u8(), receive).await.0.unwrap(), 7);
}
