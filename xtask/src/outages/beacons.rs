//! Checks from the LAN that no address is answered by two guests, and measures how long their writes pause.
//!
//! Twice a second, each guest sends its name and its boot id over UDP. Once a later boot of a server has been heard, an earlier one
//! must be silent. The beacon needs no disk. A second loop sends a message after each synced write.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const PORT: u16 = 5514;

#[derive(Default)]
struct Receptions {
    /// The boot ids of each server, in their order.
    boots: BTreeMap<String, Vec<String>>,
    /// The first beacon of each server's latest boot.
    booted_at: BTreeMap<String, Instant>,
    last_write: BTreeMap<String, Instant>,
    longest_pause: BTreeMap<String, Duration>,
    violation: Option<String>,
}

pub(super) struct Beacons(Arc<Mutex<Receptions>>);

/// The script that makes a guest send to `receiver`, now and after each boot.
pub(super) fn format_script(receiver: Ipv4Addr, name: &str) -> String {
    format!(
        "#!/bin/sh\ncat > /beacon <<'END'\nboot=$(cat /proc/sys/kernel/random/boot_id)\n\
         (while date > /var/tmp/beat && sync /var/tmp/beat; do echo wrote {name} $boot; sleep 1; done &\n\
         while sleep 0.5; do echo beacon {name} $boot; done) | logger\nEND\n\
         echo '::respawn:/bin/busybox syslogd -n -R {receiver}:{PORT}' >> /etc/inittab\n\
         echo '::respawn:/bin/busybox sh /beacon' >> /etc/inittab\nsync\nkill -HUP 1\n"
    )
}

impl Receptions {
    fn record(&mut self, message: &str, now: Instant) {
        let words: Vec<&str> = message.split_whitespace().collect();
        let [.., kind @ ("beacon" | "wrote"), name, boot] = words[..] else { return };
        let boots = self.boots.entry(name.to_owned()).or_default();
        if !boots.iter().any(|known| known == boot) {
            boots.push(boot.to_owned());
            self.booted_at.insert(name.to_owned(), now);
        } else if boots.last().is_some_and(|latest| latest != boot) {
            self.violation = Some(format!("the server `{name}` has sent from its earlier boot {boot}"));
        }
        if kind == "wrote"
            && let Some(previous) = self.last_write.insert(name.to_owned(), now)
        {
            let longest = self.longest_pause.entry(name.to_owned()).or_default();
            *longest = now.duration_since(previous).max(*longest);
        }
    }
}

impl Beacons {
    pub(super) fn listen(address: Ipv4Addr) -> std::io::Result<Beacons> {
        let socket = UdpSocket::bind((address, PORT))?;
        let receptions = Arc::new(Mutex::new(Receptions::default()));
        let shared = Arc::clone(&receptions);
        std::thread::spawn(move || {
            let mut message = [0; 1500];
            while let Ok(length) = socket.recv(&mut message) {
                let text = String::from_utf8_lossy(&message[..length]);
                shared
                    .lock()
                    .expect("no thread panics with the lock")
                    .record(text.trim_end_matches('\0'), Instant::now());
            }
        });
        Ok(Beacons(receptions))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Receptions> {
        self.0.lock().expect("no thread panics with the lock")
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        self.lock().violation.clone().map_or(Ok(()), |violation| Err(anyhow::Error::msg(violation)))
    }

    /// The names of the servers that have written after `start`.
    pub(super) fn list_writers(&self, start: Instant) -> Vec<String> {
        self.lock().last_write.iter().filter(|(_, at)| **at > start).map(|(name, _)| name.clone()).collect()
    }

    /// The servers that have booted after `start`, each with the time until its first message.
    pub(super) fn list_boots(&self, start: Instant) -> BTreeMap<String, Duration> {
        self.lock()
            .booted_at
            .iter()
            .filter(|(_, at)| **at > start)
            .map(|(name, at)| (name.clone(), *at - start))
            .collect()
    }

    /// The longest time between two writes of each server, since the last call.
    pub(super) fn take_pauses(&self) -> BTreeMap<String, Duration> {
        std::mem::take(&mut self.lock().longest_pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_boot_must_stay_silent() {
        let mut receptions = Receptions::default();
        for message in
            ["<13>root: beacon web a", "<13>root: wrote web a", "<13>root: beacon db c", "<13>root: beacon web b"]
        {
            receptions.record(message, Instant::now());
        }
        assert_eq!(receptions.violation, None);
        receptions.record("<13>root: beacon web a", Instant::now());
        assert!(receptions.violation.is_some());
    }
}
