//! The disk and the clock of a simulated host, both of which can fall sick.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tailwater_store::wal::{Disk, DiskFile, LocalDisk, LockGuard};

use super::positions::{Positions, SEGMENT_HEADER_BYTES};

#[derive(Default)]
pub(super) struct Machine {
    /// Learns of all records that the disk gets.
    positions: Arc<Positions>,
    pub(super) clock_error_nanos: AtomicI64,
    is_stalled: Mutex<bool>,
    changed: Condvar,
}

impl Machine {
    pub(super) fn new(positions: &Arc<Positions>) -> Self {
        Self { positions: Arc::clone(positions), ..Self::default() }
    }

    pub(super) fn set_clock_lead(&self, lead: Duration) {
        self.clock_error_nanos.store(lead.as_nanos().try_into().unwrap(), Ordering::Relaxed);
    }

    pub(super) fn set_clock_lag(&self, lag: Duration) {
        self.clock_error_nanos.store(-i64::try_from(lag.as_nanos()).unwrap(), Ordering::Relaxed);
    }

    /// Only syncs stall, because a write would stop the one thread of the simulation.
    pub(super) fn set_stalled(&self, is_stalled: bool) {
        *self.is_stalled.lock() = is_stalled;
        self.changed.notify_all();
    }

    pub(super) fn is_stalled(&self) -> bool {
        *self.is_stalled.lock()
    }
}

/// The local disk without real syncs, during which seconds of the simulation could pass.
pub(super) struct MachineDisk(pub(super) Arc<Machine>);

struct MachineFile {
    file: Arc<dyn DiskFile>,
    machine: Arc<Machine>,
}

impl Disk for MachineDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        LocalDisk.create_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        LocalDisk.list(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(MachineFile { file: LocalDisk.create(path)?, machine: Arc::clone(&self.0) }))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(MachineFile { file: LocalDisk.open(path)?, machine: Arc::clone(&self.0) }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        LocalDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        LocalDisk.remove(path)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>> {
        LocalDisk.lock(path)
    }

    fn boot_id(&self) -> Option<String> {
        LocalDisk.boot_id()
    }
}

impl DiskFile for MachineFile {
    fn append(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut header = [0; SEGMENT_HEADER_BYTES];
        let header_bytes = self.file.read_at(&mut header, 0)?;
        let bytes = parts.iter().map(|part| &**part).collect::<Vec<_>>().concat();
        self.machine.positions.on_append(&header[..header_bytes], &bytes);

        self.file.append(parts)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.machine.changed.wait_while(&mut self.machine.is_stalled.lock(), |is_stalled| *is_stalled);
        Ok(())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len)
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }
}
