//! Repeats the guest's measurements on the bare host, and compares them.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::report::Finding;

/// Each measurement repeats a batch for this time.
const DURATION: Duration = Duration::from_secs(2);
/// The batch of the CPU measurement: 64 MiB. Both sides use busybox, whose MD5 is plain C in every version.
const HASH: &str = "busybox dd if=/dev/zero bs=1M count=64 2>/dev/null | busybox md5sum >/dev/null";
const BLOCK_BYTES: usize = 256 << 10;

/// The guest's commands, with the address of a second guest that runs `io-bench serve`.
pub(crate) fn script(peer: &str) -> String {
    format!(
        r#"clock() {{ read -r now _ < /proc/uptime; now=$((${{now%.*}} * 100 + 1${{now#*.}} - 100)); }}
clock; begun=$now; total=0
while [ $((now - begun)) -lt 200 ]; do {HASH}; total=$((total + 64)); clock; done
echo "io-bench: cpu $((total * 100 / (now - begun))) MiB/s"
io-bench disk
io-bench net {peer}
"#
    )
}

/// The guest's result `name` on its console.
fn result(console: &str, name: &str) -> Option<f64> {
    let prefix = format!("io-bench: {name} ");
    console.lines().find_map(|line| line.split_once(&prefix)?.1.split_whitespace().next()?.parse().ok())
}

/// Measures the host, with a file in `dir`, and compares it with the results on the guest's `console`.
pub(crate) fn findings(console: &str, dir: &Path) -> [Finding; 4] {
    let (write, read) = match disk(dir) {
        Ok((write, read)) => (Ok(write), Ok(read)),
        Err(error) => (Err(anyhow::anyhow!("{error:#}")), Err(error)),
    };
    let cpu = rate(64, || run(Command::new("sh").args(["-c", HASH])).context("busybox is needed"));
    [
        compare("CPU", result(console, "cpu"), cpu, 0.8),
        compare("disk write", result(console, "write"), write, 0.7),
        compare("disk read", result(console, "read"), read, 0.7),
        // Loopback has no device, bridge or firewall, so guests reach only a part of it.
        compare("network", result(console, "send"), loopback(), 0.1),
    ]
}

/// Compares two rates in MiB/s. A ratio below `expected` is a warning.
fn compare(check: &'static str, guest: Option<f64>, host: anyhow::Result<f64>, expected: f64) -> Finding {
    let Some(guest) = guest else {
        return Finding::failed(check, "the guest has no result", "replace the image tiny with this release's");
    };
    let host = match host {
        Ok(host) => host,
        Err(error) => {
            let detail = format!("guest {guest:.0} MiB/s; the host was not measured: {error:#}");
            return Finding::warning(check, detail, "run as root, with busybox installed");
        }
    };
    let detail = format!("guest {guest:.0} MiB/s, host {host:.0} MiB/s: {:.0} %", 100.0 * guest / host);
    if guest >= host * expected {
        return Finding::ok(check, detail);
    }
    Finding::warning(check, detail, "fix the warnings above, and repeat on an idle node")
}

/// The MiB per second of a `batch` that processes `mib`.
fn rate(mib: u32, mut batch: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let (begun, mut total) = (steps::now(), 0.0);
    while begun.elapsed() < DURATION {
        batch()?;
        total += f64::from(mib);
    }
    Ok(total / begun.elapsed().as_secs_f64())
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// The rates of direct writes and reads. The file has no name, so nothing remains of it after a kill.
fn disk(dir: &Path) -> anyhow::Result<(f64, f64)> {
    let file = tempfile::tempfile_in(dir).with_context(|| format!("cannot write in {}", dir.display()))?;
    let dd = |words: &[&str]| {
        run(Command::new("dd")
            .args(words)
            .args(["bs=1M", "count=128"])
            .stdin(file.try_clone()?)
            .stdout(file.try_clone()?))
    };
    let write = || dd(&["if=/dev/zero", "of=/proc/self/fd/1", "oflag=direct", "conv=notrunc"]);
    // Allocation is not measured.
    write()?;
    Ok((rate(128, write)?, rate(128, || dd(&["if=/proc/self/fd/0", "of=/dev/null", "iflag=direct"]))?))
}

/// The rate of one TCP connection on loopback.
fn loopback() -> anyhow::Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut sender = TcpStream::connect(listener.local_addr()?)?;
    sender.set_write_timeout(Some(DURATION * 5))?;
    let (mut receiver, _) = listener.accept()?;
    receiver.set_read_timeout(Some(DURATION * 5))?;
    std::thread::spawn(move || {
        let mut block = vec![0; BLOCK_BYTES];
        while receiver.read(&mut block).is_ok_and(|bytes| bytes > 0) {}
    });
    let block = vec![0; BLOCK_BYTES];
    rate(32, || Ok((0..128).try_for_each(|_| sender.write_all(&block))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Outcome;

    #[test]
    fn slow_or_missing_result_is_reported_with_its_ratio() {
        let console = "login: io-bench: random-read 9.0 IOPS\r\nio-bench: read 450.5 MiB/s\r\n";
        let finding = |name, host| compare("disk", result(console, name), Ok(host), 0.7);
        assert_eq!(finding("read", 500.0), Finding::ok("disk", "guest 450 MiB/s, host 500 MiB/s: 90 %"));
        assert_eq!(
            [finding("read", 900.0).outcome, finding("write", 1.0).outcome],
            [Outcome::Warning, Outcome::Failed]
        );
    }
}
