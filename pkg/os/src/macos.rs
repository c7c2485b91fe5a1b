//! macOS. The comments name the manual pages that describe each call.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use socket2::{SockRef, Socket, Type};
use sysctl::{Ctl, Sysctl as _};
use sysinfo::{MemoryRefreshKind, Pid, ProcessRefreshKind, ProcessesToUpdate, System};

use crate::file::Subject;
use crate::process::Usage;

/// Size of a send buffer that holds the largest datagram twice, in bytes.
const DATAGRAM_BUFFER_BYTES: usize = 128 << 10;

/// Unlike `kern.boottime`, this does not change when the clock is set.
pub(crate) fn boot_id() -> Option<String> {
    read_sysctl("kern.bootsessionuuid")
}

fn read_sysctl(name: &str) -> Option<String> {
    Ctl::new(name).ok()?.value_string().ok()
}

pub(crate) fn memory_limit() -> Option<usize> {
    let mut system = System::new().ok()?;
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    system.total_memory().try_into().ok()
}

pub(crate) fn usage(pid: u32) -> Option<Usage> {
    let pid = Pid::from_u32(pid);
    let wanted = ProcessRefreshKind::nothing().with_cpu().with_memory();
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), true, wanted);

    // The library reports zeros for a process of another user.
    let process = system.process(pid).filter(|process| process.memory() > 0)?;
    Some(Usage { cpu: Duration::from_millis(process.accumulated_cpu_time()), resident: process.memory(), peak: None })
}

pub(crate) fn own_usage() -> Option<Usage> {
    usage(std::process::id())
}

/// macOS accepts any soft limit, but opens no more files than this.
pub(crate) fn max_open_files() -> Option<u64> {
    static MAXIMUM: LazyLock<Option<u64>> = LazyLock::new(|| read_sysctl("kern.maxfilesperproc")?.parse().ok());
    *MAXIMUM
}

pub(crate) fn run_queue_wait() -> Option<Duration> {
    None
}

pub(crate) fn ignores_signal(_signal: i32) -> Option<bool> {
    None
}

pub(crate) fn mounts() -> Option<String> {
    None
}

pub(crate) fn own_program() -> Option<PathBuf> {
    None
}

pub(crate) fn any_writes_to(_matches: &dyn Fn(&Path) -> bool) -> Option<bool> {
    None
}

pub(crate) fn forbid_huge_pages() {}

/// stat(2) has `st_birthtimespec`.
pub(crate) fn describe(subject: Subject<'_>) -> io::Result<(fs::Metadata, Option<SystemTime>)> {
    subject.describe()
}

/// `F_GETPATH` of fcntl(2).
pub(crate) fn path_of(file: &File) -> Option<PathBuf> {
    rustix::fs::getpath(file).ok().map(|path| OsString::from_vec(path.into_bytes()).into())
}

/// A file that is watched. There is none.
pub enum Watch {}

/// Hints that open files have been written to. There are none, so all files are polled.
#[derive(Default)]
pub struct Changes(());

impl Changes {
    /// Returns `None`.
    #[must_use]
    pub fn watch(&self, _file: &File) -> Option<Watch> {
        None
    }

    /// Does nothing.
    pub fn update(&mut self) {}

    /// Cannot be called.
    #[must_use]
    pub fn includes(&self, watch: &Watch) -> bool {
        match *watch {}
    }
}

/// macOS has this option and the next, but no library sets them without `unsafe`.
pub(crate) fn limit_unsent_bytes(_socket: &Socket, _bytes: u32) -> Option<()> {
    None
}

pub(crate) fn set_ack_timeout(_socket: &Socket, _timeout: Option<Duration>) -> Option<()> {
    None
}

/// macOS counts drops only for the whole machine.
pub(crate) fn dropped_datagrams(_socket: &Socket) -> Option<u32> {
    None
}

/// A datagram must fit into the send buffer, whose default is `net.inet.udp.maxdgram`. Opening an
/// entry of `/dev/fd` duplicates that descriptor: see fd(4).
pub(crate) fn allow_large_datagrams(local: SocketAddr) -> io::Result<()> {
    for entry in fs::read_dir("/dev/fd")?.flatten() {
        let is_socket = fs::metadata(entry.path()).is_ok_and(|metadata| metadata.file_type().is_socket());
        if is_socket
            && let Ok(duplicate) = File::open(entry.path())
            && is_udp_socket_at(&SockRef::from(&duplicate), local)
        {
            return SockRef::from(&duplicate).set_send_buffer_size(DATAGRAM_BUFFER_BYTES);
        }
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "the socket is not in /dev/fd"))
}

fn is_udp_socket_at(socket: &Socket, local: SocketAddr) -> bool {
    socket.r#type().is_ok_and(|kind| kind == Type::DGRAM)
        && socket.local_addr().is_ok_and(|address| address.as_socket() == Some(local))
}
