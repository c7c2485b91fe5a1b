//! A forwarder's own judgement of its work, which it prints and the commands read from its log.
//!
//! A readiness probe cannot carry it, because that would take the application out of its service.
//!
//! Invariant: a forwarder prints its health first, after each change, and within every
//! [`Health::REPEAT_LINES`] lines.

use std::fmt;

use serde_json::Value;

use crate::cluster::name_of;
use crate::{Cluster, Error, ErrorKind, pod};

const PREFIX: &str = "health: ";
const STARTING: &str = "starting";
const FORWARDING: &str = "forwarding";
const CANNOT_READ: &str = "cannot read logs: ";
const CANNOT_SEND: &str = "cannot send lines: ";

/// The ability of a forwarder to do its work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// It has not tried yet.
    Starting,
    /// It may read logs, and its receiver answers.
    Forwarding,
    /// The API server gives it no logs, for this reason.
    CannotRead(String),
    /// The receiver takes no lines, for this reason.
    CannotSend(String),
}

impl Health {
    /// The number of other lines after which a forwarder prints its health again.
    pub const REPEAT_LINES: u32 = 40;

    /// The line for the forwarder's log.
    pub fn line(&self) -> String {
        format!("{PREFIX}{self}").replace(['\n', '\r'], " ")
    }

    /// The last health in a log. `None` for a forwarder that prints none, as that of 0.2.0.
    fn of_log(log: &str) -> Option<Self> {
        if log.is_empty() {
            return Some(Self::Starting);
        }

        match log.lines().rev().find_map(|line| line.strip_prefix(PREFIX))? {
            STARTING => Some(Self::Starting),
            FORWARDING => Some(Self::Forwarding),
            text if let Some(reason) = text.strip_prefix(CANNOT_READ) => Some(Self::CannotRead(reason.to_owned())),
            text => text.strip_prefix(CANNOT_SEND).map(|reason| Self::CannotSend(reason.to_owned())),
        }
    }

    /// Reads the health of the running forwarder of a session. `None` if it does not tell, or the
    /// user may not read its log.
    pub(crate) async fn read(cluster: &Cluster, pod: &Value, session: &str) -> Result<Option<Self>, Error> {
        match cluster.last_lines(name_of(pod), &pod::forwarder_name(session), 2 * Self::REPEAT_LINES).await {
            Ok(log) => Ok(Self::of_log(&log)),
            Err(error) if error.kind == ErrorKind::Permission => {
                cluster.note_once("Skipped the check that the forwarders can send lines: it needs `get pods/log`");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starting => f.write_str(STARTING),
            Self::Forwarding => f.write_str(FORWARDING),
            Self::CannotRead(reason) => write!(f, "{CANNOT_READ}{reason}"),
            Self::CannotSend(reason) => write!(f, "{CANNOT_SEND}{reason}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_health_of_a_log_counts() {
        let earlier = Health::CannotRead("no token".to_owned()).line();
        for health in [Health::Starting, Health::Forwarding, Health::CannotSend("refused: twice".to_owned())] {
            assert_eq!(Health::of_log(&format!("{earlier}\n{}\nother\n", health.line())), Some(health));
        }

        assert_eq!(Health::of_log(&earlier), Some(Health::CannotRead("no token".to_owned())));
        assert_eq!(Health::of_log("forwarding to a:1 (session lt-1)\n"), None);
    }
}
