//! Receives the code of a browser login: on a loopback port, or from standard input. Its threads end with the process.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use anyhow::bail;
use url::form_urlencoded;

/// The time for a login with a second factor.
const WAIT_MAX: Duration = Duration::from_secs(600);
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A browser also sends the cookies of other programs on 127.0.0.1.
const REQUEST_BYTES_MAX: u64 = 64 << 10;

enum Answer {
    Code(String),
    Denied,
}

pub struct Callback {
    challenge: String,
    sender: Sender<Answer>,
    answers: Receiver<Answer>,
}

impl Callback {
    pub fn new(challenge: &str) -> Callback {
        let (sender, answers) = mpsc::channel();
        Callback { challenge: challenge.to_owned(), sender, answers }
    }

    /// Returns the port.
    pub fn listen(&self) -> io::Result<u16> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        let challenge = self.challenge.clone();
        let sender = self.sender.clone();
        thread::Builder::new().spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                let challenge = challenge.clone();
                let sender = sender.clone();
                // Browsers open spare connections and leave them idle.
                drop(
                    thread::Builder::new().spawn(move || serve(&socket, &challenge).map(|answer| sender.send(answer))),
                );
            }
        })?;
        Ok(port)
    }

    pub fn wait(self) -> anyhow::Result<String> {
        let Callback { challenge, sender, answers } = self;
        thread::Builder::new().spawn(move || {
            let line = io::stdin().lines().map_while(Result::ok).find(|line| !line.trim().is_empty())?;
            // A browser on another machine cannot reach the port, and the person may paste its address.
            let answer = parse_address(line.trim(), &challenge);
            sender.send(answer.unwrap_or_else(|| Answer::Code(line.trim().to_owned()))).ok()
        })?;
        match answers.recv_timeout(WAIT_MAX) {
            Ok(Answer::Code(code)) => Ok(code),
            Ok(Answer::Denied) => bail!("the login was denied in the browser"),
            Err(RecvTimeoutError::Timeout) => bail!("the login was not confirmed in time: run the command again"),
            Err(RecvTimeoutError::Disconnected) => bail!("standard input has ended without a code"),
        }
    }
}

fn serve(mut socket: &TcpStream, challenge: &str) -> Option<Answer> {
    socket.set_read_timeout(Some(SILENCE_MAX)).ok()?;
    // The whole head is read: closing a socket with unread data would reset the connection.
    let lines = BufReader::new(socket.take(REQUEST_BYTES_MAX)).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let answer = parse_address(head.first()?.split(' ').nth(1)?, challenge);
    let status = if answer.is_some() { "200 OK" } else { "404 Not Found" };
    let text = if answer.is_some() { "Return to the terminal. You can close this tab.\n" } else { "" };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nCache-Control: no-store\r\n\
         Connection: close\r\n\r\n{text}",
        text.len()
    );
    let _tab_was_closed = socket.write_all(response.as_bytes());
    answer
}

/// Any web page can call the port, but only the console's knows the challenge.
fn parse_address(address: &str, challenge: &str) -> Option<Answer> {
    let (_, query) = address.split_once('?')?;
    let find =
        |name: &str| form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value);
    (find("state")? == challenge).then(|| find("code").map_or(Answer::Denied, |code| Answer::Code(code.into_owned())))
}
