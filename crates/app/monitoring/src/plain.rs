//! Serves metrics without TLS or authentication, for clients on the same machine.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use world::World;

use crate::scrape::{CONTENT_TYPE, Scraper};

/// The time for reading a request, and again for writing the response.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The limit on concurrent requests: a stalled client must not block the others.
const REQUESTS_MAX: usize = 64;
/// Wait before the next accept when the last one failed.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// Serves `listener`, which must be on loopback, until the process exits.
pub fn serve(world: &World, listener: TcpListener, scraper: &Scraper) {
    let (scraper, own) = (scraper.clone(), world.clone());
    world.spawn("metrics", async move {
        let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
        loop {
            let Ok(permit) = Arc::clone(&requests).acquire_owned().await else { return };
            let Ok((socket, _)) = listener.accept().await else {
                own.sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let (scraper, task) = (scraper.clone(), own.clone());
            own.spawn("metrics request", async move {
                if respond(&task, socket, &scraper).await.is_none() {
                    tracing::debug!("a metrics client disconnected");
                }
                drop(permit);
            });
        }
    });
}

/// One request per connection; every request gets all metrics.
async fn respond(world: &World, mut socket: TcpStream, scraper: &Scraper) -> Option<()> {
    let mut head = vec![0; 4096];
    world.timeout(WAIT_MAX, socket.read(&mut head)).await.ok()?.ok().filter(|length| *length > 0)?;
    let body = scraper.scrape().await;
    let length = body.len();
    let head = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: {CONTENT_TYPE}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
    );
    let write = async {
        socket.write_all(head.as_bytes()).await?;
        socket.write_all(body.as_bytes()).await?;
        socket.shutdown().await
    };
    world.timeout(WAIT_MAX, write).await.ok()?.ok()
}
