//! The settings of logtap: `~/.logtap/config.yaml`, then `./.logtap.yaml`, then the environment.

use std::fmt;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tailwater_capture::Error;
use tailwater_private::files;

use super::error::CommandError;
use super::output::warn;

const LOCAL_FILE: &str = ".logtap.yaml";
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The keys below `recv`. The variable of a key is `LOGTAP_RECV_` and its name in capitals.
const KEYS: [&str; 9] = [
    "addr",
    "dir",
    "disk_cap",
    "redact",
    "redact_patterns",
    "webhooks",
    "webhook_events",
    "webhook_auth",
    "fetch_token",
];

const TEMPLATE: &str = "\
# Settings of `tailwater capture recv` and `logtap recv`.
# ./.logtap.yaml, the variables LOGTAP_RECV_* and flags override them, in this order.

recv:
  # addr: 127.0.0.1:3100
  # dir: ./capture
  # disk_cap: 50GB
  # redact: true                  # or names, such as email,jwt
  # redact_patterns: patterns.yaml
  # webhooks:
  #   - https://hooks.example.com/captures
  # webhook_events: start,stop,error
  # webhook_auth: hmac-sha256:SECRET
";

/// One section of the settings.
pub(super) struct Settings(Map<String, Value>);

impl Settings {
    pub(super) fn load() -> Result<Self, CommandError> {
        Self::section("recv", &KEYS)
    }

    #[cfg(feature = "kubernetes")]
    pub(super) fn of_tap() -> Result<Self, CommandError> {
        Self::section("tap", &["namespace", "cpu", "memory", "image"])
    }

    #[cfg(feature = "kubernetes")]
    pub(super) fn of_defaults() -> Result<Self, CommandError> {
        Self::section("defaults", &["timeout", "verbose"])
    }

    fn section(name: &str, keys: &[&str]) -> Result<Self, CommandError> {
        let mut settings = Map::new();
        for path in user_file().into_iter().chain([LOCAL_FILE.into()]).filter(|path| path.exists()) {
            let invalid =
                |what| CommandError::usage(format!("{}: {what} must be a mapping of keys to values", path.display()));
            let section = match read_yaml(&path)?.unwrap_or_default() {
                Value::Object(mut file) => file.remove(name).unwrap_or_default(),
                Value::Null => Value::Null,
                _ => return Err(invalid("the file")),
            };
            let section: Option<Map<String, Value>> = serde_json::from_value(section).map_err(|_| invalid(name))?;

            for (key, value) in section.into_iter().flatten().filter(|(_, value)| !value.is_null() && *value != "") {
                if !keys.contains(&key.as_str()) {
                    warn(format_args!("{}: {name}.{key} is unknown; known are {}", path.display(), keys.join(", ")));
                }
                settings.insert(key, value);
            }
        }

        for &key in keys {
            if let Ok(value) = std::env::var(format!("LOGTAP_{name}_{key}").to_uppercase())
                && !value.is_empty()
            {
                settings.insert(key.to_owned(), value.into());
            }
        }
        Ok(Self(settings))
    }

    /// The value of a key as a flag would have it. The items of a list are joined by commas.
    pub(super) fn get(&self, key: &str) -> Option<String> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        match self.0.get(key)? {
            Value::Array(items) => Some(items.iter().map(text).collect::<Vec<_>>().join(",")),
            value => Some(text(value)),
        }
    }
}

fn user_file() -> Option<PathBuf> {
    Some(std::env::home_dir()?.join(".logtap/config.yaml"))
}

/// Reads the file that a flag names, if it names one.
pub(super) fn read_rules<T: DeserializeOwned + Default>(path: Option<PathBuf>) -> Result<T, CommandError> {
    let Some(path) = path else { return Ok(T::default()) };

    let rules = read_yaml(&path)?;
    if rules.is_none() {
        warn(format_args!("{} is empty", path.display()));
    }
    Ok(rules.unwrap_or_default())
}

/// `None` for an empty file.
fn read_yaml<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CommandError> {
    File::open(path).map_err(Error::at(path))?;
    let text = tailwater_config::read_text(path, MAX_FILE_BYTES)
        .map_err(|rest| CommandError::usage(format!("{} {rest}", path.display())))?;
    tailwater_yaml::check_aliases(&text)
        .map_err(|error| CommandError::usage(format!("{}:{}: {error}", path.display(), error.position)))?;

    serde_saphyr::from_str(&text)
        .map_err(|error| CommandError::usage(format!("{}: {}", path.display(), tailwater_yaml::explain(&error, &text))))
}

/// The result of `init`.
#[derive(Serialize)]
pub(super) struct Initialized {
    config_path: String,
    created: bool,
    local_path: &'static str,
    local_found: bool,
}

pub(super) fn init() -> Result<Initialized, CommandError> {
    let path = user_file().ok_or_else(|| CommandError::failed("cannot find the home directory; set HOME"))?;

    let write = || {
        files::create_folder(path.parent().unwrap_or(&path))?;
        match files::options(&path).write(true).create_new(true).open(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            file => file?.write_all(TEMPLATE.as_bytes()).map(|()| true),
        }
    };
    let created = write().map_err(Error::at(&path))?;

    Ok(Initialized {
        config_path: path.display().to_string(),
        created,
        local_path: LOCAL_FILE,
        local_found: Path::new(LOCAL_FILE).exists(),
    })
}

impl fmt::Display for Initialized {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} {}", if self.created { "Created" } else { "Kept the existing" }, self.config_path)?;
        if self.local_found { writeln!(f, "{LOCAL_FILE} in this directory overrides it") } else { Ok(()) }
    }
}
