//! Restricts the files and sockets that a disk image tool can open.
//!
//! QEMU's tools open the backing file and the data file that a qcow2 header names, and a guest's QEMU can write any
//! header. Landlock denies every file but the listed ones and the system's programs; a seccomp filter denies the sockets
//! that such a name could select. The process keeps its user and its mounts, so this needs no privileges, and an NFS
//! server sees the same credentials. It does not contain a tool that runs an attacker's code as root.
#![expect(unsafe_code, reason = "Landlock, seccomp and `pre_exec` have no safe form")]

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use libc::{c_long, sock_filter, sock_fprog};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

/// Landlock's access rights.
const EXECUTE: u64 = 1 << 0;
const WRITE: u64 = 1 << 1;
const READ: u64 = 1 << 2;
const TRUNCATE: u64 = 1 << 14;
/// The rights of its first version, which include creating and removing files, and the version that adds [`TRUNCATE`].
const FIRST_RIGHTS: u64 = (1 << 13) - 1;
const TRUNCATE_VERSION: c_long = 3;
const QUERY_VERSION: c_long = 1;
const RULE_PATH_BENEATH: c_long = 1;
const NO_FLAGS: c_long = 0;

const PROGRAM_DIRS: [&str; 9] =
    ["/usr/bin", "/usr/sbin", "/usr/lib", "/usr/lib64", "/usr/local/lib", "/bin", "/sbin", "/lib", "/lib64"];
/// The files that the loader, the C library, the crypto libraries and `setpriv` read. None is secret.
const SYSTEM_FILES: [&str; 8] = [
    "/dev/urandom",
    "/etc/gnutls/config",
    "/etc/ld.so.cache",
    "/etc/ssl/openssl.cnf",
    "/proc/sys/crypto/fips_enabled",
    "/proc/sys/kernel/cap_last_cap",
    "/sys/devices/system/cpu/online",
    "/sys/devices/system/cpu/possible",
];
const RESOLVER_FILES: [&str; 5] =
    ["/etc/gai.conf", "/etc/host.conf", "/etc/hosts", "/etc/nsswitch.conf", "/etc/resolv.conf"];
/// The files of its own process that the wrappers of a [`Launch`](crate::Launch) use.
const LAUNCH_FILES: [(&CStr, u64); 2] =
    [(c"/proc/self/oom_score_adj", READ | WRITE | TRUNCATE), (c"/proc/self/status", READ)];

/// The resources that a tool may open. A directory stands for all files below it, and a missing file for none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sandbox {
    /// The files that it may read.
    pub read: Vec<PathBuf>,
    /// The files that it may read, write and truncate. It cannot create or remove any.
    pub write: Vec<PathBuf>,
    /// Whether it may open network sockets. Unix sockets are always denied.
    pub network: bool,
}

/// A [`Sandbox`] whose paths are resolved to inodes, for one process.
pub struct Ruleset {
    /// `None`: the kernel has no Landlock.
    landlock: Option<Landlock>,
    network: bool,
}

impl Sandbox {
    /// Keeps these descriptors of directories open in the process that `command` starts, so that its paths can lead through
    /// them. The rules still apply to the files below.
    pub fn inherit(command: &mut Command, descriptors: Vec<RawFd>) {
        let inherit = move || {
            // SAFETY: the call takes no pointers, and fails for a descriptor that is not open.
            descriptors
                .iter()
                .try_for_each(|fd| checked(unsafe { libc::fcntl(*fd, libc::F_SETFD, 0) }.into()).map(drop))
        };
        // SAFETY: the closure only makes system calls; it neither allocates nor takes a lock.
        unsafe { command.pre_exec(inherit) };
    }

    /// Resolves the paths, for a process that runs `program`. Blocks while one of their file systems does not respond.
    pub fn prepare(&self, program: &Path) -> io::Result<Ruleset> {
        let landlock = Landlock::create()?;
        if let Some(landlock) = &landlock {
            let resolver = RESOLVER_FILES.iter().filter(|_| self.network);
            let programs = PROGRAM_DIRS.iter().map(PathBuf::from).chain(installation(program));
            let files = SYSTEM_FILES.iter().chain(resolver).map(|path| (PathBuf::from(path), READ));
            for (path, rights) in programs.map(|path| (path, READ | EXECUTE)).chain(files) {
                let _may_be_inaccessible = landlock.allow(path.as_path(), rights);
            }
            landlock.allow(c"/dev/null", READ | WRITE | TRUNCATE)?;
            self.read.iter().try_for_each(|path| landlock.allow(path.as_path(), READ))?;
            self.write.iter().try_for_each(|path| landlock.allow(path.as_path(), READ | WRITE | TRUNCATE))?;
        }
        Ok(Ruleset { landlock, network: self.network })
    }
}

/// The file of a program, and the libraries of the prefix under which it is installed.
fn installation(program: &Path) -> Vec<PathBuf> {
    let Ok(file) = crate::tools::resolve(program).canonicalize() else { return Vec::new() };
    let libraries = file.parent().filter(|dir| dir.ends_with("bin")).map(|dir| dir.with_file_name("lib"));
    libraries.into_iter().chain([file]).collect()
}

impl Ruleset {
    /// Restricts the process that `command` starts, and all programs that it runs.
    pub fn apply(self, command: &mut Command) {
        self.apply_with(command, &[]);
    }

    /// The same for a [`Launch`](crate::Launch). Call it before descriptors are mapped, which may replace the ruleset's.
    pub(crate) fn apply_to_launch(self, command: &mut Command) {
        self.apply_with(command, &LAUNCH_FILES);
    }

    fn apply_with(self, command: &mut Command, own_files: &'static [(&'static CStr, u64)]) {
        let Ruleset { landlock, network } = self;
        let restrict = move || {
            rustix::thread::set_no_new_privs(true)?;
            if let Some(landlock) = &landlock {
                own_files.iter().try_for_each(|(path, rights)| landlock.allow(*path, *rights))?;
                landlock.enforce()?;
            }
            deny_sockets(network)
        };
        // SAFETY: the closure only makes system calls; it neither allocates nor takes a lock.
        unsafe { command.pre_exec(restrict) };
    }
}

/// A Landlock ruleset, and the rights that it denies unless a rule allows them.
struct Landlock {
    fd: OwnedFd,
    handled: u64,
}

/// The kernel's `landlock_path_beneath_attr`.
#[repr(C, packed)]
struct PathBeneath {
    allowed: u64,
    parent: RawFd,
}

impl Landlock {
    fn create() -> io::Result<Option<Landlock>> {
        static WARNED: std::sync::Once = std::sync::Once::new();
        // SAFETY: with this flag the kernel reads no attributes.
        let version = unsafe {
            libc::syscall(libc::SYS_landlock_create_ruleset, std::ptr::null::<u64>(), 0_usize, QUERY_VERSION)
        };
        if let Err(error) = checked(version) {
            WARNED.call_once(|| {
                tracing::warn!(%error, "Landlock is unavailable, so qemu-img can open any file that a disk names: enable it in the kernel");
            });
            return Ok(None);
        }
        let handled = FIRST_RIGHTS | if version >= TRUNCATE_VERSION { TRUNCATE } else { 0 };
        // SAFETY: the attributes may end after their first field, which is `handled`.
        let fd =
            unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, &raw const handled, size_of::<u64>(), NO_FLAGS) };
        let fd = RawFd::try_from(checked(fd)?).map_err(io::Error::other)?;
        // SAFETY: the descriptor is new, and has no other owner.
        Ok(Some(Landlock { fd: unsafe { OwnedFd::from_raw_fd(fd) }, handled }))
    }

    /// Does not allocate if `path` is a `CStr`.
    fn allow(&self, path: impl rustix::path::Arg, rights: u64) -> io::Result<()> {
        let file = match rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(()),
            opened => opened?,
        };
        let rule = PathBeneath { allowed: rights & self.handled, parent: file.as_raw_fd() };
        let ruleset = c_long::from(self.fd.as_raw_fd());
        // SAFETY: `rule` has the layout of this type of rule, and both descriptors are open.
        let added = unsafe {
            libc::syscall(libc::SYS_landlock_add_rule, ruleset, RULE_PATH_BENEATH, &raw const rule, NO_FLAGS)
        };
        checked(added).map(drop)
    }

    fn enforce(&self) -> io::Result<()> {
        let ruleset = c_long::from(self.fd.as_raw_fd());
        // SAFETY: the call takes no pointers.
        checked(unsafe { libc::syscall(libc::SYS_landlock_restrict_self, ruleset, NO_FLAGS) }).map(drop)
    }
}

/// Makes `socket` fail for Unix sockets, and without `network` for all.
fn deny_sockets(network: bool) -> io::Result<()> {
    /// Offsets in `seccomp_data`: the system call, and the low half of its first argument.
    const CALL: u32 = 0;
    const DOMAIN: u32 = 16;
    let load = |k| sock_filter { code: (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16, jt: 0, jf: 0, k };
    let skip_unless = |k, jf| sock_filter { code: (libc::BPF_JMP | libc::BPF_JEQ) as u16, jt: 0, jf, k };
    let verdict = |k| sock_filter { code: libc::BPF_RET as u16, jt: 0, jf: 0, k };
    let mut filter = [
        load(CALL),
        skip_unless(libc::SYS_socket as u32, 3),
        load(DOMAIN),
        skip_unless(libc::AF_UNIX as u32, u8::from(network)),
        verdict(libc::SECCOMP_RET_ERRNO | libc::EACCES as u32),
        verdict(libc::SECCOMP_RET_ALLOW),
    ];
    let program = sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let mode = c_long::from(libc::SECCOMP_SET_MODE_FILTER);
    // SAFETY: `program` describes `filter`, which the kernel copies.
    checked(unsafe { libc::syscall(libc::SYS_seccomp, mode, NO_FLAGS, &raw const program) }).map(drop)
}

fn checked(result: c_long) -> io::Result<c_long> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
