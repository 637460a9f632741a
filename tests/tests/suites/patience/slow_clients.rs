//! Slow, silent and greedy clients use a bounded share of the process, and do not delay other clients.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use cell_tests::{Cell, resident_bytes, timed, until};

/// Number of clients of each kind.
const CLIENTS: usize = 125;
/// Maximum memory growth for 500 of them, of which a quarter send half a megabyte each. About a third is freed memory
/// that the allocator retains for buffers of the same size.
const GROWTH_MAX: u64 = 200 << 20;
/// Maximum latency for other clients meanwhile, in a debug build on a busy machine.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The timeout for request headers.
const HEAD_MAX: Duration = Duration::from_secs(30);

#[test]
#[expect(clippy::disallowed_methods, reason = "this measures how long real clients wait")]
fn slow_clients_do_not_affect_others() {
    let cell = Cell::start(1);
    let (admin, endpoint, pid) = (cell.admin(), cell.raw_endpoint(), cell.dev_pid());
    admin.get("/compute/v2.1/servers/detail").is(200);
    let before = resident_bytes(pid);
    let token = format!("host: cell\r\nx-auth-token: {}\r\n", admin.token());

    let mut mute = Vec::new();
    let mut heads = Vec::new();
    let mut bodies = Vec::new();
    let mut readers = Vec::new();
    let begun = Instant::now();
    for _ in 0..CLIENTS {
        // No handshake.
        mute.push(endpoint.connect_tcp());
        // Incomplete headers that grow slowly.
        let mut head = endpoint.connect_http();
        head.send(format!("GET /compute/v2.1/servers HTTP/1.1\r\nx-a: {}", "a".repeat(60 << 10)).as_bytes())
            .expect("heard");
        heads.push(head);
        // Half of a body that is within the size limit.
        let mut body = endpoint.connect_http();
        let announced = format!("POST /compute/v2.1/servers HTTP/1.1\r\n{token}content-length: 1000000\r\n\r\n");
        body.send(announced.as_bytes()).expect("heard");
        body.send(&vec![b' '; 500_000]).expect("heard");
        bodies.push(body);
        // Many pipelined requests whose responses are not read.
        let mut reader = endpoint.connect_http();
        let question = format!("GET /compute/v2.1/flavors/detail HTTP/1.1\r\n{token}\r\n");
        reader.send(question.repeat(50).as_bytes()).expect("heard");
        readers.push(reader);
        // A stalled machine delays one response; slow clients would delay all.
        let in_time = |_| timed(|| drop(admin.get("/compute/v2.1/servers").is(200))) < ANSWER_MAX;
        assert!((0..3).any(in_time), "another client waited for more than {ANSWER_MAX:?}, three times in a row");
        for head in &mut heads {
            let accepted = head.send(b"a").is_ok();
            assert!(accepted || begun.elapsed() > HEAD_MAX, "the header timeout has not expired yet");
        }
    }
    let grown = resident_bytes(pid).saturating_sub(before);
    println!("{} slow clients cost {} MiB", 4 * CLIENTS, grown >> 20);
    assert!(grown < GROWTH_MAX, "{} slow clients cost {grown} bytes", 4 * CLIENTS);

    // Each kind times out: 10 s for the handshake, 20 s for the body (with a 408), `HEAD_MAX` for the headers.
    for stream in &mut mute {
        assert_eq!(stream.read(&mut [0; 1]).unwrap_or(0), 0, "a silent client gets no data");
    }
    for body in &mut bodies {
        assert_eq!(body.answer(false).expect("a slow body gets a response").status, 408);
    }
    for head in &mut heads {
        until("the slow request is disconnected", Duration::from_secs(60), || match head.send(b"a") {
            Err(_) => Ok(()),
            Ok(()) => Err("the connection is still open".to_owned()),
        });
    }
    assert!(admin.create("alive").len() > 10, "the cell works");
    // A client that reads late still gets its responses.
    let mut late = readers.pop().expect("there are readers");
    for _ in 0..50 {
        assert_eq!(late.answer(false).expect("the response was buffered").status, 200);
    }
    let mut last = mute.pop().expect("there are mute ones");
    assert!(last.write_all(b"hello").is_err() || last.read(&mut [0; 1]).unwrap_or(0) == 0);
}
