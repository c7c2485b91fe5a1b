//! The audit file: one JSON document per line, written before the answer (docs/access.md).

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::StatusCode;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use serde_json::Value;
use tailwater_config::{Config, ConfigError};
use tailwater_model::{Clock, LogLimiter};
use tailwater_querier::run_blocking;
use tailwater_visibility::redact::Redactor;

use super::Authenticated;
use crate::api_error::ApiError;

/// Longest text of a user in a record.
const MAX_TEXT_BYTES: usize = 8 << 10;

static FAILURES: LogLimiter = LogLimiter::new(Duration::from_secs(60));

enum Target {
    Off,
    Stderr,
    /// The file is opened again after a failure and after SIGHUP.
    File(PathBuf, Mutex<Option<File>>),
}

pub(crate) struct Audit {
    target: Target,
    is_required: bool,
    /// True if queries and tails are recorded.
    pub(crate) records_reads: bool,
    /// The name of this process in its cluster.
    pub(crate) member: OnceLock<String>,
    clock: Arc<dyn Clock>,
    failures: Counter,
}

impl Audit {
    /// # Errors
    /// Records are required, and the file cannot be opened.
    pub(super) fn open(config: &Config, clock: Arc<dyn Clock>, failures: Counter) -> Result<Self, ConfigError> {
        let target = match config.auth.audit_file.as_str() {
            // YAML reads `off` as false.
            "off" | "false" => Target::Off,
            "stderr" => Target::Stderr,
            "" => Target::File(config.data_dir.join("audit.jsonl"), Mutex::default()),
            path => Target::File(path.into(), Mutex::default()),
        };
        let (is_required, records_reads) = (config.auth.audit_required, config.auth.audit_reads);
        let audit = Self { target, is_required, records_reads, member: OnceLock::new(), clock, failures };
        if let (Err(error), Target::File(path, _)) = (audit.write(b""), &audit.target) {
            let error = ConfigError { at: "auth.audit_file".to_owned(), what: format!("{}: {error}", path.display()) };
            if is_required {
                return Err(error);
            }
            tracing::warn!(%error, "audit records cannot be written");
        }
        Ok(audit)
    }

    /// A text that somebody typed. People search for the secrets they know, so it is redacted.
    pub(crate) fn typed(text: &str) -> Value {
        let redacted = Redactor::all_built_in().redact_str(text);
        redacted[..redacted.floor_char_boundary(MAX_TEXT_BYTES)].into()
    }

    /// Writes a record.
    ///
    /// # Errors
    /// 503 if records are required, and this one cannot be written.
    pub(crate) fn record(
        &self,
        event: &str,
        caller: Option<&Authenticated>,
        fields: &[(&str, Value)],
    ) -> Result<(), ApiError> {
        let time = jiff::Timestamp::from_nanosecond(self.clock.now().nanos().into()).unwrap_or_default();
        let mut head = vec![("time", format!("{time:.3}")), ("event", event.to_owned())];
        if let Some(Authenticated { identity, address, .. }) = caller {
            head.extend([
                ("actor", identity.name.clone()),
                ("method", identity.method.name().to_owned()),
                ("credential", identity.credential.clone()),
                ("role", identity.role.name().to_owned()),
                ("address", address.to_string()),
            ]);
        }
        head.extend(self.member.get().map(|member| ("member", member.clone())));
        let all = head.into_iter().map(|(name, text)| (name, text.into())).chain(fields.iter().cloned());
        let members: Vec<_> = all.map(|(name, value): (&str, Value)| format!("\"{name}\":{value}")).collect();
        let Err(error) = run_blocking(|| self.write(format!("{{{}}}\n", members.join(",")).as_bytes())) else {
            return Ok(());
        };
        self.failures.inc();
        if let Some(suppressed) = FAILURES.allow() {
            tracing::error!(%error, event, suppressed, "an audit record cannot be written");
        }
        let refusal = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the audit record cannot be written");
        if self.is_required { Err(refusal) } else { Ok(()) }
    }

    /// Writes a record of something that cannot be refused.
    pub(crate) fn note(&self, event: &str, caller: Option<&Authenticated>, fields: &[(&str, Value)]) {
        let _counted_and_logged = self.record(event, caller, fields);
    }

    /// Closes the file, so that the next record goes to the one that has its name then.
    pub(super) fn reopen(&self) {
        if let Target::File(_, file) = &self.target {
            file.lock().take();
        }
    }

    fn write(&self, line: &[u8]) -> io::Result<()> {
        let (path, mut open) = match &self.target {
            Target::Off => return Ok(()),
            Target::Stderr => return io::stderr().write_all(line),
            Target::File(path, file) => (path, file.lock()),
        };
        let mut file = match open.take() {
            Some(file) => file,
            None => {
                path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
                OpenOptions::new().append(true).create(true).mode(0o600).open(path)?
            }
        };
        let length = file.metadata()?.len();
        // A part of a record would damage the next one.
        file.write_all(line).inspect_err(|_| drop(file.set_len(length)))?;
        *open = Some(file);
        Ok(())
    }
}
