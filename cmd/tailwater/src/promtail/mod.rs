//! `tailwater agent` with a configuration file of Promtail, and the same under the name `promtail`.

mod args;
mod transport;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use tailwater_model::Timestamp;
use tailwater_model::format::{format_count, format_number};
use tailwater_promtail::{Config, Finding, Severity, Status, is_promtail_file};
use tailwater_source::{Notice, NoticeKind, read_text};
use tailwater_terminal::render::{EntryRenderer, RenderOptions, TimeFormat};
use tailwater_terminal::signals::{Hangup, stop_on_signal};
use tailwater_terminal::{Screen, escape, print_status};

use self::args::{Args, HELP, split_flag};
use self::transport::HttpTransport;
use crate::collect::report::{Outcome, notice_line};
use crate::error::Error;

/// A call with a Promtail file.
pub(crate) struct Invocation {
    words: Vec<String>,
    /// True under the name `promtail`, where every failure has the exit code 1.
    is_promtail: bool,
}

impl Invocation {
    /// Returns `None` if the arguments of the process are those of another command.
    pub(crate) fn detect(arguments: impl Iterator<Item = OsString>) -> Option<Self> {
        let mut words: Vec<_> = arguments.map(|word| word.to_string_lossy().into_owned()).collect();
        // Promtail's archives have names such as promtail-linux-amd64.
        let is_promtail = Path::new(words.first()?).file_name()?.to_string_lossy().starts_with("promtail");
        if is_promtail {
            return Some(Self { words: words.split_off(1), is_promtail });
        }
        let mut words = (words.get(1)? == "agent").then(|| words.split_off(2))?;
        if words == ["check", "--help"] || words == ["check", "-h"] {
            return Some(Self { words: words.split_off(1), is_promtail });
        }
        if let Some(file) = crate::agent::checked_file(&words) {
            let file = words.remove(file);
            words.splice(0..1, ["-check-syntax".to_owned(), format!("--config={file}")]);
        }
        let has_keys = |file: &str| read_text(Path::new(file)).is_ok_and(|text| is_promtail_file(&text));
        let own = words.iter().take_while(|word| *word != "--").enumerate();
        let mut flags = own.filter_map(|(at, word)| Some((split_flag(word)?, words.get(at + 1))));
        flags
            .any(|((name, value), next)| match name {
                // A pipe can be read only once.
                "config" => {
                    value.or(next.map(String::as_str)).is_some_and(|file| Path::new(file).is_file() && has_keys(file))
                }
                _ => ["config.file", "client.url"].contains(&name),
            })
            .then_some(Self { words, is_promtail })
    }

    pub(crate) async fn run(self) -> Result<(), Error> {
        match Box::pin(run(&self.words)).await {
            Err(Error::Usage(text)) if self.is_promtail => Err(Error::Failed(text)),
            result => result,
        }
    }
}

/// A valid file, with a connection for each client.
type Loaded = (Config, Vec<HttpTransport>);

/// The name and text of the first file that exists.
fn read_file(args: &Args) -> Result<(String, String), String> {
    let Some(path) = args.files.iter().find(|file| file.exists()).or(args.files.first()) else {
        let has_client = args.overrides.client.iter().any(|(key, _)| key == "url") || args.overrides.mode.is_dry_run;
        return has_client
            .then(Default::default)
            .ok_or("name the configuration with -config.file=FILE; -help says more".into());
    };
    Ok((path.display().to_string(), read_text(path).map_err(|error| error.to_string())?))
}

fn load((name, text): &(String, String), args: &Args) -> Result<Loaded, String> {
    let config = Config::parse(name, text, &args.overrides).map_err(|error| match &error {
        tailwater_promtail::Error::Config(findings) => format!("{name} is refused: {}\n{error}", count(findings)),
        _ => error.to_string(),
    })?;
    let clients = config.clients.iter().enumerate().filter(|_| !args.overrides.mode.is_dry_run);
    let transports =
        clients.map(|(index, client)| HttpTransport::new(client).map_err(|e| format!("{name}: clients[{index}]: {e}")));
    let transports = transports.collect::<Result<_, _>>()?;
    Ok((config, transports))
}

fn count(findings: &[Finding]) -> String {
    let kinds = [(Severity::Error, "error"), (Severity::Warning, "warning"), (Severity::Note, "note")];
    let counts =
        kinds.map(|(kind, name)| (findings.iter().filter(|finding| finding.severity == kind).count() as u64, name));
    counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, name)| format_count(*count, name))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Prints the jobs and findings of a valid file.
fn print_check(name: &str, config: &Config) -> io::Result<()> {
    let (rows, mut out) = (config.summary(), io::stdout().lock());
    let width = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0).min(40);
    for (name, text) in &rows {
        writeln!(out, "{}", escape::one_line(&format!("{name:width$}  {text}")))?;
    }
    writeln!(out)?;
    config.findings.iter().try_for_each(|finding| writeln!(out, "{}", escape::one_line(&finding.to_string())))?;
    let findings =
        if config.findings.is_empty() { String::new() } else { format!(", with {}", count(&config.findings)) };
    writeln!(out, "Valid config file: {}{findings}", escape::one_line(name))
}

#[derive(Clone, Copy)]
struct Printer {
    quiet: bool,
    is_json: bool,
    screen: Screen,
}

impl Printer {
    fn print(self, time: Timestamp, notice: &Notice) {
        let clock =
            EntryRenderer::new(RenderOptions::default(), self.screen, TimeFormat::DateAndTime).times.short(time);
        let Some(line) = notice_line(&clock, notice, self.quiet, self.screen.err) else { return };
        if !self.is_json {
            return print_status(&line);
        }
        let level = match notice.kind {
            NoticeKind::Error | NoticeKind::Gap => "error",
            NoticeKind::Warning => "warn",
            _ => "info",
        };
        let time = jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default().to_string();
        print_status(
            &serde_json::json!({"level": level, "ts": time, "source": notice.source, "msg": notice.text}).to_string(),
        );
    }

    fn say(self, kind: NoticeKind, source: &str, text: impl Into<String>) {
        self.print(Timestamp::now(), &Notice { kind, source: source.to_owned(), text: text.into() });
    }
}

async fn run(words: &[String]) -> Result<(), Error> {
    let args = Args::parse(words).map_err(Error::Usage)?;
    if args.prints_help || args.prints_version {
        let version = concat!("promtail, version ", env!("CARGO_PKG_VERSION"), " (tailwater)");
        return Ok(writeln!(io::stdout(), "{}", if args.prints_help { HELP } else { version })?);
    }
    let file = read_file(&args).map_err(Error::Usage)?;
    let (mut config, mut transports) = load(&file, &args).map_err(Error::Usage)?;
    if args.prints_config {
        print_status(config.shown.trim_end());
    }
    if args.only_checks {
        return Ok(print_check(&file.0, &config)?);
    }
    let stop = stop_on_signal()?;
    let mut hangup = Hangup::listen()?;
    let status = Arc::<Status>::default();
    let (server, mode, screen) = (config.server.clone(), args.overrides.mode, Screen::detect(false));
    let mut printer = Printer { quiet: args.quiet || server.is_quiet, is_json: server.logs_json, screen };
    let (_never_used, mut requests) = tokio::sync::mpsc::channel(1);
    if let Some(address) = server.address.as_ref().filter(|_| !mode.reads_stdin) {
        match status.serve(address).await {
            Ok((address, receiver)) => {
                printer.say(NoticeKind::Started, "server", format!("listening on http://{address}/"));
                requests = receiver;
            }
            // A dry run may stand beside the agent that it is a test of.
            Err(error) if !server.has_port || mode.is_dry_run => {
                printer.say(
                    NoticeKind::Warning,
                    "server",
                    format!("{error}; there are no metrics (server.http_listen_port)"),
                );
            }
            Err(error) => return Err(Error::Failed(format!("{error}\n  is Promtail still running? Stop it first"))),
        }
    }
    let (started, positions) = (Instant::now(), config.positions_file().to_owned());
    let mut total = tailwater_promtail::Outcome::default();
    loop {
        for Finding { severity, place, text, .. } in &config.findings {
            let kind = if *severity == Severity::Note { NoticeKind::Info } else { NoticeKind::Warning };
            printer.say(kind, "config", format!("{place}: {text}"));
        }
        let mut next = None;
        let end = async {
            while next.is_none() {
                let request = tokio::select! {
                    () = stop.cancelled() => return,
                    true = hangup.next(), if !mode.reads_stdin => None,
                    request @ Some(_) = requests.recv() => request,
                };
                let result = read_file(&args).and_then(|file| load(&file, &args)).and_then(|loaded| {
                    let is_same = loaded.0.positions_file() == positions;
                    is_same.then_some(loaded).ok_or("positions.filename changes only with a restart".to_owned())
                });
                status.count_reload(result.is_ok());
                let result = result.map(|loaded| next = Some(loaded));
                if let Err(problem) = &result {
                    printer.say(NoticeKind::Error, "config", "the new file is not used, and the old one goes on");
                    problem.lines().for_each(|line| printer.say(NoticeKind::Error, "config", line));
                }
                request.into_iter().for_each(|request| drop(request.send(result.clone())));
            }
        };
        let print = |time, notice: &Notice| printer.print(time, notice);
        let outcome =
            Box::pin(tailwater_promtail::run(config, transports, (&args.settings, &status), end, print)).await;
        total.add(&outcome.map_err(|error| Error::Failed(error.to_string()))?);
        if stop.is_cancelled() {
            break;
        }
        let Some(loaded) = next else { break };
        (config, transports) = loaded;
        printer = Printer { quiet: args.quiet || config.server.is_quiet, is_json: config.server.logs_json, screen };
        printer.say(NoticeKind::Info, "config", "the file is read again");
        if config.server.address != server.address {
            printer.say(NoticeKind::Warning, "config", "the address of `server` changes only with a restart");
        }
    }
    conclude(total, started, printer, mode.is_dry_run)
}

fn conclude(
    total: tailwater_promtail::Outcome,
    started: Instant,
    printer: Printer,
    is_dry_run: bool,
) -> Result<(), Error> {
    if total.delivery.disk_bytes > 0 {
        let text = "lines wait in the disk buffer for the next start; Promtail cannot send them";
        printer.say(NoticeKind::Warning, "disk buffer", text);
    }
    let outcome = Outcome { ledger: total.ledger, delivery: total.delivery, duration: started.elapsed(), exit_code: 0 };
    let sent = if is_dry_run {
        "dry run".to_owned()
    } else {
        format!("{} entries sent", format_number(outcome.delivery.sent))
    };
    let text = outcome.ledger_text(&[sent], printer.screen.err);
    match (printer.is_json, outcome.has_losses()) {
        (_, false) if printer.quiet => {}
        (true, has_losses) => {
            printer.say(if has_losses { NoticeKind::Warning } else { NoticeKind::Info }, "ledger", text)
        }
        (false, _) => print_status(&text),
    }
    // A service that has lost lines at some time still ends in good order.
    if outcome.delivery.lost > 0 { Err(Error::AlreadyReported) } else { Ok(()) }
}
