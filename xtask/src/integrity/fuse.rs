//! A FUSE file system that passes requests to a backing directory, unless a fault fails them.
//!
//! It can return any error for one file at one moment, also to a sandboxed QEMU that uses `io_uring`. The kernel
//! handles locks and permissions. Nothing is synced, because this machine does not lose power. The layouts of the
//! messages are those of `linux/fuse.h`, version 7.31.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, IoSlice, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, Dir, FallocateFlags, FileType, Mode, OFlags, RenameFlags, SeekFrom, Timespec, Timestamps,
};
use rustix::io::Errno;

use super::file_faults::{AccessKind, FileAccess, FileFaults};
use crate::run;

const LOOKUP: u32 = 1;
const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const SETATTR: u32 = 4;
const READLINK: u32 = 5;
const SYMLINK: u32 = 6;
const MKNOD: u32 = 8;
const MKDIR: u32 = 9;
const UNLINK: u32 = 10;
const RMDIR: u32 = 11;
const RENAME: u32 = 12;
const LINK: u32 = 13;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const STATFS: u32 = 17;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const OPENDIR: u32 = 27;
const READDIR: u32 = 28;
const RELEASEDIR: u32 = 29;
const BATCH_FORGET: u32 = 42;
const FALLOCATE: u32 = 43;
const RENAME2: u32 = 45;
const LSEEK: u32 = 46;

const FATTR_MODE: u32 = 1;
const FATTR_UID: u32 = 2;
const FATTR_GID: u32 = 4;
const FATTR_SIZE: u32 = 8;
const FATTR_MTIME: u32 = 32;
const FUSE_BIG_WRITES: u32 = 1 << 5;
const FUSE_MAX_PAGES: u32 = 1 << 22;

const ROOT_INODE: u64 = 1;
const REQUEST_HEADER_BYTES: usize = 40;
const REPLY_HEADER_BYTES: usize = 16;
const PAGE_BYTES: u32 = 4096;
const WRITE_BYTES_MAX: u32 = 1 << 20;
/// All changes pass through the mount, so the kernel's caches of names and attributes stay valid.
const CACHE_SECONDS: u64 = 3600;
/// The reported size and free space, 16 TiB, so that nodes accept huge sparse volumes.
const CAPACITY_PAGES: u64 = 1 << 32;

/// Mounts `backing` at `target`, and serves it in a thread until it is unmounted.
pub(super) fn mount(backing: &Path, target: &Path, faults: FileFaults) -> anyhow::Result<()> {
    fs::create_dir_all(backing)?;
    fs::create_dir_all(target)?;
    let device = File::options().read(true).write(true).open("/dev/fuse")?;
    let options = "fd=0,rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions";
    let mut command = run::command("mount");
    command.args(["--internal-only", "--no-canonicalize", "--no-mtab", "-t", "fuse", "-o", options, "integrity"]);
    run::check(command.arg(target).stdin(device.try_clone()?))?;
    let root = Inode { file: File::open(backing)?, lookups: 1 };
    let mut file_system = FileSystem { inodes: BTreeMap::from([(ROOT_INODE, root)]), faults };
    std::thread::spawn(move || file_system.serve(device));
    Ok(())
}

/// A part of a request, with its fields at byte offsets.
#[derive(Clone, Copy)]
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn read_u32(self, offset: usize) -> u32 {
        u32::from_ne_bytes(*self.0[offset..].first_chunk().expect("the kernel sends whole requests"))
    }

    fn read_u64(self, offset: usize) -> u64 {
        u64::from_ne_bytes(*self.0[offset..].first_chunk().expect("the kernel sends whole requests"))
    }

    fn read_name(self, offset: usize) -> &'a OsStr {
        OsStr::from_bytes(self.0[offset..].split(|byte| *byte == 0).next().unwrap_or_default())
    }
}

/// Every reply has its 64-bit fields before its 32-bit fields.
fn encode(wide: &[u64], narrow: &[u32]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(wide.len() * 8 + narrow.len() * 4);
    wide.iter().for_each(|field| bytes.extend_from_slice(&field.to_ne_bytes()));
    narrow.iter().for_each(|field| bytes.extend_from_slice(&field.to_ne_bytes()));
    bytes
}

/// `fuse_attr`.
fn encode_attributes(file: &Metadata) -> Vec<u8> {
    let wide = [file.ino(), file.size(), file.blocks(), file.atime() as u64, file.mtime() as u64, file.ctime() as u64];
    let nanoseconds = [file.atime_nsec() as u32, file.mtime_nsec() as u32, file.ctime_nsec() as u32];
    let rest = [file.mode(), file.nlink() as u32, file.uid(), file.gid(), 0, PAGE_BYTES, 0];
    [encode(&wide, &nanoseconds), encode(&[], &rest)].concat()
}

struct Inode {
    /// Serves all its handles, also after a rename or an unlink.
    file: File,
    /// The kernel's references.
    lookups: u64,
}

struct FileSystem {
    /// By the backing inode's number, so that hard links share their locks and their cache.
    inodes: BTreeMap<u64, Inode>,
    faults: FileFaults,
}

impl FileSystem {
    fn serve(&mut self, mut device: File) {
        let mut buffer = vec![0; (WRITE_BYTES_MAX + PAGE_BYTES) as usize];
        loop {
            let length = match device.read(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_unmounted) => return,
            };
            let header = Fields(&buffer[..REQUEST_HEADER_BYTES]);
            let request = Request {
                opcode: header.read_u32(4),
                inode: header.read_u64(16),
                thread: header.read_u32(32),
                body: Fields(&buffer[REQUEST_HEADER_BYTES..length]),
            };
            match request.opcode {
                FORGET => self.forget(request.inode, request.body.read_u64(0)),
                BATCH_FORGET => {
                    for entry in request.body.0[8..].as_chunks::<16>().0.iter().map(|entry| Fields(entry)) {
                        self.forget(entry.read_u64(0), entry.read_u64(8));
                    }
                }
                _ => send_reply(&mut device, header.read_u64(8), self.perform(&request)),
            }
        }
    }

    fn forget(&mut self, number: u64, lookups: u64) {
        let Some(inode) = self.inodes.get_mut(&number) else { return };
        inode.lookups -= lookups;
        if inode.lookups == 0 {
            self.inodes.remove(&number);
        }
    }

    fn locate(&self, inode: u64) -> PathBuf {
        format!("/proc/self/fd/{}", self.inodes[&inode].file.as_raw_fd()).into()
    }

    fn perform(&mut self, request: &Request<'_>) -> io::Result<Vec<u8>> {
        match request.opcode {
            INIT => {
                let readahead = request.body.read_u32(8);
                let flags = FUSE_BIG_WRITES | FUSE_MAX_PAGES;
                Ok(encode(&[], &[7, 31, readahead, flags, 0, WRITE_BYTES_MAX, 1, WRITE_BYTES_MAX / PAGE_BYTES]))
            }
            STATFS => Ok(encode(&[CAPACITY_PAGES; 5], &[PAGE_BYTES, 255, PAGE_BYTES, 0, 0, 0, 0, 0, 0, 0])),
            // Each open drops the file's cached pages, so the reads of a new process reach the faults.
            OPEN | OPENDIR => Ok(encode(&[0], &[0, 0])),
            RELEASE | RELEASEDIR => Ok(Vec::new()),
            GETATTR | SETATTR => {
                if request.opcode == SETATTR {
                    self.set_attributes(request)?;
                }
                let metadata = self.inodes[&request.inode].file.metadata()?;
                Ok([encode(&[CACHE_SECONDS], &[0, 0]), encode_attributes(&metadata)].concat())
            }
            READLINK => {
                let target = rustix::fs::readlinkat(&self.inodes[&request.inode].file, "", Vec::new())?;
                Ok(target.into_bytes())
            }
            READDIR => self.list(request),
            LOOKUP => self.look_up(&self.locate(request.inode).join(request.body.read_name(0))),
            MKNOD | MKDIR | SYMLINK | LINK => self.look_up(&self.create(request)?),
            UNLINK | RMDIR | RENAME | RENAME2 => self.remove_name(request).map(|()| Vec::new()),
            READ | WRITE | FSYNC | FALLOCATE | LSEEK => self.access_data(request),
            // The kernel then uses a fallback, such as MKNOD and OPEN for CREATE.
            _ => Err(Errno::NOSYS.into()),
        }
    }

    /// Returns a `fuse_entry_out`.
    fn look_up(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let metadata = path.symlink_metadata()?;
        let access = if metadata.is_file() { OFlags::RDWR } else { OFlags::PATH };
        let file = rustix::fs::open(path, access | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?.into();
        self.inodes.entry(metadata.ino()).or_insert(Inode { file, lookups: 0 }).lookups += 1;
        Ok([encode(&[metadata.ino(), 0, CACHE_SECONDS, CACHE_SECONDS], &[0, 0]), encode_attributes(&metadata)].concat())
    }

    /// Root owns the new file: only agents and their tools create files.
    fn create(&self, &Request { opcode, inode, body, .. }: &Request<'_>) -> io::Result<PathBuf> {
        let name = body.read_name(match opcode {
            SYMLINK => 0,
            MKNOD => 16,
            _ => 8,
        });
        let path = self.locate(inode).join(name);
        match opcode {
            SYMLINK => rustix::fs::symlink(body.read_name(name.len() + 1), &path)?,
            LINK => rustix::fs::linkat(CWD, self.locate(body.read_u64(0)), CWD, &path, AtFlags::SYMLINK_FOLLOW)?,
            MKDIR => rustix::fs::mkdir(&path, Mode::from_raw_mode(body.read_u32(0)))?,
            _ => {
                let mode = body.read_u32(0);
                rustix::fs::mknodat(CWD, &path, FileType::from_raw_mode(mode), Mode::from_raw_mode(mode), 0)?;
            }
        }
        Ok(path)
    }

    fn remove_name(&self, &Request { opcode, inode, body, .. }: &Request<'_>) -> io::Result<()> {
        let dir = self.locate(inode);
        let rename = |names_offset, flags| {
            let name = body.read_name(names_offset);
            let target = self.locate(body.read_u64(0)).join(body.read_name(names_offset + name.len() + 1));
            Ok(rustix::fs::renameat_with(CWD, dir.join(name), CWD, target, RenameFlags::from_bits_retain(flags))?)
        };
        match opcode {
            UNLINK => fs::remove_file(dir.join(body.read_name(0))),
            RMDIR => fs::remove_dir(dir.join(body.read_name(0))),
            RENAME => rename(8, 0),
            _ => rename(16, body.read_u32(8)),
        }
    }

    /// Applies a `fuse_setattr_in`.
    fn set_attributes(&self, &Request { inode, body, .. }: &Request<'_>) -> io::Result<()> {
        let path = self.locate(inode);
        let has = |field| body.read_u32(0) & field != 0;
        if has(FATTR_UID | FATTR_GID) {
            let user = has(FATTR_UID).then(|| body.read_u32(76));
            let group = has(FATTR_GID).then(|| body.read_u32(80));
            std::os::unix::fs::chown(&path, user, group)?;
        }
        if has(FATTR_MODE) {
            fs::set_permissions(&path, Permissions::from_mode(body.read_u32(68)))?;
        }
        if has(FATTR_SIZE) {
            self.inodes[&inode].file.set_len(body.read_u64(16))?;
        }
        if has(FATTR_MTIME) {
            let time = Timespec { tv_sec: body.read_u64(40) as i64, tv_nsec: body.read_u32(60).into() };
            let times = Timestamps { last_access: time, last_modification: time };
            rustix::fs::utimensat(CWD, &path, &times, AtFlags::empty())?;
        }
        Ok(())
    }

    /// Returns `fuse_dirent`s with the backing directory's offsets, which stay valid while entries are removed.
    fn list(&self, &Request { inode, body, .. }: &Request<'_>) -> io::Result<Vec<u8>> {
        let mut dir = Dir::new(File::open(self.locate(inode))?)?;
        dir.seek(body.read_u64(8) as i64)?;
        let mut reply = Vec::new();
        for entry in dir {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            let file_type = entry.file_type().as_raw_mode() >> 12;
            let mut record = encode(&[entry.ino(), entry.offset() as u64], &[name.len() as u32, file_type]);
            record.extend_from_slice(name);
            record.resize(record.len().next_multiple_of(8), 0);
            if reply.len() + record.len() > body.read_u32(16) as usize {
                break;
            }
            reply.append(&mut record);
        }
        Ok(reply)
    }

    fn access_data(&self, &Request { opcode, inode, thread, body }: &Request<'_>) -> io::Result<Vec<u8>> {
        let file = &self.inodes[&inode].file;
        let descriptor = &self.locate(inode);
        let apply_faults = |kind, data: &[u8]| self.faults.apply(&FileAccess { kind, descriptor, inode, thread, data });
        let offset = body.read_u64(8);
        match opcode {
            READ => {
                let mut data = vec![0; body.read_u32(16) as usize];
                let length = file.read_at(&mut data, offset)?;
                data.truncate(length);
                apply_faults(AccessKind::Read, &data)?;
                return Ok(data);
            }
            WRITE => {
                let data = &body.0[40..];
                apply_faults(AccessKind::Write, data)?;
                file.write_all_at(data, offset)?;
                return Ok(encode(&[], &[data.len() as u32, 0]));
            }
            LSEEK => {
                let seeks_data = body.read_u32(16) == libc::SEEK_DATA as u32;
                let position = if seeks_data { SeekFrom::Data(offset) } else { SeekFrom::Hole(offset) };
                return Ok(encode(&[rustix::fs::seek(file, position)?], &[]));
            }
            FALLOCATE => {
                apply_faults(AccessKind::Write, &[])?;
                let flags = FallocateFlags::from_bits_retain(body.read_u32(24));
                rustix::fs::fallocate(file, flags, offset, body.read_u64(16))?;
            }
            _ => apply_faults(AccessKind::Sync, &[])?,
        }
        Ok(Vec::new())
    }
}

struct Request<'a> {
    opcode: u32,
    inode: u64,
    thread: u32,
    body: Fields<'a>,
}

fn send_reply(device: &mut File, request_id: u64, result: io::Result<Vec<u8>>) {
    let status = result.as_ref().err().map_or(0, |error| -error.raw_os_error().unwrap_or(libc::EIO));
    let body = result.unwrap_or_default();
    let header = encode(&[], &[(REPLY_HEADER_BYTES + body.len()) as u32, status as u32]);
    let _caller_may_be_killed =
        device.write_vectored(&[&header[..], &request_id.to_ne_bytes(), &body].map(IoSlice::new));
}
