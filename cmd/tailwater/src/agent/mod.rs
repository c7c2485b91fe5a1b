//! `tailwater agent`: sends the lines of sources to a server.

mod config;
mod identity;
mod link;
pub(crate) mod metrics;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgMatches, Args};
use tailwater_agent::{BatchEncoder, DiskBuffer, Enricher, OnDemand, Processing, Shipper, Stages, Tally};
use tailwater_model::format::{format_count, format_number};
use tailwater_model::parse::parse_duration;
use tailwater_net::{ListenAddr, parse_listen_addr};
use tailwater_source::{NoticeKind, Options, Sink, Sources};
use tailwater_terminal::level::Level;
use tailwater_terminal::{Screen, print_status};

use self::identity::IdentityArgs;
pub(crate) use self::identity::parse_agent_id;
use self::link::Link;
use crate::collect::args::{CollectArgs, SOURCES_HELP, SourceArgs, parse_size};
use crate::collect::report::print_notices;
use crate::collect::{Collection, PATIENCE, conclude, default_state, open_sink};
use crate::error::Error;
use crate::flags::ServerArgs;
use crate::project::state_folder;

const EXAMPLES: &str = "\
Examples:
  tailwater agent journal docker --addr http://logs:3100
  tailwater agent '/var/log/shop/*.log' --from-start --label env=prod --addr http://logs:3100
  tailwater agent syslog --disk-buffer 1GiB --addr http://logs:3100
  tailwater agent app.log --stages '!= \"GET /health\"' --addr http://logs:3100
  tailwater agent --on-demand journal --name edge-01 --addr https://logs.example
  tailwater agent --config /etc/tailwater/agent.yaml
  tailwater agent --config /etc/promtail/config.yml    a file of Promtail; --help beside it lists its flags
  tailwater agent check FILE                           say what a file will do, and exit

The keys of --config are the long flags. Each of its `sources` may have flags of its own:
  addr: http://logs:3100
  labels: {env: prod}
  sources:
    - journal
    - {source: /var/log/shop/, multiline: true, labels: {team: shop}}

A restart continues after the last line that the server has acknowledged. --tail, --since and
--from-start apply only to the first start.";

const DEFAULT_DISK_BYTES: usize = 1 << 30;

/// Send the logs of this machine to a server
#[derive(Args, Debug)]
#[command(after_help = format!("{SOURCES_HELP}\n\n{EXAMPLES}"))]
#[command(mut_arg("addr", |addr| addr.help("URL of a Loki-compatible server; it may have a path")))]
pub(crate) struct AgentArgs {
    /// Configuration file (YAML); the command line wins
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Keep lines on disk while the server is away: SIZE (beside the state file), DIR (1GiB) or
    /// DIR,SIZE
    #[arg(long, value_name = "SIZE", value_parser = parse_disk_buffer)]
    disk_buffer: Option<(Option<PathBuf>, usize)>,
    /// Shortest time between pushes that are not full
    #[arg(long, value_name = "DURATION", default_value = "100ms", value_parser = parse_duration)]
    batch_wait: Duration,
    /// Serve /metrics and /ready on this address
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_addr)]
    metrics_listen: Option<ListenAddr>,
    #[command(flatten)]
    group: GroupArgs,
    #[command(flatten)]
    collect: CollectArgs,
    #[command(flatten)]
    identity: IdentityArgs,
    #[command(flatten)]
    server: ServerArgs,
}

/// The flags that an item of `sources` may have.
#[derive(Args, Debug)]
struct GroupArgs {
    /// Send only this level and above; lines without a level count as info
    #[arg(long, value_name = "LEVEL", value_parser = Level::parse)]
    level: Option<Level>,
    /// LogQL stages that drop, rewrite or relabel lines (repeatable)
    #[arg(long, alias = "query", value_name = "LOGQL", value_parser = check_stages)]
    stages: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
}

impl GroupArgs {
    fn compile(&self) -> Result<Option<Stages>, tailwater_agent::Error> {
        let level = self.level.and_then(Level::filter_stage);
        // It comes first, because `keep` would remove the level.
        let stages: Vec<_> = level.into_iter().chain(self.stages.iter().map(String::as_str)).collect();
        (!stages.is_empty()).then(|| Stages::parse(&stages.join("\n"), false)).transpose()
    }
}

/// The index of `FILE` if the arguments are `check FILE`. A log file may have the name `check` too.
pub(crate) fn checked_file(words: &[String]) -> Option<usize> {
    let is_check = words.first()? == "check" && !Path::new("check").exists();
    words.iter().skip(1).position(|word| is_check && !word.starts_with('-')).map(|at| at + 1)
}

/// Checks a configuration file of our own form, and prints its sources.
async fn check(mut args: AgentArgs, given: &ArgMatches) -> Result<(), Error> {
    let file = args.collect.sources.drain(..).nth(1).unwrap_or_default();
    args.config = Some(file.clone().into());
    let (args, groups) = config::apply(args, given)?;
    let mut rows = Vec::new();
    for (texts, group) in &groups {
        let options = Arc::new(group.source.options(&args.collect, false));
        for text in texts {
            Sources::default().add(text, &options).await?;
            rows.push(format!("source  {text}"));
        }
    }
    args.server.endpoint()?;
    rows.push(format!("server  {}", args.server.addr.as_deref().unwrap_or("none; name one with --addr URL")));
    Ok(std::io::Write::write_all(
        &mut std::io::stdout(),
        format!("{}\n\nValid config file: {file}\n", rows.join("\n")).as_bytes(),
    )?)
}

/// Runs the agent until it is stopped or its sources end.
///
/// # Errors
/// The arguments are invalid, the state cannot be opened, or lines were lost.
pub(crate) async fn run(args: AgentArgs, given: &ArgMatches) -> Result<(), Error> {
    if args.collect.sources.len() == 2 && checked_file(&args.collect.sources).is_some() {
        return check(args, given).await;
    }
    let (args, configured) = config::apply(args, given)?;
    if args.server.addr.is_none() {
        return Err(Error::Usage("name the server with --addr URL; `tailwater stream` needs none".to_owned()));
    }
    let (mut endpoint, redactor, mut labels) = (args.server.endpoint()?, args.identity.redactor()?, Vec::new());
    let proxy = if args.identity.on_demand { endpoint.use_proxy()? } else { None };
    let (mut sources, mut groups, mut program) = (Sources::default(), Vec::new(), None);
    let own = if configured.is_empty() {
        args.group.source.with_implied(&args.collect.sources)
    } else {
        args.collect.sources.clone()
    };
    for (texts, group) in
        std::iter::once((&own, &args.group)).chain(configured.iter().map(|(texts, group)| (texts, group)))
    {
        let options = Arc::new(Options { group: groups.len(), ..group.source.options(&args.collect, false) });
        for text in texts {
            sources.add(text, &options).await?;
        }
        let has_program = program.is_none() && args.collect.program().is_some();
        labels.extend((!texts.is_empty() || has_program).then(|| options.labels.clone()));
        program = program.or_else(|| Some((args.collect.program()?, options)));
        let stages = group.compile().map_err(|error| Error::Usage(format!("--stages: {error}")))?;
        groups.push(Processing {
            enricher: Enricher::new(group.source.id_pattern.clone()),
            stages: stages.map(Into::into),
        });
    }
    if sources.is_empty() && program.is_none() {
        return Err(Error::Usage(format!(
            "name a source, on the command line or in the `sources` of --config\n\n{SOURCES_HELP}"
        )));
    }

    let state = || state_path(&args, &sources);
    let has_state = args.collect.state.is_some() || !sources.keys().is_empty() || args.identity.needs_state();
    let mut own_paths = Vec::from_iter(has_state.then(state).transpose()?);
    let sink = open_sink(own_paths.first().map(PathBuf::as_path), &sources, &args.collect, false)?;
    let mut disk = None;
    if let Some((folder, bytes)) = &args.disk_buffer {
        let folder = folder.clone().map_or_else(|| state().map(|state| state.with_added_extension("buffer")), Ok)?;
        own_paths.push(folder.clone());
        disk = Some(DiskBuffer::open(folder, *bytes as u64).map_err(|error| Error::Failed(error.to_string()))?);
    }
    if args.collect.state.is_none()
        && let Ok(state) = state()
    {
        report_unused_buffers(&sink, &state);
    }
    let hello = if args.collect.no_follow { None } else { args.identity.hello(&sink, has_state, &labels)? };
    hello.iter().for_each(|hello| endpoint.set_agent(hello));
    let (endpoint, tally) = (Arc::new(endpoint), Arc::<Tally>::default());
    let on_demand = args.identity.options().map(|options| Arc::new(OnDemand::new(options, Arc::clone(&tally))));
    let shipper = Shipper {
        sink: Arc::clone(&sink),
        encoder: BatchEncoder::new(groups)
            .with_tally(hello.is_some().then(|| Arc::clone(&tally)))
            .with_redactor(redactor),
        disk,
        on_demand: on_demand.clone(),
        batch_wait: args.batch_wait,
        patience: PATIENCE,
        follows: !args.collect.no_follow,
        delivery: Arc::default(),
    };
    let (quiet, screen) = (args.collect.quiet, Screen::detect(false));
    if let Some(listen) = &args.metrics_listen {
        print_status(&format!("metrics: http://{}/metrics", metrics::serve(listen, &shipper, |_, _, _| ()).await?));
    }
    if !quiet {
        let state = own_paths.first().map(|path| format!(", state in {}", path.display())).unwrap_or_default();
        let proxy = proxy.map(|proxy| format!(" through {proxy}")).unwrap_or_default();
        let manner = if on_demand.is_some() { " on demand" } else { "" };
        print_status(&format!("sending{manner} to {}{proxy}{state}", args.server.url()));
    }
    if let Some(hello) = hello {
        tokio::spawn(Link::new(Arc::clone(&endpoint), hello, (tally, on_demand), Arc::clone(&sink)).run());
    }
    let printing = tokio::task::spawn_blocking(move || print_notices(&sink, quiet, screen));
    let (outcome, _) = Collection { sources, program, shipper, endpoint, own_paths }.run(printing).await?;
    conclude(&outcome, &[format!("{} sent", format_number(outcome.delivery.sent))], &args.collect, screen)
}

fn state_path(args: &AgentArgs, sources: &Sources) -> Result<PathBuf, Error> {
    if let Some(state) = &args.collect.state {
        return Ok(state.clone());
    }
    // Positions survive edits of a configuration file, and a move of the server.
    let identity: Vec<_> = match args.config.as_ref().and_then(|file| std::path::absolute(file).ok()) {
        Some(file) => vec![file.display().to_string()],
        None if sources.keys().is_empty() => {
            args.collect.sources.iter().cloned().chain(args.collect.program().map(|p| p.name())).collect()
        }
        None => sources.keys().into_iter().collect(),
    };
    Ok(default_state(&state_folder()?.join("agent"), identity))
}

/// Warns of lines that an agent with other sources or flags has left beside the state file.
fn report_unused_buffers(sink: &Sink, state: &Path) {
    for entry in state.parent().into_iter().flat_map(std::fs::read_dir).flatten().flatten() {
        let folder = entry.path();
        if folder.is_dir()
            && let Ok(lines @ 1..) = DiskBuffer::open(folder.clone(), 0).map(|buffer| buffer.lines())
        {
            let text = format!(
                "an earlier run has left {}; --disk-buffer {} sends them",
                format_count(lines, "line"),
                folder.display()
            );
            sink.notify(NoticeKind::Warning, "disk buffer", text);
        }
    }
}

fn check_stages(text: &str) -> Result<String, tailwater_agent::Error> {
    Stages::parse(text, false).map(|_| text.to_owned())
}

pub(crate) fn parse_disk_buffer(text: &str) -> Result<(Option<PathBuf>, usize), String> {
    match text.rsplit_once(',') {
        Some((folder, size)) => Ok((Some(folder.into()), parse_size(size)?)),
        None if text.starts_with(|c: char| c.is_ascii_digit()) || ["", "true", "false"].contains(&text) => {
            Ok((None, parse_size(text)?))
        }
        None => Ok((Some(text.into()), DEFAULT_DISK_BYTES)),
    }
}
