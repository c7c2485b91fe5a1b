//! Errors of a scan. Lost parts cause a warning, and the scan continues. Other errors end it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tailwater_model::LogId;
use tailwater_wire::log::LogError;

use crate::{Error, ErrorKind};

/// Maximum number of warnings in a response.
const MAX_WARNINGS: usize = 10;

/// Errors recorded by the workers of a scan.
#[derive(Debug)]
pub(super) struct Warnings {
    log: LogId,
    /// True to leave out the causes, which name blocks.
    is_restricted: bool,
    warnings: Mutex<BTreeSet<String>>,
    failed: AtomicBool,
    failure: Mutex<Option<LogError>>,
}

impl Warnings {
    pub(super) fn new(log: LogId, is_restricted: bool) -> Self {
        Self {
            log,
            is_restricted,
            warnings: Mutex::default(),
            failed: AtomicBool::new(false),
            failure: Mutex::default(),
        }
    }

    /// Records an error. The worker continues with its next item.
    pub(super) fn record(&self, error: &Error) {
        let reason =
            if self.is_restricted { "a part of the history cannot be read".to_owned() } else { error.to_string() };
        match error.kind() {
            ErrorKind::Corrupt | ErrorKind::NotFound => self.warn(format!("the answer is partial: {reason}")),
            _ => {
                self.failure.lock().get_or_insert(LogError::Unavailable { log: self.log, reason });
                self.failed.store(true, Ordering::Relaxed);
            }
        }
    }

    fn warn(&self, warning: String) {
        let mut warnings = self.warnings.lock();
        if warnings.len() < MAX_WARNINGS {
            warnings.insert(warning);
        }
    }

    /// Returns true if the scan failed.
    pub(super) fn failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// Returns the warnings, or the error if the scan failed.
    pub(super) fn result(&self) -> Result<Vec<String>, LogError> {
        match &*self.failure.lock() {
            Some(failure) => Err(failure.clone()),
            None => Ok(self.warnings.lock().iter().cloned().collect()),
        }
    }
}
