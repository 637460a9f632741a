//! Channels between users and a guest: the serial log, interactive consoles, and the guest agent.

mod guest_agent;
mod session;

use driver::GuestId;
use qemu::{Context, Result, console_log};

use crate::guest::guests::Guests;

impl Guests {
    pub(crate) async fn console(&self, guest: GuestId, bytes: usize) -> Result<String> {
        if let Some(running) = self.tracked(guest) {
            // If the monitor does not answer, return the output read earlier.
            let _may_be_older = running.console.pull(&running.monitor).await;
        }
        let last = console_log(self.layout.guest(guest).path()).last(bytes);
        last.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).context("cannot read the guest's console")
    }
}

#[cfg(test)]
mod tests {
    use crate::guest::argv;
    use crate::guest::prepare::USERS_FIRST;
    use qemu::accel::Accel;
    use qemu::boot_sector;

    use crate::tests_support;

    /// Prints 1.1 MiB as serial drivers do, waiting until the port accepts each byte; then exits.
    const TALKATIVE: [u8; 35] = [
        0x66, 0xb9, 0x00, 0x00, 0x11, 0x00, // mov ecx, 0x110000
        0xba, 0xfd, 0x03, 0xec, // line: mov dx, 0x3fd; wait: in al, dx
        0xa8, 0x20, 0x74, 0xfb, // test al, 0x20; jz wait
        0xba, 0xf8, 0x03, 0xb0, 0x78, 0xee, // mov dx, 0x3f8; mov al, 'x'; out dx, al
        0x66, 0x49, 0x75, 0xee, // dec ecx; jnz line
        0xb0, 0x2a, 0xe6, 0xf4, // mov al, 0x2a; out 0xf4, al
        0xf4, 0xeb, 0xfd, 0x90, 0x90, 0x90, 0x90, // hlt
    ];

    #[tokio::test]
    async fn guest_prints_to_console_without_a_reader() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let guests = tests_support::guests(&world, dir.path());
        let spec = tests_support::spec();
        let line = argv::argv(&tests_support::plan(&spec), &mut tests_support::hardware_record());
        let start = line.iter().position(|word| word.contains("id=console")).unwrap() - 1;
        let port: Vec<&str> = line[start..start + 4].iter().map(String::as_str).collect();
        assert_eq!((port[0], port[2]), ("-chardev", "-serial"));
        let mut sector = [0; 512];
        sector[..TALKATIVE.len()].copy_from_slice(&TALKATIVE);
        sector[510..].copy_from_slice(&[0x55, 0xaa]);
        assert_eq!(
            boot_sector(&guests.tools, guests.root.then_some(USERS_FIRST), &sector, &port, Accel::Tcg, "300").await,
            Ok((true, String::new()))
        );
    }
}
