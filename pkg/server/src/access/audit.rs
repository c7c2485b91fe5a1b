//! The audit file: one JSON document per line, written before the answer
//! (docs/reference/running.md).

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

        let is_required = config.auth.audit_required;
        let records_reads = config.auth.audit_reads;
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
        let line = self.encode(event, caller, fields);
        let Err(error) = run_blocking(|| self.write(line.as_bytes())) else { return Ok(()) };

        self.failures.inc();
        if let Some(suppressed) = FAILURES.allow() {
            tracing::error!(%error, event, suppressed, "an audit record cannot be written");
        }

        if self.is_required {
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the audit record cannot be written"));
        }
        Ok(())
    }

    /// The line of a record, with its fields in a fixed order.
    fn encode(&self, event: &str, caller: Option<&Authenticated>, fields: &[(&str, Value)]) -> String {
        let time = jiff::Timestamp::from_nanosecond(self.clock.now().nanos().into()).unwrap_or_default();
        let mut head: Vec<(&str, Value)> = vec![("time", format!("{time:.3}").into()), ("event", event.into())];
        if let Some(Authenticated { identity, address, .. }) = caller {
            head.extend([
                ("actor", identity.name.as_str().into()),
                ("method", identity.method.name().into()),
                ("credential", identity.credential.as_str().into()),
                ("role", identity.role.name().into()),
                ("address", address.to_string().into()),
            ]);
            if let Some(issuer) = &identity.issuer {
                head.push(("issuer", issuer.as_str().into()));
            }
        }
        if let Some(member) = self.member.get() {
            head.push(("member", member.as_str().into()));
        }

        let members: Vec<_> = head.iter().chain(fields).map(|(name, value)| format!("\"{name}\":{value}")).collect();
        format!("{{{}}}\n", members.join(","))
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
                if let Some(folder) = path.parent() {
                    tailwater_private::files::create_folder(folder)?;
                }
                OpenOptions::new().append(true).create(true).mode(0o600).open(path)?
            }
        };

        let length = file.metadata()?.len();
        if let Err(error) = file.write_all(line) {
            // A part of a record would damage the next one.
            let _best_effort = file.set_len(length);
            return Err(error);
        }

        *open = Some(file);
        Ok(())
    }
}
