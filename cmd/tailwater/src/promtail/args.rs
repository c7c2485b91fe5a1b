//! Promtail's command line, whose flags have one dash or two, beside those of the agent.

use std::path::PathBuf;

use tailwater_private::url::hide_secrets_in;
use tailwater_promtail::{Overrides, Settings};

use crate::agent::parse_disk_buffer;
use crate::collect::args::parse_size;
use crate::push::parse_label;

pub(super) const HELP: &str = "\
Run a Promtail configuration file

Usage: promtail -config.file=FILE [FLAGS]
       tailwater agent --config FILE [FLAGS]
       tailwater agent check FILE [FLAGS]

Flags override the file, and take one dash or two.
  -config.file=A,B            the first of these files that exists
  -config.expand-env          replace ${NAME} in the file
  -check-syntax               check the file, its stages and its expressions, and exit
  -dry-run                    print the entries; send nothing and save no position
  -inspect                    print the changes of each stage
  -stdin                      read standard input with the first job
  -print-config-stderr        print the file with the flags applied
  -version                    print the version
  -client.url=URL             an extra server; also -client.tenant-id, .batch-wait, .timeout,
                              .batch-size-bytes, .min-backoff, .max-backoff, .max-retries
  -client.external-labels=a=b,c=d   labels for all servers
  -positions.file=FILE        also -positions.sync-period, -positions.ignore-invalid-yaml
  -server.http-listen-port=N  also -server.disable and the other keys of `server`
  -log.level=LEVEL            debug, info, warn or error; -log.format=json

Flags that Promtail does not have:
  --state FILE                Tailwater's state file [default: positions.filename with .tailwater]
  --disk-buffer SIZE          buffer per unreachable server: SIZE, DIR or DIR,SIZE [default: 1GiB]
  --buffer SIZE               memory buffer per job [default: 4MiB]
  --no-follow                 read the existing lines and exit
  --addr URL, --org-id TENANT, --label NAME=VALUE, --metrics-listen ADDR, --quiet

Example:
  cat app.log | promtail -config.file=promtail.yaml -stdin -dry-run -inspect";

/// Flags that set a key of the file. A name that ends in `?` needs no value.
const KEYS: [(&str, &str); 21] = [
    ("client.url", "client.url"),
    ("client.tenant-id", "client.tenant_id"),
    ("org-id", "client.tenant_id"),
    ("client.batch-wait", "client.batchwait"),
    ("client.batch-size-bytes", "client.batchsize"),
    ("client.timeout", "client.timeout"),
    ("client.min-backoff", "client.backoff_config.min_period"),
    ("client.max-backoff", "client.backoff_config.max_period"),
    ("client.max-retries", "client.backoff_config.max_retries"),
    ("client.drop-rate-limited-batches?", "client.drop_rate_limited_batches"),
    ("positions.file", "positions.filename"),
    ("positions.sync-period", "positions.sync_period"),
    ("positions.ignore-invalid-yaml?", "positions.ignore_invalid_yaml"),
    ("server.path-prefix", "server.http_path_prefix"),
    ("log.level", "server.log_level"),
    ("log.format", "server.log_format"),
    ("target.sync-period", "target_config.sync_period"),
    ("max-streams", "limits_config.max_streams"),
    ("max-line-size", "limits_config.max_line_size"),
    ("max-line-size-truncate?", "limits_config.max_line_size_truncate"),
    ("tracing.enabled?", "tracing.enabled"),
];
/// The other flags that need no value.
const SWITCHES: &str = "config.expand-env check-syntax dry-run inspect stdin print-config-stderr log-config-reverse-order \
    version help h no-follow once quiet q server.disable server.enable-runtime-reload server.profiling_enabled \
    server.register-instrumentation limit.readline-rate-enabled limit.readline-rate-drop";

#[derive(Debug, Default)]
pub(super) struct Args {
    /// The candidates for the file.
    pub(super) files: Vec<PathBuf>,
    pub(super) overrides: Overrides,
    pub(super) settings: Settings,
    pub(super) only_checks: bool,
    pub(super) prints_config: bool,
    pub(super) prints_version: bool,
    pub(super) prints_help: bool,
    pub(super) quiet: bool,
}

/// The name of a flag, and its value after `=`.
pub(super) fn split_flag(word: &str) -> Option<(&str, Option<&str>)> {
    let flag = word.strip_prefix("--").or(word.strip_prefix('-')).filter(|flag| !flag.is_empty())?;
    Some(flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value))))
}

impl Args {
    pub(super) fn parse(words: &[String]) -> Result<Self, String> {
        let mut args = Self::default();
        let mut words = words.iter();

        while let Some(word) = words.next() {
            let unexpected = || format!("unexpected {:?}: the sources are in the file", hide_secrets_in(word));
            let (name, value) = split_flag(word).ok_or_else(unexpected)?;
            let key = KEYS.iter().find(|(flag, _)| flag.trim_end_matches('?') == name);

            let is_switch =
                key.is_some_and(|(flag, _)| flag.ends_with('?')) || SWITCHES.split(' ').any(|flag| flag == name);
            let value = match value {
                Some(value) => Some(value),
                None if is_switch => Some("true"),
                None => words.next().map(String::as_str),
            };

            match key {
                Some((_, path)) => args.set(path, value.ok_or(format!("-{name} needs a value"))?),
                None => args.apply(name, value).map_err(|problem| format!("-{name}: {problem}"))?,
            }
        }
        Ok(args)
    }

    fn set(&mut self, path: &str, value: &str) {
        match path.strip_prefix("client.") {
            Some(path) => self.overrides.client.push((path.to_owned(), value.to_owned())),
            None => self.overrides.values.push((path.to_owned(), value.to_owned())),
        }
    }

    fn add_label(&mut self, pair: &str) -> Result<(), String> {
        if !pair.is_empty() {
            let (name, value) = parse_label(pair.trim())?;
            self.overrides.labels.insert(name, value.trim_matches('"').to_owned());
        }
        Ok(())
    }

    fn apply(&mut self, name: &str, value: Option<&str>) -> Result<(), String> {
        let text = value.ok_or("needs a value");
        let is_on = || crate::capture::parse_bool(value.unwrap_or_default());

        match name {
            "config.file" => self.files = text?.split(',').map(|file| file.trim().into()).collect(),
            "config" => self.files = vec![text?.into()],
            "config.expand-env" => self.overrides.expands_variables = is_on()?,
            "check-syntax" => self.only_checks = is_on()?,
            "dry-run" => self.overrides.mode.is_dry_run = is_on()?,
            "inspect" => self.overrides.mode.inspects = is_on()?,
            "stdin" => self.overrides.mode.reads_stdin = is_on()?,
            "print-config-stderr" | "log-config-reverse-order" => self.prints_config = is_on()?,
            "version" => self.prints_version = is_on()?,
            "help" | "h" => self.prints_help = true,
            "quiet" | "q" => self.quiet = is_on()?,
            "no-follow" | "once" => self.settings.follows = !is_on()?,
            "state" => self.settings.state = Some(text?.into()),
            "buffer" => self.settings.buffer_bytes = parse_size(text?)?,
            "disk-buffer" => {
                let buffer = parse_disk_buffer(text?)?;
                self.settings.disk_folder = buffer.folder;
                self.settings.disk_bytes = buffer.bytes;
            }
            "label" => self.add_label(text?)?,
            "client.external-labels" => {
                for pair in text?.split(',') {
                    self.add_label(pair)?;
                }
            }
            "addr" | "url" => {
                let base = text?.trim_end_matches('/').trim_end_matches("/loki/api/v1/push");
                self.set("client.url", &format!("{base}/loki/api/v1/push"));
            }
            "metrics-listen" => {
                let address = tailwater_net::parse_listen_addr(text?)?;
                self.set("server.http_listen_address", address.host.trim_matches(['[', ']']));
                self.set("server.http_listen_port", &address.port.to_string());
            }
            _ => match name.split_once('.') {
                Some(("server", key)) => self.set(&format!("server.{}", key.replace(['-', '.'], "_")), text?),
                Some(("limit", key)) => self.set(&format!("limits_config.{}", key.replace(['-', '.'], "_")), text?),
                _ => return Err("unknown flag for a Promtail file; -help lists the flags".to_owned()),
            },
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Args, String> {
        Args::parse(&Vec::from_iter(line.split(' ').map(str::to_owned)))
    }

    #[test]
    fn released_flags_are_kept() {
        for line in tailwater_integration::released::read("promtail-flags") {
            let (flag, key) = line.split_once(' ').unwrap_or((&line, ""));
            let args = parse(flag).unwrap_or_else(|error| panic!("{flag} is released, and must keep working: {error}"));

            let mut set: Vec<_> = args.overrides.values.into_iter().map(|(path, _)| path).collect();
            set.extend(args.overrides.client.iter().map(|(path, _)| format!("client.{path}")));
            assert!(key.is_empty() || set == [key], "{flag} sets {set:?} instead of {key}");
        }
    }

    #[test]
    fn flags_take_all_forms_of_go() {
        let args =
            parse("--config.file a,b -stdin --dry-run=false -server.disable -client.external-labels=a=1,b=2").unwrap();
        assert_eq!(args.files.len(), 2);
        assert_eq!(args.overrides.labels.len(), 2);
        assert!(args.overrides.mode.reads_stdin && !args.overrides.mode.is_dry_run);
        assert_eq!(args.overrides.values, [("server.disable".to_owned(), "true".to_owned())]);

        assert!(parse("-config.fil=a").unwrap_err().starts_with("-config.fil: unknown flag"));
        assert_eq!(parse("-client.url").unwrap_err(), "-client.url needs a value");
    }
}
