//! The program in each guest: it performs the checker's requests with direct I/O, and reports their results.
//!
//! A request is the datagram `ID DISK COMMAND...`. Its reply is `ID BOOT_ID ok NUMBER...` or `ID BOOT_ID error TEXT`.
//!
//! | command | effect |
//! | --- | --- |
//! | `read:OFFSET:BLOCKS` | adds the blocks' numbers to the reply |
//! | `write:OFFSET:NUMBER` | writes a block |
//! | `discard:OFFSET:BLOCKS` | discards blocks |
//! | `fsync` | flushes the disk |

use std::collections::BTreeMap;
use std::ffi::{c_int, c_ulong};
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use super::block;

const O_DIRECT: c_int = 0o40000;
const BLKDISCARD: c_ulong = 0x1277;

/// Direct I/O needs aligned memory.
#[repr(align(4096))]
struct Buffer([u8; 16 * block::BYTES]);

pub(super) fn serve() -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, block::PORT))?;
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let mut buffer = Buffer([0; _]);
    let mut devices = BTreeMap::new();
    let mut datagram = [0; 2048];
    let mut last_id = 0;
    let mut reply = String::new();
    loop {
        let (length, checker) = socket.recv_from(&mut datagram)?;
        let request = String::from_utf8_lossy(&datagram[..length]);
        let mut words = request.split_whitespace();
        let id = parse_number(words.next())?;
        // A delayed duplicate must not overwrite a later block, or repair a lost one.
        if id > last_id {
            // The checker repeats its request until a hot-plugged disk has appeared.
            let Some(disk) = open_disk(&mut devices, words.next().unwrap_or_default()) else { continue };
            let results: io::Result<String> = words.map(|command| perform(&disk, command, &mut buffer)).collect();
            reply = match results {
                Ok(numbers) => format!("{id} {} ok {numbers}", boot_id.trim()),
                Err(error) => format!("{id} {} error {error}", boot_id.trim()),
            };
            last_id = id;
        }
        let _request_is_repeated = socket.send_to(reply.as_bytes(), checker);
    }
}

fn parse_number(word: Option<&str>) -> io::Result<u64> {
    word.unwrap_or_default().parse().map_err(io::Error::other)
}

/// `devices` caches the names by serial number. They change with each attachment.
fn open_disk(devices: &mut BTreeMap<String, String>, serial: &str) -> Option<File> {
    let is_match = |name: &String| match serial {
        block::ROOT_DISK => fs::metadata(format!("/dev/{name}2")).is_ok(),
        _ => fs::read_to_string(format!("/sys/block/{name}/serial")).is_ok_and(|text| text == serial),
    };
    if !devices.get(serial).is_some_and(is_match) {
        devices.insert(serial.to_owned(), ('a'..='z').map(|letter| format!("vd{letter}")).find(is_match)?);
    }
    File::options().read(true).write(true).custom_flags(O_DIRECT).open(format!("/dev/{}", devices[serial])).ok()
}

fn perform(disk: &File, command: &str, buffer: &mut Buffer) -> io::Result<String> {
    let mut output = String::new();
    if command == "fsync" {
        return disk.sync_all().map(|()| output);
    }
    let mut parts = command.split(':');
    let verb = parts.next();
    let offset = parse_number(parts.next())?;
    let operand = parse_number(parts.next())?;
    match verb {
        Some("read") => {
            let bytes = &mut buffer.0[..operand as usize * block::BYTES];
            disk.read_exact_at(bytes, offset)?;
            for (offset, content) in (offset..).step_by(block::BYTES).zip(bytes.chunks(block::BYTES)) {
                output += &format!("{} ", decode(offset, content));
            }
        }
        Some("write") => {
            let bytes = &mut buffer.0[..block::BYTES];
            bytes.copy_from_slice(&block::encode(offset, operand));
            disk.write_all_at(bytes, offset)?;
        }
        Some("discard") => discard(disk, offset, operand * block::BYTES as u64)?,
        _ => return Err(io::Error::other(format!("unknown command {command}"))),
    }
    Ok(output)
}

fn decode(offset: u64, content: &[u8]) -> u64 {
    let number = u64::from_le_bytes(*content.first_chunk().expect("a block is longer than its number"));
    if content == block::encode(offset, number) { number } else { block::CORRUPT }
}

#[expect(unsafe_code, reason = "the standard library cannot discard")]
fn discard(disk: &File, offset: u64, length: u64) -> io::Result<()> {
    unsafe extern "C" {
        fn ioctl(descriptor: c_int, request: c_ulong, ...) -> c_int;
    }
    let range = [offset, length];
    // SAFETY: the request reads two 64-bit numbers from the pointer.
    let status = unsafe { ioctl(disk.as_raw_fd(), BLKDISCARD, range.as_ptr()) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[test]
fn flipped_or_misplaced_block_is_corrupt() {
    let mut content = block::encode(4096, 7);
    assert_eq!(decode(4096, &content), 7);
    assert_eq!(decode(8192, &content), block::CORRUPT);
    content[4000] ^= 1;
    assert_eq!(decode(4096, &content), block::CORRUPT);
    assert_eq!(decode(4096, &[0; block::BYTES]), block::ZEROS);
}
