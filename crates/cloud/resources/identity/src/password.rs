//! Password hashing: argon2id on dedicated threads, behind a bounded queue.
//!
//! A hash deliberately costs 19 MiB and tens of milliseconds, so it never runs on request threads. A few workers hash
//! sequentially, each reusing its memory, and serve client addresses in turn. A full queue rejects a job of the
//! busiest client immediately. A login of an unknown user costs the same as a wrong password.
//!
//! An imported [`keystone`] hash has its own cost, until the first login replaces it.

pub mod keystone;
mod queue;

use std::sync::Arc;

use argon2::password_hash::phc::{Output, PasswordHash, Salt};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;
use world::World;

use self::keystone::KeystoneHash;
use self::queue::{Client, FairQueue};

/// Maximum queued hashes. At 30 ms each on two threads, the last one waits a second.
pub const QUEUE_JOBS_MAX: usize = 64;
/// The longest password.
pub const PASSWORD_BYTES_MAX: usize = 4096;
/// Memory of one hash.
pub const MEMORY_KIB: u32 = 19 * 1024;
/// Passes over that memory.
pub const PASSES: u32 = 2;
const OUTPUT_BYTES: usize = 32;
/// The salt for unknown users.
const DUMMY_SALT: [u8; 16] = *b"mainstay-nobody!";
/// Precedes the hash of a password's first bytes, with their number.
const PREFIX_MARKER: &str = "$prefix=";

/// The queue is full; nothing was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many passwords are waiting to be checked")]
pub struct Busy;

/// The result of comparing a password with a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Wrong,
    Right,
    /// It matches an imported hash, which covers at most this many bytes of a password.
    Imported {
        bytes_max: usize,
    },
}

enum Task {
    Hash { salt: [u8; 16], done: oneshot::Sender<String> },
    Verify { hash: Option<String>, done: oneshot::Sender<Verdict> },
}

struct Job {
    password: String,
    task: Task,
}

/// The state that the threads share with their callers.
struct Jobs {
    /// `None` once the threads are to end.
    queue: Mutex<Option<FairQueue<Job>>>,
    changed: Condvar,
}

impl Jobs {
    /// Waits for the next job; `None`: the thread is to end.
    fn next(&self) -> Option<Job> {
        let mut queue = self.queue.lock();
        loop {
            if let Some(job) = queue.as_mut()?.pop() {
                return Some(job);
            }
            self.changed.wait(&mut queue);
        }
    }
}

/// Ends the threads when it is dropped.
struct Workers(Arc<Jobs>);

impl Drop for Workers {
    fn drop(&mut self) {
        *self.0.queue.lock() = None;
        self.0.changed.notify_all();
    }
}

/// The threads that hash. They end when the last clone of this is dropped.
#[derive(Clone)]
pub struct Passwords {
    workers: Arc<Workers>,
    /// See [`Passwords::simulated`].
    is_simulated: bool,
}

impl Passwords {
    /// Starts `threads` threads, each with 19 MiB.
    pub fn start(threads: usize) -> std::io::Result<Passwords> {
        let passwords = Passwords::without_threads();
        for number in 0..threads.max(1) {
            let jobs = Arc::clone(&passwords.workers.0);
            std::thread::Builder::new().name(format!("passwords-{number}")).spawn(move || run_worker(&jobs))?;
        }
        Ok(passwords)
    }

    /// For simulated time, which cannot wait for threads: hashes in the calling task, at a cost that protects nothing.
    pub fn simulated() -> Passwords {
        Passwords { is_simulated: true, ..Passwords::without_threads() }
    }

    fn without_threads() -> Passwords {
        let jobs = Jobs { queue: Mutex::new(Some(FairQueue::new(QUEUE_JOBS_MAX))), changed: Condvar::new() };
        Passwords { workers: Arc::new(Workers(Arc::new(jobs))), is_simulated: false }
    }

    /// Hashes `password` into a PHC string for storage.
    pub async fn hash(&self, world: &World, password: &str) -> Result<String, Busy> {
        if self.is_simulated {
            let cheapest =
                Params::new(Params::MIN_M_COST, 1, 1, Some(OUTPUT_BYTES)).expect("argon2 allows its minimum");
            return hash_with(cheapest, password, &world.random(), &mut Vec::new()).ok_or(Busy);
        }
        let (done, result) = oneshot::channel();
        self.submit(password, Task::Hash { salt: world.random(), done });
        result.await.map_err(|_| Busy)
    }

    /// Whether `password` matches `hash`. Without a hash the result is `false`, after the same delay.
    pub async fn verify(&self, password: &str, hash: Option<String>) -> Result<bool, Busy> {
        Ok(self.compare(password, hash).await? != Verdict::Wrong)
    }

    /// The replacement of an imported hash that `password` has matched. It accepts the same passwords.
    pub(crate) async fn rehash(&self, world: &World, password: &str, bytes_max: usize) -> Result<String, Busy> {
        // The rest of a truncated password is unverified, and may be mistyped.
        match encode_prefix(password, bytes_max) {
            Some(prefix) => Ok(format!("{PREFIX_MARKER}{bytes_max}{}", self.hash(world, &prefix).await?)),
            None => self.hash(world, password).await,
        }
    }

    /// As [`Passwords::verify`], with the kind of the match.
    pub(crate) async fn compare(&self, password: &str, hash: Option<String>) -> Result<Verdict, Busy> {
        if self.is_simulated {
            return Ok(hash.map_or(Verdict::Wrong, |hash| compare(password, Some(&hash), &mut Vec::new())));
        }
        let (done, result) = oneshot::channel();
        self.submit(password, Task::Verify { hash, done });
        result.await.map_err(|_| Busy)
    }

    /// Queues a job. A rejected job is dropped, which closes its caller's channel.
    fn submit(&self, password: &str, task: Task) {
        let client = Client::at(world::origin::current().and_then(|origin| origin.client));
        let jobs = &self.workers.0;
        if let Some(queue) = jobs.queue.lock().as_mut() {
            drop(queue.push(client, Job { password: password.to_owned(), task }));
        }
        jobs.changed.notify_one();
    }
}

fn run_worker(jobs: &Jobs) {
    let mut memory = Vec::new();
    while let Some(job) = jobs.next() {
        match job.task {
            // Skip jobs whose requester has gone away.
            Task::Hash { done, .. } if done.is_closed() => {}
            Task::Verify { done, .. } if done.is_closed() => {}
            Task::Hash { salt, done } => {
                if let Some(hash) = hash(&job.password, &salt, &mut memory) {
                    let _gone = done.send(hash);
                }
            }
            Task::Verify { hash, done } => {
                let _gone = done.send(compare(&job.password, hash.as_deref(), &mut memory));
            }
        }
    }
}

fn params() -> Params {
    Params::new(MEMORY_KIB, PASSES, 1, Some(OUTPUT_BYTES)).expect("the constants are within what argon2 allows")
}

fn derive(password: &str, salt: &[u8], params: Params, memory: &mut Vec<Block>) -> Option<[u8; OUTPUT_BYTES]> {
    memory.resize(params.block_count().max(memory.len()), Block::default());
    let mut out = [0; OUTPUT_BYTES];
    let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    argon.hash_password_into_with_memory(password.as_bytes(), salt, &mut out, memory.as_mut_slice()).ok()?;
    Some(out)
}

fn hash(password: &str, salt: &[u8; 16], memory: &mut Vec<Block>) -> Option<String> {
    hash_with(params(), password, salt, memory)
}

fn hash_with(params: Params, password: &str, salt: &[u8; 16], memory: &mut Vec<Block>) -> Option<String> {
    let out = derive(password, salt, params.clone(), memory)?;
    let phc = PasswordHash {
        algorithm: Algorithm::Argon2id.ident(),
        version: Some(Version::V0x13.into()),
        params: (&params).try_into().ok()?,
        salt: Some(Salt::new(salt).ok()?),
        hash: Some(Output::new(&out).ok()?),
    };
    Some(phc.to_string())
}

/// The first `bytes` of `password`, if it has that many. They may end within a character.
fn encode_prefix(password: &str, bytes: usize) -> Option<String> {
    password.as_bytes().get(..bytes).map(hex::encode)
}

fn split_prefix_hash(stored: &str) -> Option<(usize, &str)> {
    let rest = stored.strip_prefix(PREFIX_MARKER)?;
    let (bytes, hash) = rest.split_at(rest.find('$')?);
    Some((bytes.parse().ok()?, hash))
}

fn compare(password: &str, stored: Option<&str>, memory: &mut Vec<Block>) -> Verdict {
    if let Some(imported) = stored.and_then(|stored| stored.parse::<KeystoneHash>().ok()) {
        return imported.verify(password).map_or(Verdict::Wrong, |bytes_max| Verdict::Imported { bytes_max });
    }
    let is_right = match stored.and_then(split_prefix_hash) {
        Some((bytes, hash)) => verify(&encode_prefix(password, bytes).unwrap_or_default(), Some(hash), memory),
        None => verify(password, stored, memory),
    };
    if is_right { Verdict::Right } else { Verdict::Wrong }
}

fn verify(password: &str, stored: Option<&str>, memory: &mut Vec<Block>) -> bool {
    let parsed = stored
        .and_then(|stored| PasswordHash::new(stored).ok())
        .and_then(|parsed| Some((Params::try_from(&parsed).ok()?, parsed.salt?, parsed.hash?)));
    match parsed {
        // `Output` compares in constant time.
        Some((params, salt, expected)) => derive(password, &salt, params, memory)
            .and_then(|out| Output::new(&out).ok())
            .is_some_and(|out| out == expected),
        None => {
            let _timing_only = derive(password, &DUMMY_SALT, params(), memory);
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_matches_only_its_own_hash() {
        let mut memory = Vec::new();
        let stored = hash("Secret-1", &[7; 16], &mut memory).unwrap();
        assert!(stored.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{stored}");
        assert!(verify("Secret-1", Some(&stored), &mut memory));
        assert!(!verify("Secret-2", Some(&stored), &mut memory));
        assert!(!verify("Secret-1", None, &mut memory));
        assert!(!verify("Secret-1", Some("$argon2id$nonsense"), &mut memory));
    }

    #[tokio::test]
    async fn flood_from_one_address_does_not_delay_another() {
        let passwords = Passwords::without_threads();
        let from = |address: &str| {
            Arc::new(world::origin::Origin {
                client: Some(address.parse().unwrap()),
                ..world::origin::Origin::default()
            })
        };
        let submit =
            |password: &str| passwords.submit(password, Task::Verify { hash: None, done: oneshot::channel().0 });
        world::origin::scope(from("192.0.2.1"), async {
            (0..QUEUE_JOBS_MAX).for_each(|_| submit("guess"));
            assert_eq!(passwords.verify("guess", None).await, Err(Busy));
        })
        .await;
        world::origin::scope(from("192.0.2.2"), async { submit("right") }).await;
        let served = [(); 3].map(|()| passwords.workers.0.next().unwrap().password);
        assert_eq!(served, ["guess", "right", "guess"]);
    }

    /// The hashes in these tests were computed by passlib.
    #[test]
    fn keystone_hash_of_each_scheme_matches_only_its_password() {
        for hash in [
            "$2b$04$ez7BlST2j0ljmrYJq6c90.LlrHDW9r97s8TdV9z4l4.uHbV787WMW",
            "$2a$04$JaJWySsq1o1zfVu32x0Hy.u0Xw/amGzlnrTSLycCgvKitmIWB0mrC",
            "$bcrypt-sha256$v=2,t=2b,r=4$IfYnRmmKggpHbXBSBD6nt.$W0eNl7TVspbTbp9u6tLDaXkcaUV1Upi",
            "$bcrypt-sha256$2b,4$Z2Y2Z8nXWRqR6ObfvY7OH.$OHD4MfTzoBK6b8CbvPWYI8wVlUqvpx6",
            "$scrypt$ln=4,r=8,p=1$lUkl7+3PkoZKe3TaSujm1g$frbXX7fyiDQzOT/uXTaVhzz9SpDXkFRbXvlz5CmJQXM",
            "$pbkdf2-sha512$10$........$5V57Nabc6hmT8Pgn3gvkpzx9axWEf4IZLkbhzjyMVWhPKpCS0DSg/T4HEGVXEJxfOI4lOJ1SuJLaryI.fzZ5qQ",
        ] {
            let matches = |password| compare(password, Some(hash), &mut Vec::new()) != Verdict::Wrong;
            assert_eq!(["Größe-1", "Größe-2", "Größe-1\0", ""].map(matches), [true, false, false, false], "{hash}");
            assert!((0..hash.len()).all(|end| hash[..end].parse::<KeystoneHash>().is_err()), "{hash}");
        }
    }

    #[test]
    fn costly_keystone_hash_is_refused() {
        for hash in [
            "$2b$31$ez7BlST2j0ljmrYJq6c90.LlrHDW9r97s8TdV9z4l4.uHbV787WMW",
            "$bcrypt-sha256$v=2,t=2b,r=17$IfYnRmmKggpHbXBSBD6nt.$W0eNl7TVspbTbp9u6tLDaXkcaUV1Upi",
            "$scrypt$ln=255,r=4294967295,p=4294967295$$",
            "$scrypt$ln=16,r=8,p=17$$",
            "$pbkdf2-sha512$4000000000$$",
        ] {
            assert_eq!(hash.parse::<KeystoneHash>().err(), Some(keystone::HashError::TooCostly), "{hash}");
        }
    }

    #[test]
    fn rehash_after_mistyped_tail_accepts_the_real_password() {
        let cut_in_a_character =
            (format!("x{}", "ö".repeat(43)), "$2b$04$XvcM9TYyFBWzvqRtRhxHSe/nuARTqHx65X50nyhOR6TFjZpJRyVc6");
        let cut_at_54 = ("x".repeat(86), "$2b$04$AsXGVRsRrFMEM/woUz8FqOmRTPHuVfiGmEI6cL014S9U/3GVZL8Jq");
        world_sim::run(async move {
            let passwords = Passwords::simulated();
            for (real, hash) in [cut_in_a_character, cut_at_54] {
                let mistyped = format!("{real}?");
                let verdict = passwords.compare(&mistyped, Some(hash.to_owned())).await.unwrap();
                let Verdict::Imported { bytes_max } = verdict else { panic!("{hash}: {verdict:?}") };
                let new = passwords.rehash(&world_sim::world(), &mistyped, bytes_max).await.unwrap();
                let verdicts = [&real[..], &real[..53], ""].map(|it| compare(it, Some(&new), &mut Vec::new()));
                assert_eq!(verdicts, [Verdict::Right, Verdict::Wrong, Verdict::Wrong]);
            }
        });
    }
}
